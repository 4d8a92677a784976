"""API calls for shared domains."""

from collections.abc import Sequence
from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.client.reads import target_of
from orca.model.domains import SharedDomainsReply, ShareDomainRequest
from orca.model.ids import ProjectName

_PATH = "/v1/shared-domains"


class DomainCalls(CallGroup):
    """Shared domain operations; see `NodeClient.about_domains`."""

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
