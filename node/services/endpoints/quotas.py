"""Project quotas: `/v1/quotas`."""

from dataclasses import dataclass
from functools import partial
from typing import Final

import msgspec

from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import EndQuery, ProjectQuery
from node.api.routing import CHANGE_ERRORS, WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.services.quotas import Quotas
from orca.errors import InvalidRequestError
from orca.model.ids import ProjectName
from orca.model.projects.quotas import QuotaRequest, QuotasReply

_route: Final = partial(route, tag="deploys", variables={"project": "Project that the quota applies to"})


@dataclass(frozen=True)
class QuotaEndpoints:
    """Routes that manage project quotas."""

    quotas: Quotas

    @_route("GET", "/v1/quotas", Permission(VIEWER, Scope.LIST), summary="List project quotas and their usage")
    async def list_quotas(self, call: Call[ProjectQuery, NoBody]) -> QuotasReply:
        reply = self.quotas.list()
        return msgspec.structs.replace(
            reply, quotas=tuple(one for one in reply.quotas if call.caller.can_access(one.project))
        )

    @_route(
        "POST",
        "/v1/quotas/{project}",
        Permission(ADMIN, Scope.CLUSTER, action="set_quota"),
        summary="Limit a project's total CPU, memory and replica count",
        errors=(InvalidRequestError, *WRITE_ERRORS),
    )
    async def set_quota(self, call: Call[NoQuery, QuotaRequest]) -> QuotasReply:
        return await self.quotas.set(ProjectName(call.path["project"]), call.body, by=call.author)

    @_route(
        "DELETE",
        "/v1/quotas/{project}",
        Permission(ADMIN, Scope.CLUSTER, action="remove_quota"),
        summary="Remove a project's quota",
        errors=CHANGE_ERRORS,
    )
    async def remove_quota(self, call: Call[EndQuery, NoBody]) -> QuotasReply:
        return await self.quotas.remove(ProjectName(call.path["project"]), call.query.request_id, by=call.author)
