"""Read and change services: `/v1/status`, `/v1/services` and `/v1/allocations`."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final

import msgspec
import trio

from node.api.caller import Caller
from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import AllocationsQuery, ProjectReadQuery, ReadQuery, RemoveQuery, ServicesQuery
from node.api.routing import CHANGE_ERRORS, JSON, BodyKind, Call, NoBody, NoQuery, route
from node.cluster.membership import Membership
from node.core.alerts.open_alerts import AlertSource, with_alerts
from node.services.endpoints.deploy_request import TOML
from node.services.operations import ServiceOperations
from node.services.queries import ServiceQueries
from node.services.views import with_pool_reports_of
from node.workloads.stale_status import known_nodes, mark_replicas, seen_by
from orca.errors import InvalidRequestError, NotFoundError, QuotaExceededError
from orca.model.deploys.removal import RemovalRequest
from orca.model.deploys.requests import (
    ChangeReply,
    ChangeRequest,
    HistoryReply,
    RestartRequest,
    RollbackRequest,
    ScaleRequest,
)
from orca.model.ids import ProjectName, ServiceId, ServiceName, SpecRevision, service_id
from orca.model.ingress.routes import MaintenanceRequest
from orca.model.projects.views import ActionPlan
from orca.model.services.conditions import service_condition, with_conditions
from orca.model.services.export import ServiceExportReply
from orca.model.services.views import AllocationsReply, NodeView, ServiceReply, ServicesReply, ServiceView, StatusReply

_NAMED: Final[Mapping[str, str]] = {"project": "Project name", "name": "Service name"}
_SERVICE: Final = "/v1/services/{project}/{name}"
_route: Final = partial(route, tag="services", variables=_NAMED)


class SpecQuery(ReadQuery, frozen=True):
    """Parameters of reads that return a spec."""

    masked: Annotated[bool, msgspec.Meta(description="Mask credentials, as is always done for a viewer")] = False


class RollbackQuery(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The rollback that is planned."""

    revision: Annotated[SpecRevision, msgspec.Meta(description="By default the previous revision")] | None = None


def _action(
    name: str,
    action: str,
    summary: str,
    request: type[msgspec.Struct] = ChangeRequest,
    body: BodyKind = BodyKind.JSON_OR_EMPTY,
) -> route:
    """Declare `POST /v1/services/{project}/{name}/NAME`, which is audited as `action`."""
    return route(
        "POST",
        f"{_SERVICE}/{name}",
        Permission(DEPLOYER, Scope.PATH, action=action),
        summary=summary,
        tag="services",
        reply=ChangeReply,
        body=body,
        request=request,
        errors=(QuotaExceededError, *CHANGE_ERRORS),
        variables=_NAMED,
    )


@dataclass(frozen=True)
class ServiceEndpoints:
    """Routes that read, scale, stop, roll back and remove services."""

    queries: ServiceQueries
    operations: ServiceOperations
    membership: Membership
    alerts: AlertSource

    @_route(
        "GET",
        "/v1/status",
        Permission(VIEWER, Scope.LIST),
        summary="Get an overview of nodes, services and the leader",
        tag="cluster",
    )
    async def show_status(self, call: Call[ProjectReadQuery, NoBody]) -> StatusReply:
        alerts = await self.alerts.current()
        reply = seen_by(call.caller, self.membership.members(), await self.queries.status())
        reply = msgspec.structs.replace(
            reply,
            nodes=tuple(with_pool_reports_of(node, call.caller.visible_projects) for node in reply.nodes),
            services=with_alerts(reply.services, alerts, call.caller.visible_projects),
            locks=tuple(one for one in reply.locks if call.caller.can_access(one.project)),
            project_copies=tuple(one for one in reply.project_copies if call.caller.can_access(one.project)),
        )
        return with_conditions(reply)

    @_route("GET", "/v1/node", Permission(VIEWER, Scope.SHARED), summary="Get this node", tag="cluster")
    async def show_node(self, call: Call[NoQuery, NoBody]) -> NodeView:
        return with_pool_reports_of(self.queries.node(), call.caller.visible_projects)

    @_route("GET", "/v1/services", Permission(VIEWER, Scope.LIST), summary="List services with their replicas")
    async def list_services(self, call: Call[ServicesQuery, NoBody]) -> ServicesReply:
        return await self.visible_to(call.caller, call.query.project)

    async def visible_to(
        self, caller: Caller, project: ProjectName | None = None, only: tuple[ServiceId, ...] = ()
    ) -> ServicesReply:
        """Return the services as `caller` sees them: with their alerts, conditions and counts."""
        alerts = await self.alerts.current()
        reply = seen_by(caller, self.membership.members(), await self.queries.services(project, only))
        services = with_alerts(reply.services, alerts, caller.visible_projects)
        return with_conditions(msgspec.structs.replace(reply, services=services))

    @_route(
        "GET",
        _SERVICE,
        Permission(VIEWER, Scope.PATH),
        summary="Get a service with its replicas and spec",
        errors=(NotFoundError,),
    )
    async def show_service(self, call: Call[SpecQuery, NoBody]) -> ServiceReply:
        service = self.queries.service(_service(call)).service
        # The condition of a scheduled service depends on its runs.
        only = () if service.schedule else (service.id,)
        visible = await self.visible_to(call.caller, service.project, only)

        reply = await self._with_spec(call)
        # After a deploy in between, the view must still be that of the spec.
        same = (view for view in visible.services if (view.id, view.revision) == (service.id, reply.service.revision))
        return msgspec.structs.replace(reply, service=next(same, None) or _with_condition(reply.service))

    @_route(
        "GET",
        f"{_SERVICE}/history",
        Permission(VIEWER, Scope.PATH),
        summary="List a service's revisions, newest first",
        errors=(NotFoundError,),
    )
    async def show_history(self, call: Call[ReadQuery, NoBody]) -> HistoryReply:
        return self.queries.history(_service(call))

    @_route(
        "GET",
        f"{_SERVICE}/export",
        Permission(VIEWER, Scope.PATH),
        summary="Get a service as a service file",
        errors=(NotFoundError,),
    )
    async def export_service(self, call: Call[SpecQuery, NoBody]) -> ServiceExportReply:
        return await trio.to_thread.run_sync(_export, await self._with_spec(call))

    async def _with_spec(self, call: Call[SpecQuery, NoBody]) -> ServiceReply:
        reply = self.queries.service(_service(call))
        if call.query.masked or not call.caller.has_role(DEPLOYER):
            return reply
        return msgspec.structs.replace(reply, spec=await self.queries.deployable_spec(reply.service.id))

    @_route(
        "GET",
        "/v1/allocations",
        Permission(VIEWER, Scope.LIST),
        summary="List replicas by service and slot",
        tag="allocations",
        errors=(NotFoundError,),
    )
    async def list_allocations(self, call: Call[AllocationsQuery, NoBody]) -> AllocationsReply:
        reply = await self.queries.allocations(call.query.service)
        kept = tuple(one for one in reply.allocations if call.caller.can_access_service(one.service))
        marked = mark_replicas(kept, known_nodes(self.membership.members()))
        return msgspec.structs.replace(reply, allocations=marked)

    @_action("scale", "scale_service", "Set the number of replicas", ScaleRequest, BodyKind.JSON)
    async def scale(self, call: Call[NoQuery, ScaleRequest]) -> ChangeReply:
        if call.body.replicas < 0:
            raise InvalidRequestError(f"invalid replica count {call.body.replicas}: must be 0 or more")
        return await self.operations.scale(_service(call), call.body, by=call.author)

    @_action("stop", "stop_service", "Stop all replicas and keep the service")
    async def stop(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.stop(_service(call), call.body, by=call.author)

    @_action("start", "start_service", "Start a stopped service")
    async def start(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.start(_service(call), call.body, by=call.author)

    @_action("accept-empty", "accept_empty_volumes", "Give up lost volumes and start the service without their data")
    async def accept_empty(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.accept_empty(_service(call), call.body, by=call.author)

    @_action("restart", "restart_service", "Restart all replicas", RestartRequest)
    async def restart(self, call: Call[NoQuery, RestartRequest]) -> ChangeReply:
        return await self.operations.restart(_service(call), call.body, by=call.author)

    @_action("promote", "promote_service", "Promote a canary or blue-green revision")
    async def promote(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.promote(_service(call), call.body, by=call.author)

    @_action("pause", "pause_service", "Pause the rollout")
    async def pause_rollout(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.pause(_service(call), call.body, by=call.author)

    @_action("resume", "resume_service", "Resume a paused rollout")
    async def resume_rollout(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.resume(_service(call), call.body, by=call.author)

    @_action(
        "maintenance/begin", "begin_maintenance", "Serve a maintenance page instead of the service", MaintenanceRequest
    )
    async def begin_maintenance(self, call: Call[NoQuery, MaintenanceRequest]) -> ChangeReply:
        return await self.operations.begin_maintenance(_service(call), call.body, by=call.author)

    @_action("maintenance/end", "end_maintenance", "End maintenance mode")
    async def end_maintenance(self, call: Call[NoQuery, ChangeRequest]) -> ChangeReply:
        return await self.operations.end_maintenance(_service(call), call.body, by=call.author)

    @_route(
        "GET",
        f"{_SERVICE}/rollback/plan",
        Permission(DEPLOYER, Scope.PATH),
        summary="Show what a rollback of a service would do",
        errors=(QuotaExceededError, *CHANGE_ERRORS),
    )
    async def plan_service_rollback(self, call: Call[RollbackQuery, NoBody]) -> ActionPlan:
        request = RollbackRequest(revision=call.query.revision)
        return await self.operations.plan_rollback(_service(call), request, by=call.author)

    @_action("rollback", "rollback_service", "Roll back to an earlier revision", RollbackRequest)
    async def rollback(self, call: Call[NoQuery, RollbackRequest]) -> ChangeReply:
        return await self.operations.rollback(_service(call), call.body, by=call.author)

    @_route(
        "DELETE",
        _SERVICE,
        Permission(DEPLOYER, Scope.PATH, action="remove_service"),
        summary="Remove a service and its replicas",
        errors=CHANGE_ERRORS,
    )
    async def remove(self, call: Call[RemoveQuery, NoBody]) -> ChangeReply:
        request = ChangeRequest(request_id=call.query.request_id)
        return await self.operations.remove(_service(call), request, by=call.author)

    @_route(
        "POST",
        "/v1/removals",
        Permission(DEPLOYER, Scope.SPECS, action="remove_services"),
        summary="Remove several services, or all services of a project, atomically",
        errors=CHANGE_ERRORS,
    )
    async def remove_together(self, call: Call[NoQuery, RemovalRequest]) -> ChangeReply:
        _check_removal(call.caller, call.body)
        return await self.operations.remove_together(call.body, by=call.author, visible=call.caller.visible_projects)

    @_route(
        "POST",
        "/v1/removals/plan",
        Permission(DEPLOYER, Scope.SPECS),
        summary="Show what a removal would do",
        errors=CHANGE_ERRORS,
    )
    async def plan_removal(self, call: Call[NoQuery, RemovalRequest]) -> ActionPlan:
        _check_removal(call.caller, call.body)
        return await self.operations.plan_removal(call.body, by=call.author, visible=call.caller.visible_projects)


def _check_removal(caller: Caller, request: RemovalRequest) -> None:
    if request.project is not None:
        caller.check_project(request.project)
    for service in request.services:
        if service.count("/") != 1:
            raise InvalidRequestError(f"invalid service {service[:80]!r}: expected PROJECT/NAME")
        caller.check_project(ProjectName(service.partition("/")[0]))


def _with_condition(service: ServiceView) -> ServiceView:
    return msgspec.structs.replace(service, condition=service_condition(service))


def _export(reply: ServiceReply) -> ServiceExportReply:
    from orca.specs.service_file_export import export_specs, inexact_fields  # most nodes never need the parsers

    if inexact := inexact_fields(reply.spec):
        media_type, text = JSON, msgspec.json.format(msgspec.json.encode({"specs": [reply.spec]})).decode()
    else:
        media_type, text = TOML, export_specs([reply.spec])
    revision = reply.service.revision
    return ServiceExportReply(
        observation=reply.observation, revision=revision, media_type=media_type, text=text, inexact=inexact
    )


def _service(call: Call[Any, Any]) -> ServiceId:
    project, name = call.path["project"], call.path["name"]
    if "/" in project or "/" in name:
        raise InvalidRequestError(f"invalid service {project}/{name}: names cannot contain a slash")
    return service_id(ProjectName(project), ServiceName(name))
