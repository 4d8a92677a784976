"""Restore a project to an earlier time: `/v1/projects/{project}/restore`."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Final

import msgspec

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import ReadQuery
from node.api.routing import CHANGE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.services.restores.operations import RestoreOperations
from orca.client.restores import PLAN_TIMEOUT_S, RestoreClient
from orca.messages.restores import restore_plan_text
from orca.model.deploys.requests import ChangeRequest
from orca.model.ids import NodeId, ProjectName
from orca.model.restores.views import CancelRequest, RestorePlan, RestoreReply, RestoreRequest

_route: Final = partial(route, tag="backups", variables={"project": "the project's name"})


class RestoreQuery(ReadQuery, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The query of a project's restore."""

    snapshots: Annotated[bool, msgspec.Meta(description="Also list the project's snapshots")] = False
    backups: Annotated[bool, msgspec.Meta(description="Also list its backups, which reads the repository")] = False


class ForgetQuery(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The query of a request to give up earlier data."""

    history: Annotated[bool, msgspec.Meta(description="Also erase the history of a project that was removed")] = False


@dataclass(frozen=True)
class RestoreEndpoints:
    """`repository_reader` returns the node that has to search the repository; None for this one."""

    operations: RestoreOperations
    repository_reader: Callable[[], NodeId | None]

    @_route(
        "GET",
        "/v1/projects/{project}/restore",
        Permission(VIEWER, Scope.PATH),
        summary="Show a project's latest restore, and its snapshots",
        errors=CHANGE_ERRORS,
    )
    async def show_restore(self, call: Call[RestoreQuery, NoBody]) -> RestoreReply:
        project = ProjectName(call.path["project"])
        reply = await self.operations.show(project, with_snapshots=call.query.snapshots)
        if not call.query.backups:
            return reply

        if call.far is not None and (node := self.repository_reader()) is not None:
            async with call.far.client(node, call.caller, answer_s=PLAN_TIMEOUT_S) as client:
                backups = await RestoreClient(client).backups(project)
        else:
            backups = await self.operations.sources.repository.restore_points(project)
        return msgspec.structs.replace(reply, backups=backups)

    @_route(
        "POST",
        "/v1/projects/{project}/restore/plan",
        Permission(DEPLOYER, Scope.PATH, action="plan_restore", is_audited_here=True),
        summary="Show what a restore of a project would do",
        errors=CHANGE_ERRORS,
    )
    async def plan_restore(self, call: Call[NoQuery, RestoreRequest]) -> RestorePlan:
        project = ProjectName(call.path["project"])
        if call.far is not None and (node := self.repository_reader()) is not None:
            async with call.far.client(node, call.caller, answer_s=PLAN_TIMEOUT_S) as client:
                plan = await RestoreClient(client).plan(project, call.body)
        else:
            plan = await self.operations.plan(project, call.body, call.author)
        return msgspec.structs.replace(plan, text=restore_plan_text(plan))

    @_route(
        "POST",
        "/v1/projects/{project}/restore",
        Permission(DEPLOYER, Scope.PATH, action="restore_project"),
        summary="Begin to restore a project to an earlier time, or to undo that",
        errors=CHANGE_ERRORS,
    )
    async def restore_project(self, call: Call[NoQuery, RestoreRequest]) -> RestoreReply:
        project = ProjectName(call.path["project"])
        if call.far is not None and (node := self.repository_reader()) is not None:
            async with call.far.client(node, call.caller, answer_s=PLAN_TIMEOUT_S) as client:
                return await RestoreClient(client).begin(project, call.body)
        return await self.operations.restore(project, call.body, call.author)

    @_route(
        "POST",
        "/v1/projects/{project}/restore/cancel",
        Permission(DEPLOYER, Scope.PATH, action="cancel_restore"),
        summary="End a project's running restore with the data from before it",
        body=BodyKind.JSON_OR_EMPTY,
        errors=CHANGE_ERRORS,
    )
    async def cancel_project_restore(self, call: Call[NoQuery, CancelRequest]) -> RestoreReply:
        return await self.operations.cancel(ProjectName(call.path["project"]), call.body, call.author)

    @_route(
        "POST",
        "/v1/projects/{project}/restore/forget",
        Permission(DEPLOYER, Scope.PATH, action="forget_replaced_data"),
        summary="Give up the data that a project's restores have replaced",
        body=BodyKind.JSON_OR_EMPTY,
        errors=CHANGE_ERRORS,
    )
    async def forget_replaced_data(self, call: Call[ForgetQuery, ChangeRequest]) -> RestoreReply:
        project = ProjectName(call.path["project"])
        return await self.operations.forget(project, call.body.request_id, call.author, with_history=call.query.history)
