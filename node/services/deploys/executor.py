"""Carry out the plan of a deploy. Its specs, secrets and variables are one Raft command."""

import dataclasses

import trio
from msgspec.structs import replace

from consensus.state.commands import PutServices
from consensus.state.commands.deploy_order import BeginDeploy
from node.cluster.replication.blob_replication import BlobReplication
from node.cluster.secrets.project_variables import VariableStore
from node.cluster.secrets.spec_encryption import SpecEncryption
from node.core.state.proposer import raise_if_rejected
from node.services.deploys.plan import DeployPlan
from node.services.deploys.planner import DeployPlanner
from node.services.deploys.report import PlanReporter
from node.services.docker_stops import restart_stopped
from node.services.previews.data import RemotePlan
from node.services.previews.preparation import PreparedDeploy
from node.services.previews.status import preview_views
from node.services.request_to_command import check_locks
from node.services.updates.beginning import begin_command
from node.services.updates.progress import queued_view
from node.workloads.images.deploy_pinning import CLUSTER, Deployer
from orca.errors import ConflictError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.plans import PlanReply
from orca.model.deploys.requests import ChangeReply, DeployRequest
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.updates.progress import RehearsalRequest


class Deploys:
    """Plans a deploy, and then either describes the plan or carries it out."""

    def __init__(
        self,
        planner: DeployPlanner,
        encryption: SpecEncryption,
        variables: VariableStore,
        blob_replication: BlobReplication,
    ) -> None:
        self._planner = planner
        self._reporter = PlanReporter(planner, encryption)
        self._encryption = encryption
        self._variables = variables
        self._blob_replication = blob_replication
        self._replica = planner.replica
        self._proposer = planner.proposer

    async def begin_deploy(self) -> int:
        """Return the ticket of a deploy that starts now."""
        return (await self._proposer.commit(BeginDeploy(at_ms=self._proposer.clock.wall()))).ticket

    async def prepare(self, request: DeployRequest) -> PreparedDeploy:
        """Confine the specs to their previews, as `plan` and `deploy` do first. Raises OrcaError."""
        return await self._planner.prepare(request)

    async def plan(
        self, request: DeployRequest, *, deployer: Deployer = CLUSTER, may_compare_secrets: bool = True
    ) -> PlanReply:
        """Return what `deploy` would do, without changing anything. Raises InvalidSpecError."""
        return await self._reporter.dry_run(request, deployer, may_compare_secrets=may_compare_secrets)

    async def deploy(
        self, request: DeployRequest, *, by: Author, deployer: Deployer = CLUSTER, remote: RemotePlan | None = None
    ) -> ChangeReply:
        """Deploy all specs or none. Raises InvalidSpecError, ConflictError or NotAvailableError."""
        began_at = trio.current_time()
        if request.plan:  # another node may just have accepted a change that the plan did not know
            await self._planner.reader.catch_up()
        check_locks(self._replica.state, request, self._proposer.clock.wall())
        plan = await self._planner.plan(request, deployer, self._stored_form, is_dry_run=False, remote=remote)
        if plan.refusal is not None:
            raise plan.refusal
        plan.check_consent(self._replica.state)

        plan, warnings = await self._provide(plan, deployer)

        # The steps above can take minutes, in which another change may have been committed.
        self._planner.reach.check(self._replica.state, plan.request.specs, deployer.projects)
        plan.check_consent(self._replica.state)
        reply = await self._commit(self._release(plan, by), request.rehearsal)
        reply = await restart_stopped(self._replica, self._proposer, reply, by)

        # A new preview may have its data before the images have spread, and the client would not see that it is new.
        previews = preview_views(self._replica.state, {spec.project for spec in request.specs if not is_run(spec)})
        late = await self._planner.images.complete(plan.request, reply, began_at)
        return replace(reply, project_copies=previews, warnings=(*plan.warnings, *warnings, *late))

    async def _stored_form(self, request: DeployRequest) -> tuple[ServiceSpec, ...]:
        return await self._encryption.for_plan(request.specs)

    async def _provide(self, plan: DeployPlan, deployer: Deployer) -> tuple[DeployPlan, list[str]]:
        """Put in place what the new revisions need. Return `plan` with its credentials encrypted, and warnings."""
        request, planner = plan.request, self._planner
        warnings = [*await self._blob_replication.secure(request.specs)]
        specs = await self._encryption.for_deploy(request.specs, frozenset(request.credentials))
        plan = dataclasses.replace(plan, request=replace(request, specs=specs))

        warnings += await planner.images.record(plan.request, plan.logins, deployer)
        await planner.storage.reserve(plan.storage)
        await trio.lowlevel.checkpoint()  # for a large deploy, the steps before and after this are long
        warnings += await self._reporter.host_warnings(plan)
        if request.rehearsal is None:  # an update takes its snapshot once the writers have stopped
            warnings += await planner.sources.snapshot_before_release({one.project for one in specs if not is_run(one)})
        return plan, warnings

    def _release(self, plan: DeployPlan, by: Author) -> PutServices:
        request = plan.request
        command = self._reporter.command(plan, self._proposer.request_id(request.request_id), by)
        if request.secrets:
            command = self._planner.secrets.attach(command, request.secrets)
        return self._variables.attach(command, request.variables)

    async def _commit(self, release: PutServices, rehearsal: RehearsalRequest | None) -> ChangeReply:
        """Commit `release`, or with `rehearsal` the update that will apply it."""
        if rehearsal is None:
            outcome = await self._proposer.commit(release)
        elif release.request_id in self._replica.state.requests:
            # This is a retry, and its own update would be in the way of another.
            outcome = self._replica.state.requests[release.request_id]
            raise_if_rejected(outcome)
        else:
            command = begin_command(self._replica.situation(), release, rehearsal, self._proposer.request_id())
            outcome = await self._proposer.commit(command or release)

        reply = ChangeReply(observation=self._planner.reader.observation(), changes=outcome.changes)
        if rehearsal is None or outcome.changes:  # with changes, the release had nothing to rehearse
            return reply

        update = self._replica.state.updates.get(release.entries[0].spec.project)
        if update is None or update.id != release.request_id:
            raise ConflictError("a later update has taken the place of this one")
        view = queued_view(self._replica.state, update, lambda project: project == update.project)
        return replace(reply, update=view)
