"""Deploy locks: `/v1/locks`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import ProjectQuery, ReleaseQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.services.deploy_locks import Locks
from orca.errors import ConflictError, InvalidRequestError
from orca.model.deploys.locks import LockRequest, LocksReply
from orca.model.ids import ProjectName

_PROJECT: Final = {"project": "Project whose deploys are locked"}
_route: Final = partial(route, tag="deploys")


@dataclass(frozen=True)
class LockEndpoints:
    """Routes that manage deploy locks."""

    locks: Locks

    @_route("GET", "/v1/locks", Permission(VIEWER, Scope.LIST), summary="List deploy locks")
    async def list_locks(self, call: Call[ProjectQuery, NoBody]) -> LocksReply:
        reply = self.locks.list()
        return msgspec.structs.replace(
            reply, locks=tuple(one for one in reply.locks if call.caller.can_access(one.project))
        )

    @_route(
        "POST",
        "/v1/locks",
        Permission(DEPLOYER, Scope.SPECS, action="acquire_lock"),
        summary="Lock projects against deploys that lack the lock ID",
        errors=(ConflictError, InvalidRequestError, *WRITE_ERRORS),
    )
    async def acquire(self, call: Call[NoQuery, LockRequest]) -> LocksReply:
        for project in call.body.projects:
            call.caller.check_project(project)
        return await self.locks.acquire(call.body, by=call.author)

    @_route(
        "DELETE",
        "/v1/locks/{project}",
        Permission(DEPLOYER, Scope.PATH, action="release_lock"),
        summary="Release a project's deploy lock",
        errors=CHANGE_ERRORS,
        variables=_PROJECT,
    )
    async def release(self, call: Call[ReleaseQuery, NoBody]) -> LocksReply:
        query = call.query
        return await self.locks.release(ProjectName(call.path["project"]), query.id, query.request_id, by=call.author)
