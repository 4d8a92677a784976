"""Domains that an admin has shared between projects: `/v1/shared-domains`."""

from dataclasses import dataclass
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consensus.state.commands import ShareDomain, UnshareDomain
from node.api.caller import Caller
from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.errors import InvalidRequestError
from orca.model.ids import PROJECT_NAME, ProjectName, RequestId
from orca.model.ingress.domains import ANY_DOMAIN, SharedDomain, SharedDomainsReply, ShareDomainRequest, pattern_of
from orca.model.spec.service import RouteSpec
from orca.specs.routes import find_route_faults

_route: Final = partial(
    route, tag="deploys", variables={"domain": "A domain, `*.DOMAIN`, or `*` for routes without a domain"}
)


class UnshareQuery(msgspec.Struct, frozen=True, kw_only=True):
    """Query parameters of `DELETE /v1/shared-domains/{domain}`."""

    project: Annotated[tuple[ProjectName, ...], Meta(description="only these projects; may be repeated")] = ()
    request_id: Annotated[RequestId | None, Meta(description="makes a retry safe")] = None


@dataclass(frozen=True)
class SharedDomainEndpoints:
    """Routes that list, share and unshare domains."""

    proposer: Proposer
    reader: StateReader

    @_route(
        "GET",
        "/v1/shared-domains",
        Permission(VIEWER, Scope.LIST),
        summary="List the domains that are shared with projects",
    )
    async def list_shared_domains(self, call: Call[NoQuery, NoBody]) -> SharedDomainsReply:
        return self._visible_to(call.caller)

    @_route(
        "PUT",
        "/v1/shared-domains/{domain}",
        Permission(ADMIN, Scope.CLUSTER, action="share_domain"),
        summary="Let project-limited tokens route a domain that another project serves",
        errors=(InvalidRequestError, *CHANGE_ERRORS),
    )
    async def share_domain(self, call: Call[NoQuery, ShareDomainRequest]) -> SharedDomainsReply:
        pattern, projects = pattern_of(call.path["domain"]), call.body.projects
        for fault in () if pattern == ANY_DOMAIN else find_route_faults("", RouteSpec(domain=pattern)):
            raise InvalidRequestError(f"{fault.message}: must be {fault.allowed}, or * for routes without a domain")
        for project in (one for one in projects if not PROJECT_NAME.fullmatch(one)):
            raise InvalidRequestError(
                f"invalid project name {project[:80]!r}: must be up to 63 lower-case letters, digits and inner '-'"
            )
        stamp = self.proposer.stamp(call.author, call.body.request_id)
        await self.proposer.commit(ShareDomain(**stamp, pattern=pattern, projects=projects))
        return self._visible_to(call.caller)

    @_route(
        "DELETE",
        "/v1/shared-domains/{domain}",
        Permission(ADMIN, Scope.CLUSTER, action="unshare_domain"),
        summary="Stop sharing a domain; existing routes stay",
        errors=CHANGE_ERRORS,
    )
    async def unshare_domain(self, call: Call[UnshareQuery, NoBody]) -> SharedDomainsReply:
        pattern, stamp = pattern_of(call.path["domain"]), self.proposer.stamp(call.author, call.query.request_id)
        await self.proposer.commit(UnshareDomain(**stamp, pattern=pattern, projects=call.query.project))
        return self._visible_to(call.caller)

    def _visible_to(self, caller: Caller) -> SharedDomainsReply:
        found = (
            SharedDomain(domain=domain, projects=tuple(filter(caller.can_access, projects)))
            for domain, projects in sorted(self.proposer.state.shared_domains.items())
        )
        shown = tuple(one for one in found if one.projects)
        return SharedDomainsReply(observation=self.reader.observation(), domains=shown)
