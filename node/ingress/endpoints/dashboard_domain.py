"""The domain of the dashboard and the API: `/v1/dashboard-domain`."""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from consensus.state.commands.shared_domains import SetDashboardDomain
from consensus.state.queries.ingress.managed_domains import zone_of
from node.api.permissions import ADMIN, VIEWER, Permission, Scope
from node.api.query_param_types import ReadQuery, RevokeQuery
from node.api.routing import CHANGE_ERRORS, Call, NoBody, NoQuery, route
from node.cluster.pki.ingress_ca import can_be_certified
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer, Stamp
from node.ingress.certificates.renewal_policy import public_domains
from orca.errors import InvalidRequestError, NotAvailableError
from orca.model.ingress.domains import DashboardDomainReply, DashboardDomainRequest, pattern_of
from orca.model.spec.service import RouteSpec
from orca.specs.routes import find_route_faults

_PATH: Final = "/v1/dashboard-domain"
_CHANGE: Final = Permission(ADMIN, Scope.CLUSTER, action="set_dashboard_domain")
_route: Final = partial(route, tag="dashboard")


@dataclass(frozen=True)
class DashboardDomainEndpoints:
    """Routes that show, set and remove the domain under which every ingress serves the dashboard and the API."""

    proposer: Proposer
    reader: StateReader

    @_route("GET", _PATH, Permission(VIEWER, Scope.SHARED), summary="Show the domain of the dashboard and the API")
    async def get_dashboard_domain(self, _call: Call[ReadQuery, NoBody]) -> DashboardDomainReply:
        return self._describe()

    @_route("PUT", _PATH, _CHANGE, summary="Serve the dashboard and the API at a domain", errors=CHANGE_ERRORS)
    async def set_dashboard_domain(self, call: Call[NoQuery, DashboardDomainRequest]) -> DashboardDomainReply:
        domain = _checked_domain(call.body.domain)
        return await self._set(domain, self.proposer.stamp(call.author, call.body.request_id))

    @_route("DELETE", _PATH, _CHANGE, summary="Stop serving the dashboard at its domain", errors=CHANGE_ERRORS)
    async def remove_dashboard_domain(self, call: Call[RevokeQuery, NoBody]) -> DashboardDomainReply:
        return await self._set("", self.proposer.stamp(call.author, call.query.request_id))

    async def _set(self, domain: str, stamp: Stamp) -> DashboardDomainReply:
        await self.proposer.commit(SetDashboardDomain(**stamp, dashboard_domain=domain))
        with suppress(NotAvailableError):
            await self.reader.catch_up()
        return self._describe()

    def _describe(self) -> DashboardDomainReply:
        state = self.proposer.state
        domain = state.settings.dashboard_domain
        return DashboardDomainReply(
            observation=self.reader.observation(),
            domain=domain or None,
            uses_public_ca=domain in public_domains(state),
            is_in_managed_zone=zone_of(state, domain) is not None,
        )


def _checked_domain(text: str) -> str:
    """Return the domain in `text`, which may be written as its URL. Raises InvalidRequestError."""
    domain = pattern_of(text.lower().removeprefix("https://").removesuffix("/"))
    is_malformed = any(find_route_faults("", RouteSpec(domain=domain))) or not can_be_certified(domain)
    is_address = domain.rpartition(".")[2].isdecimal()

    if is_malformed or is_address or "*" in domain or "." not in domain:
        raise InvalidRequestError(
            f"invalid domain {text[:80]!r}: must be a host name such as orca.example.com",
            hint="leave out any port, path or wildcard",
        )
    return domain
