"""Deploy the present release, and then the new one, to the preview of an update."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.records.updates import UpdateRecord
from node.cluster.secrets import Secrets
from node.services.updates.obstacles import outside_databases
from node.workloads.images.deploy_pinning import Deployer
from orca.errors import InvalidRequestError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ChangeReply
from orca.model.ids import BlobDigest, service_id
from orca.model.images.pins import pin_of
from orca.model.previews import Allowance, CopyRequest
from orca.model.secrets.references import secret_id
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.service import ServiceSpec, blobs_of
from orca.model.updates.progress import UpdatePhase

LIFETIME_S: Final = 3 * 3600.0
"""The update deletes its preview. This is for one that a former leader creates too late."""


@dataclass(frozen=True)
class Rehearsal:
    """Deploys in the name of the actor that began the update."""

    deploy_services: Callable[..., Awaitable[ChangeReply]]
    fetch_blob: Callable[[BlobDigest], Awaitable[object]]
    secrets: Secrets

    async def deploy(self, update: UpdateRecord, state: ClusterState) -> None:
        """Give the preview the services, images and secrets that the project has in `state`. Raises OrcaError."""
        records = services_of(state, update.project)
        stored = [record.spec for record in records]
        revealed = await self.secrets.credentials.reveal_for_deploy(update.project, stored)

        specs = []
        secrets = {}
        for record, spec in zip(records, revealed.specs, strict=True):
            values = self.secrets.values.of_revision(record.current, state)

            # An address within a credential is visible only here.
            settings = spec.env | {name: value.decode(errors="replace") for name, value in values.items()}
            for problem in outside_databases(stored, spec, settings):
                raise InvalidRequestError(f"it cannot be rehearsed: {problem}")

            specs.append(_in_preview(update, spec, is_stopped=record.is_stopped))
            secrets.update({secret_id(update.preview, name): value for name, value in values.items()})
            for digest in blobs_of(spec):
                await self.fetch_blob(digest)

        new_copy = CopyRequest(
            source=update.project,
            expires_s=LIFETIME_S,
            allows=(Allowance.OUTGOING,) if update.allows_outgoing else (),
            budget_bytes=update.budget_bytes,
        )
        request = replace(
            revealed,
            specs=tuple(specs),
            prune=True,
            note=f"rehearsal for {update.project}",
            secrets=secrets,
            has_secret_values=True,
            accepts_harm=True,  # it reaches only the copy, and the update itself has had the user's consent
            # The second deploy names no source, so that it fails if the preview has gone meanwhile.
            copy=new_copy if update.phase is UpdatePhase.CONTROL else CopyRequest(),
        )
        pins = {service_id(update.preview, spec.name): pin_of(spec) for spec in stored}
        await self.deploy_services(request, by=Author(actor=update.actor), deployer=Deployer(pins=pins))


def _in_preview(update: UpdateRecord, spec: ServiceSpec, *, is_stopped: bool) -> ServiceSpec:
    """Remove the routes. Every preview also loses its ports, its schedules and by default its outgoing traffic."""
    # The data has had the present release's migration. A job after a deploy usually tells the outside world about it.
    migration = None if update.phase is UpdatePhase.CONTROL else spec.deploy.before
    rollout = replace(spec.deploy, before=migration, after=None, auto_rollback=False)

    replicas = spec.replicas
    if is_stopped:
        replicas = 0
    elif spec.scale is not None:  # no request would wake a service that has scaled to zero
        replicas = max(1, spec.scale.copies_min)
    return replace(
        spec, project=update.preview, routes=(), ingress=IngressSpec(), deploy=rollout, scale=None, replicas=replicas
    )
