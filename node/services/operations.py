"""Change deployed services. Each change is one Raft command and returns once that is applied."""

from collections.abc import Callable, Collection, Sequence

import msgspec

from consensus.driver import ReplicaDriver
from consensus.state.commands import (
    BeginMaintenance,
    Command,
    EndMaintenance,
    PauseService,
    PromoteService,
    RemoveService,
    RestartService,
    ResumeService,
    RollbackService,
    ScaleService,
    StartService,
    StopService,
)
from consensus.state.commands.services_and_plans import RemoveServices, RollbackProject
from consensus.state.queries.ingress.traffic_claims import REMEDIATION_ACTOR, limited_projects
from consensus.state.queries.services.releases import next_release, restored_revisions
from consensus.state.queries.services.succession import restarted_template
from consensus.state.records.services import RevisionRecord
from node.app_data.restores.sources import SourceFinder
from node.app_data.volumes.api_operations import StorageService
from node.core.services.lookup import require_service
from node.core.state.freshness import StateReader
from node.core.state.plan_digests import check_plan
from node.core.state.proposer import Proposer
from node.services import request_to_command
from node.services.deploy_warnings import removal_warnings
from node.services.deploys.executor import Deploys
from node.services.deploys.planner import CheckPorts
from node.services.deploys.reach import Reach
from node.services.docker_stops import restart_stopped
from node.services.projects.rollback_plan import rollback_plan, service_rollback_plan
from node.services.removal_plan import removal_plan
from orca.errors import InvalidRequestError
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.removal import RemovalRequest
from orca.model.deploys.requests import (
    ChangeReply,
    ChangeRequest,
    DeployRequest,
    RestartRequest,
    RollbackRequest,
    ScaleRequest,
)
from orca.model.ids import ProjectName, RequestId, ServiceId, split_service_id
from orca.model.ingress.routes import MaintenanceRequest
from orca.model.projects.views import ActionPlan, ProjectRollbackRequest

REPLICAS_MAX = 10_000
_Simple = StopService | StartService | PromoteService | PauseService | ResumeService | EndMaintenance | RemoveService


class ServiceOperations:
    """Validates requests and proposes the command. `deploys` plans and carries out new specs."""

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        replica: ReplicaDriver,
        proposer: Proposer,
        reader: StateReader,
        *,
        deploys: Deploys,
        storage: StorageService,
        reach: Reach,
        check_ports: CheckPorts,
        sources: SourceFinder,
    ) -> None:
        self._replica = replica
        self._proposer = proposer
        self._reader = reader
        self._deploys = deploys
        self._storage = storage
        self._reach = reach
        self.check_ports = check_ports
        self._sources = sources

    async def begin_deploy(self) -> int:
        """Return the ticket of a deploy that starts now."""
        return await self._deploys.begin_deploy()

    async def deploy(self, request: DeployRequest, *, by: Author) -> ChangeReply:
        """Deploy specs with the rights of the cluster."""
        return await self._deploys.deploy(request, by=by)

    async def scale(self, service: ServiceId, request: ScaleRequest, *, by: Author) -> ChangeReply:
        """Set the number of replicas."""
        if not 0 <= request.replicas <= REPLICAS_MAX:
            raise InvalidRequestError(f"invalid replica count {request.replicas}: must be between 0 and {REPLICAS_MAX}")
        warnings = self._storage.prepare_scale(service, request.replicas)
        reply = await self._change(
            ScaleService(
                **self._proposer.stamp(by, request.request_id),
                service=service,
                replicas=request.replicas,
            )
        )
        return _with_warnings(reply, warnings)

    async def stop(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Stop all replicas and keep the service."""
        return await self._simple(StopService, service, request, by)

    async def start(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Undo `stop`. Raises ConflictError while its data is lost."""
        warnings = await self._storage.prepare_start(service)
        reply = await self._simple(StartService, service, request, by)
        return _with_warnings(await restart_stopped(self._replica, self._proposer, reply, by), warnings)

    async def accept_empty(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Give up the lost volumes of a service and start it."""
        spec = require_service(self._replica.state, service).spec
        warnings = await self._storage.accept_empty(
            spec, RequestId(f"{self._proposer.request_id(request.request_id)}/empty"), by
        )
        return _with_warnings(await self._simple(StartService, service, request, by), warnings)

    async def restart(self, service: ServiceId, request: RestartRequest, *, by: Author) -> ChangeReply:
        """Restart all replicas in a rollout."""
        state = self._replica.state
        record = require_service(state, service)
        tag = self._proposer.request_id()
        if request.is_fresh:
            template = f"{request_to_command.template_for(record, record.spec)}+{tag}"
        else:
            template = restarted_template(state, record.current.template, tag)
        stamp = self._proposer.stamp(by, request.request_id)
        return await self._change(RestartService(**stamp, service=service, template=template))

    async def promote(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Promote a canary or blue-green revision."""
        return await self._simple(PromoteService, service, request, by)

    async def pause(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Pause the rollout."""
        return await self._simple(PauseService, service, request, by)

    async def resume(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Undo `pause`."""
        return await self._simple(ResumeService, service, request, by)

    async def begin_maintenance(self, service: ServiceId, request: MaintenanceRequest, *, by: Author) -> ChangeReply:
        """Serve a maintenance page instead of the service."""
        return await self._change(
            BeginMaintenance(
                **self._proposer.stamp(by, request.request_id),
                service=service,
                message=request.message,
            )
        )

    async def end_maintenance(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Undo `begin_maintenance`."""
        return await self._simple(EndMaintenance, service, request, by)

    async def plan_rollback(self, service: ServiceId, request: RollbackRequest, *, by: Author) -> ActionPlan:
        """Return what `rollback` would do."""
        await self._reader.catch_up()  # then this node knows every revision
        command = await self._checked_rollback(service, request, by)
        return service_rollback_plan(self._replica.state, command)

    async def rollback(self, service: ServiceId, request: RollbackRequest, *, by: Author) -> ChangeReply:
        """Roll back to an earlier revision."""
        await self._reader.catch_up()
        # A repeated request would otherwise be compared with the plan that undoes its own rollback.
        if earlier := self.earlier_reply(request.request_id, split_service_id(service)[0]):
            return earlier

        command = await self._checked_rollback(service, request, by)
        plan = service_rollback_plan(self._replica.state, command)
        check_plan("rollback", request.plan, plan.digest)
        return _with_warnings(await self._change(command), plan.text.warnings)

    async def _checked_rollback(self, service: ServiceId, request: RollbackRequest, by: Author) -> RollbackService:
        record = require_service(self._replica.state, service)
        request_id = self._proposer.request_id(request.request_id)
        command = request_to_command.rollback_command(record, request, request_id, by, self._proposer.clock.wall())
        if (target := record.find(command.to)) is not None:
            check = self._reach.check_claims if by.actor == REMEDIATION_ACTOR else self._reach.check
            state = self._replica.state
            check(state, [target.spec], limited_projects(state, by.actor, [target.spec]))
            await self.check_ports([target.spec])
        request_to_command.check_rollback(self._replica.state, record, command.to)
        return command

    async def plan_project_rollback(self, project: ProjectName, *, by: Author) -> ActionPlan:
        """Return what `rollback_project` would do."""
        await self._reader.catch_up()  # then this node knows every earlier deploy
        return self._checked_rollback_plan(self._rollback_command(project, by), by)

    async def rollback_project(
        self, project: ProjectName, request: ProjectRollbackRequest, *, by: Author
    ) -> ChangeReply:
        """Undo the last deploy of a project, for all of its services or none."""
        await self._reader.catch_up()  # then this node knows every earlier deploy
        # A repeated request would otherwise be compared with the plan that undoes its own rollback.
        if earlier := self.earlier_reply(request.request_id, project):
            return earlier

        command = self._rollback_command(project, by, request.request_id)
        check_plan("rollback", request.plan, self._checked_rollback_plan(command, by).digest)
        restored = restored_revisions(self._replica.state, project, command.release)
        await self.check_ports([revision.spec for revision in restored])
        snapshot_warnings = await self._sources.snapshot_before_release({project})

        # The snapshot takes a while, and must be older than the release that it precedes.
        command = msgspec.structs.replace(command, at_ms=self._proposer.clock.wall())
        plan = self._checked_rollback_plan(command, by)
        check_plan("rollback", request.plan, plan.digest)
        return _with_warnings(await self._change(command), (*plan.text.warnings, *snapshot_warnings))

    def _rollback_command(
        self, project: ProjectName, by: Author, request_id: RequestId | None = None
    ) -> RollbackProject:
        last_release = next_release(self._replica.state, project) - 1
        return RollbackProject(**self._proposer.stamp(by, request_id), project=project, release=last_release)

    def _checked_rollback_plan(self, command: RollbackProject, by: Author) -> ActionPlan:
        self.check_revisions(restored_revisions(self._replica.state, command.project, command.release), by)
        return rollback_plan(self._replica.state, command)

    def earlier_reply(self, request_id: RequestId | None, project: ProjectName) -> ChangeReply | None:
        """Return the response to a request that has already changed `project`; None for a new request."""
        outcome = None if request_id is None else self._replica.state.requests.get(request_id)
        if outcome is None:
            return None
        changes = tuple(change for change in outcome.changes if change.service.startswith(f"{project}/"))
        return ChangeReply(observation=self._reader.observation(), changes=changes) if changes else None

    def check_revisions(self, revisions: Sequence[RevisionRecord], by: Author) -> None:
        """Raise OrcaError unless `by` may run these earlier revisions again."""
        state, specs = self._replica.state, [revision.spec for revision in revisions]
        self._reach.check(state, specs, limited_projects(state, by.actor, specs))
        for revision in revisions:
            request_to_command.check_no_own_secrets(state, revision)

    async def remove(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Remove the service and stop its replicas."""
        return await self._simple(RemoveService, service, request, by)

    async def plan_removal(
        self, request: RemovalRequest, *, by: Author, visible: Collection[ProjectName] = ()
    ) -> ActionPlan:
        """Return what `remove_together` would do."""
        command = self._removal_command(request, by)
        await self._reader.catch_up()
        return removal_plan(self._replica.state, request, command, visible)

    async def remove_together(
        self, request: RemovalRequest, *, by: Author, visible: Collection[ProjectName] = ()
    ) -> ChangeReply:
        """Remove several services or a project atomically. Warnings name only `visible` projects, if any are given."""
        command = self._removal_command(request, by)
        if request.plan:
            await self._reader.catch_up()
            if request.request_id not in self._replica.state.requests:  # a repeated request has changed the plan
                plan = removal_plan(self._replica.state, request, command, visible)
                check_plan("removal", request.plan, plan.digest)

        warnings = tuple(removal_warnings(self._replica.state, request, visible))
        return _with_warnings(await self._change(command), warnings)

    def _removal_command(self, request: RemovalRequest, by: Author) -> RemoveServices:
        if bool(request.services) == (request.project is not None):
            raise InvalidRequestError("name either services or a project to remove")
        if request.plain_volumes and request.project is None:
            raise InvalidRequestError("plain_volumes needs a project")
        if request.deletes_preview and (request.project is None or request.plain_volumes):
            raise InvalidRequestError("deletes_preview needs a project, and does not work with plain_volumes")

        return RemoveServices(
            **self._proposer.stamp(by, request.request_id),
            services=request.services,
            project=request.project,
            lock=request.lock,
            plain_volumes=request.plain_volumes,
            deletes_preview=request.deletes_preview,
        )

    async def _simple(
        self, kind: Callable[..., _Simple], service: ServiceId, request: ChangeRequest, by: Author
    ) -> ChangeReply:
        return await self._change(
            kind(
                **self._proposer.stamp(by, request.request_id),
                service=service,
            )
        )

    async def _change(self, command: Command) -> ChangeReply:
        outcome = await self._proposer.commit(command)
        return ChangeReply(observation=self._reader.observation(), changes=outcome.changes)


def _with_warnings(reply: ChangeReply, warnings: tuple[str, ...]) -> ChangeReply:
    return msgspec.structs.replace(reply, warnings=(*reply.warnings, *warnings))
