"""Describe the plan of a deploy: the changed fields, the placement of replicas and the effect on failover."""

from collections.abc import Sequence
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from consensus.scheduler.forecast import Forecast, copy_inputs
from consensus.state.commands import PutServices
from consensus.state.queries.services.host_ties import host_tie
from node.cluster.secrets.spec_encryption import SpecEncryption
from node.services.credential_comparison import CredentialComparison, compare_credentials
from node.services.deploys.plan import DeployPlan
from node.services.deploys.planner import DeployPlanner
from node.services.deploys.review import with_closed_ports
from node.services.failover_preview import failover_plans
from node.services.placement_preview import with_placements
from node.services.request_to_command import plan_services, put_command
from node.workloads.images.deploy_pinning import Deployer
from orca.errors import NotAvailableError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.plans import FailoverPlan, PlanReply, ServicePlan
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import RequestId, SecretId, StateRevision
from orca.model.spec.service import ServiceSpec


@dataclass(frozen=True)
class PlanReporter:
    """Turns plans into what the user reads."""

    planner: DeployPlanner
    encryption: SpecEncryption

    async def dry_run(self, asked: DeployRequest, deployer: Deployer, *, may_compare_secrets: bool) -> PlanReply:
        """Plan `asked` and describe the result. Raises OrcaError if the request is invalid or forbidden."""
        comparison = CredentialComparison(specs=(), stored={}, arriving={})

        async def stored_form(request: DeployRequest) -> tuple[ServiceSpec, ...]:
            nonlocal comparison
            comparison = await compare_credentials(self.encryption, request, is_allowed=may_compare_secrets)
            return comparison.specs

        plan = await self.planner.plan(asked, deployer, stored_form, is_dry_run=True)
        state = self.planner.replica.state
        harms, digest = plan.harms(state), plan.digest(state)

        secrets, unknown = self._compare_secrets(plan.request, is_allowed=may_compare_secrets)
        changes = plan_services(self.planner.storage.preview(plan.storage), plan.request, secrets)
        changes, remarks, failover = await self._forecast(plan, changes)
        missing = (f"the deploy would fail: {volume}" for volume in plan.storage.missing)
        return PlanReply(
            observation=self.planner.reader.observation(),
            services=await trio.to_thread.run_sync(lambda: tuple(map(comparison.mask, changes))),
            refusal="" if plan.refusal is None else plan.refusal.message,
            warnings=(*plan.warnings, *remarks, *comparison.warnings, *unknown, *missing),
            failover=failover,
            undone_releases=plan.undone_releases,
            harms=harms,
            digest=digest,
        )

    async def host_warnings(self, plan: DeployPlan) -> tuple[str, ...]:
        """Return the placement warnings of a deploy that creates a service with a tie to its host."""
        state, request = self.planner.replica.state, plan.request
        is_tied = any(one.id not in state.services and host_tie(one) for one in request.specs)
        if len(state.nodes) < 2 or not is_tied or request.copy is not None:
            return ()
        _, warnings, _ = await self._forecast(plan, plan_services(state, request))
        return warnings

    def command(self, plan: DeployPlan, request_id: RequestId, by: Author) -> PutServices:
        """Return the command that carries out `plan` now."""
        replica = self.planner.replica
        command = put_command(plan.request, request_id, by, self.planner.proposer.clock.wall(), replica.state)
        contexts = self.planner.images.build_contexts(plan.request)
        return replace(command, build_contexts=contexts, copy=plan.preview, node=replica.raft.node)

    async def _forecast(
        self, plan: DeployPlan, changes: Sequence[ServicePlan]
    ) -> tuple[tuple[ServicePlan, ...], tuple[str, ...], tuple[FailoverPlan, ...]]:
        """Return `changes` with their placements, warnings about those, and the changes to failover."""
        planner = self.planner
        command = self.command(plan, planner.proposer.request_id(), Author(actor=""))
        nodes = with_closed_ports(planner.observed.nodes, plan.closed_ports)
        observed = replace(planner.observed.view(), nodes=nodes)
        forecast = Forecast(planner.storage.preview(plan.storage), observed, command.at_ms)
        placed, warnings = await trio.to_thread.run_sync(with_placements, forecast, command, changes)

        projects = {spec.project for spec in plan.request.specs}
        before, _ = copy_inputs(planner.replica.state, planner.observed.view())
        failover = await trio.to_thread.run_sync(lambda: tuple(failover_plans(before, forecast.situation(), projects)))
        return placed, warnings, failover

    def _compare_secrets(
        self, request: DeployRequest, *, is_allowed: bool
    ) -> tuple[dict[SecretId, StateRevision | None], tuple[str, ...]]:
        """Return the stored version of each value of a plan (None if it is new), or a warning why that is unknown."""
        existing = self.planner.replica.state.secrets
        new: dict[SecretId, StateRevision | None] = {one: None for one in request.secrets if one not in existing}
        values = {
            secret: value
            for secret, value in request.secrets.items()
            if secret in existing and (value or request.has_secret_values)
        }
        unknown = f"the plan does not show whether {', '.join(sorted(values))} would change"
        if values and not is_allowed:  # a viewer could otherwise test guesses
            return new, (f"{unknown}: comparing secrets needs the deployer role",)
        try:
            return new | dict.fromkeys(values) | self.planner.secrets.stored_versions(values), ()
        except NotAvailableError as error:
            return new, (f"{unknown}: {error.message}",)
