"""API calls for shared domains, and for the domain of the dashboard."""

from collections.abc import Sequence
from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.client.reads import target_of
from orca.model.ids import ProjectName
from orca.model.ingress.domains import (
    DashboardDomainReply,
    DashboardDomainRequest,
    SharedDomainsReply,
    ShareDomainRequest,
)

_PATH = "/v1/shared-domains"
_DASHBOARD_PATH = "/v1/dashboard-domain"


class DomainCalls(CallGroup):
    """Domain operations; see `NodeClient.about_domains`."""

    async def list(self) -> SharedDomainsReply:
        """List the domains that are shared with the caller's projects."""
        return await self._call("GET", _PATH, SharedDomainsReply)

    async def share(self, domain: str, projects: Sequence[ProjectName]) -> SharedDomainsReply:
        """Let the limited tokens of `projects` route `domain`."""
        request = ShareDomainRequest(projects=tuple(projects))
        return await self._write("PUT", f"{_PATH}/{quote(domain, safe='')}", SharedDomainsReply, request)

    async def unshare(self, domain: str, projects: Sequence[ProjectName] = ()) -> SharedDomainsReply:
        """Stop sharing `domain` with `projects`, or with all."""
        query = tuple(("project", project) for project in projects)
        return await self._write("DELETE", target_of(f"{_PATH}/{quote(domain, safe='')}", query), SharedDomainsReply)

    async def dashboard(self) -> DashboardDomainReply:
        """Return the domain of the dashboard and the API."""
        return await self._call("GET", _DASHBOARD_PATH, DashboardDomainReply)

    async def set_dashboard(self, domain: str) -> DashboardDomainReply:
        """Serve the dashboard and the API at `domain`."""
        return await self._write("PUT", _DASHBOARD_PATH, DashboardDomainReply, DashboardDomainRequest(domain=domain))

    async def remove_dashboard(self) -> DashboardDomainReply:
        """Stop serving the dashboard and the API at their domain."""
        return await self._write("DELETE", _DASHBOARD_PATH, DashboardDomainReply)
