"""API calls for shared domains."""

from collections.abc import Callable, Sequence
from urllib.parse import quote

import msgspec

from orca.client.reads import target_of
from orca.client.responses import decoded
from orca.client.retrying_caller import Caller
from orca.model.domains import SharedDomainsReply, ShareDomainRequest
from orca.model.ids import ProjectName, RequestId

_PATH = "/v1/shared-domains"


class DomainCalls:
    """Shared domain operations; see `NodeClient.about_domains`."""

    def __init__(self, caller: Caller, new_request_id: Callable[[], RequestId]) -> None:
        self._caller = caller
        self._new_request_id = new_request_id

    async def list(self) -> SharedDomainsReply:
        """List the domains that are shared with the caller's projects."""
        got = await self._caller.call("GET", _PATH)
        return decoded(got.body, SharedDomainsReply, f"GET {_PATH}")

    async def share(self, domain: str, projects: Sequence[ProjectName]) -> SharedDomainsReply:
        """Let the limited tokens of `projects` route `domain`."""
        target, headers = f"{_PATH}/{quote(domain, safe='')}", (("content-type", "application/json"),)
        body = msgspec.json.encode(ShareDomainRequest(projects=tuple(projects), request_id=self._new_request_id()))
        got = await self._caller.call("PUT", target, headers=headers, body=body, is_write=True)
        return decoded(got.body, SharedDomainsReply, f"PUT {target}")

    async def unshare(self, domain: str, projects: Sequence[ProjectName] = ()) -> SharedDomainsReply:
        """Stop sharing `domain` with `projects`, or with all."""
        query = (*(("project", one) for one in projects), ("request_id", self._new_request_id()))
        target = target_of(f"{_PATH}/{quote(domain, safe='')}", query)
        got = await self._caller.call("DELETE", target, is_write=True)
        return decoded(got.body, SharedDomainsReply, f"DELETE {target}")
