"""Prepare the credentials of a plan: compare them with the stored ones, and mask them in the result."""

from dataclasses import dataclass

import trio
from msgspec.structs import replace

from node.cluster.secrets.spec_encryption import SpecEncryption
from node.core.secrets.credential_masking import KnownValues
from node.services.spec_diff import mask_changes
from orca.model.deploys.plans import ServicePlan
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import ProjectName, display_name, split_service_id
from orca.model.spec.service import ServiceSpec


@dataclass(frozen=True)
class CredentialComparison:
    """`specs` have the stored form of each unchanged field. `stored` and `arriving` mask the two sides of a change."""

    specs: tuple[ServiceSpec, ...]
    stored: dict[ProjectName, KnownValues]
    arriving: dict[ProjectName, KnownValues]
    warnings: tuple[str, ...] = ()

    def mask(self, plan: ServicePlan) -> ServicePlan:
        """Return `plan` without credentials."""
        project = split_service_id(plan.service)[0]
        if project not in self.stored:  # it only shares a secret with the deploy
            return plan
        return replace(plan, fields=mask_changes(plan.fields, self.stored[project], self.arriving[project]))


async def compare_credentials(
    encryption: SpecEncryption, request: DeployRequest, *, is_allowed: bool
) -> CredentialComparison:
    """Unless it `is_allowed`, nothing depends on whether a value equals a stored one: a viewer could test guesses."""
    projects: dict[ProjectName, list[ServiceSpec]] = {}
    for spec in request.specs:
        projects.setdefault(spec.project, []).append(spec)
    declared = frozenset(request.credentials)
    if is_allowed:
        known = {project: await encryption.known(project, specs, declared) for project, specs in projects.items()}
        return CredentialComparison(await encryption.for_plan(request.specs), known, known)
    stored = {project: await encryption.known(project) for project in projects}
    assumed = [encryption.assume_unchanged(spec) for spec in request.specs]
    return CredentialComparison(
        specs=tuple(spec for spec, _ in assumed),
        stored=stored,
        arriving={
            project: await trio.to_thread.run_sync(KnownValues, specs, declared) for project, specs in projects.items()
        },
        warnings=tuple(
            f"the plan does not show whether {', '.join(paths)} of {display_name(spec.id)} would change: comparing "
            "credentials needs the deployer role"
            for spec, paths in assumed
            if paths
        ),
    )
