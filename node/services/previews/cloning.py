"""Derive the deploy of a preview from what its source runs now, for a client that does not have the files."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.previews.status import has_failed, is_in_use
from consensus.state.queries.secrets.pins import secret_names
from consensus.state.queries.services.releases import services_of
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.core.state.plan_digests import plan_digest
from node.core.state.proposer import Proposer
from node.services.previews.domains_in_env import renamed_variables
from node.services.previews.preparation import prepare_deploy
from orca.errors import ConflictError, NotAvailableError, NotFoundError
from orca.messages.previews import withheld_text
from orca.messages.times import format_time
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import DEFAULT_PROJECT, ProjectName, SecretId
from orca.model.previews import Allowance, CopyRequest
from orca.model.projects.views import PreviewRequest
from orca.model.secrets.references import secret_id
from orca.model.spec.service import ServiceSpec
from orca.model.units import format_duration
from orca.model.wording import PlanText


class Clone(NamedTuple):
    """The deploy that starts a preview, and its plan."""

    deploy: DeployRequest
    text: PlanText
    digest: str


@dataclass(frozen=True)
class ProjectCloner:
    """`secret_value` returns None for a secret that this node cannot decrypt."""

    proposer: Proposer
    credentials: SpecCredentials
    secret_value: Callable[[SecretId], bytes | None]

    async def clone(self, source: ProjectName, request: PreviewRequest) -> Clone:
        """Return the deploy of the services of `source` that are not stopped. Raises OrcaError."""
        state = self.proposer.state
        records = sorted(services_of(state, source), key=lambda record: record.id)
        stored = [record.spec for record in records if not record.is_stopped]
        if not stored:
            raise NotFoundError(f"project {source[:80]!r} has no running service to preview", hint="see `orca ls`")
        # A deploy to a preview that exists would replace its code and keep its data.
        if request.name == DEFAULT_PROJECT or (is_in_use(state, request.name) and not has_failed(state, request.name)):
            raise ConflictError(f"the project {request.name} already exists", hint="choose another name")

        domains = {route.domain for record in records for route in record.spec.routes if route.domain}
        renamed_specs = []
        variables: set[str] = set()
        for spec in stored:
            # Credentials are still encrypted here, so none of them is altered.
            renamed = renamed_variables(spec, domains, request.name)
            variables.update(renamed)
            renamed_specs.append(replace(spec, env=spec.env | renamed))

        revealed = await self.credentials.reveal_for_deploy(source, renamed_specs)
        deploy = replace(
            revealed,
            specs=tuple(replace(spec, project=request.name) for spec in revealed.specs),
            request_id=request.request_id,
            note=f"preview of {source}",
            copy=CopyRequest(source=source, at_ms=request.at_ms, expires_s=request.expires_s, allows=request.allows),
        )

        confined = prepare_deploy(state, deploy, self.proposer.clock.wall()).request.specs
        copied = _lacking_secrets(state, source, confined) if request.copies_secrets else []
        secrets = {secret_id(request.name, name): self._value(secret_id(source, name)) for name in copied}
        text = _describe(source, request, confined, copied, sorted(variables))
        digest = plan_digest(text, request.at_ms, [(record.id, record.current.revision) for record in records])
        return Clone(replace(deploy, secrets=secrets, has_secret_values=True), text, digest)

    def _value(self, secret: SecretId) -> bytes:
        value = self.secret_value(secret)
        if value is None:
            raise NotAvailableError(f"this node cannot decrypt the secret {secret}", hint="connect to a voter")
        return value


def _lacking_secrets(state: ClusterState, source: ProjectName, specs: tuple[ServiceSpec, ...]) -> list[str]:
    """Name the secrets of `source` that `specs` need. One that was set for the preview beforehand stays."""
    lacking = set()
    for spec in specs:
        for name in secret_names(spec):
            if secret_id(source, name) in state.secrets and secret_id(spec.project, name) not in state.secrets:
                lacking.add(name)
    return sorted(lacking)


def _describe(
    source: ProjectName,
    request: PreviewRequest,
    specs: tuple[ServiceSpec, ...],
    secrets: list[str],
    variables: list[str],
) -> PlanText:
    when = "has now" if request.at_ms is None else f"had at {format_time(request.at_ms)}"
    lines = [f"the preview runs the present code, on a copy of the data that {source} {when}"]
    if withheld := withheld_text([allowance.value for allowance in request.allows]):
        lines.append(f"it has {withheld}")
    if variables:
        lines.append(f"its own domains replace those of {source} in these variables: {', '.join(variables)}")
    if any(spec.routes for spec in specs):
        lines.append(f"an address in its files, secrets or data stays, and may still lead visitors to {source}")
    if secrets:
        lines.append(f"it gets the present value of these secrets: {', '.join(secrets)}")
    if request.expires_s is None:
        lines.append("it does not expire")
    else:
        lines.append(f"it is deleted with its data after {format_duration(request.expires_s)}")

    warnings = []
    if Allowance.OUTGOING in request.allows:
        warnings.append(f"it has the settings of {source}, so it can write to the same outside databases and services")

    rows = []
    for spec in specs:
        domains = sorted({route.domain for route in spec.routes if route.domain})
        rows.append((spec.id, ", ".join(domains)))
    effect = f"starts {request.name} with real data, and leaves {source} as it is"
    return PlanText(
        effect=effect, columns=("Service", "Domains"), rows=tuple(rows), lines=tuple(lines), warnings=tuple(warnings)
    )
