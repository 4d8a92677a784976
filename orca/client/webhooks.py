"""API calls for webhooks."""

from collections.abc import Callable
from urllib.parse import quote

import msgspec

from orca.client.reads import target_of
from orca.client.responses import decoded
from orca.client.retrying_caller import Caller
from orca.model.ids import RequestId, WebhookId
from orca.model.webhook_view import WebhookRequest, WebhooksReply


class WebhookCalls:
    """Webhook operations; see `NodeClient.about_webhooks`."""

    def __init__(self, caller: Caller, new_request_id: Callable[[], RequestId]) -> None:
        self._caller = caller
        self._new_request_id = new_request_id

    async def list(self) -> WebhooksReply:
        """List the webhooks that the caller may see."""
        got = await self._caller.call("GET", "/v1/webhooks")
        return decoded(got.body, WebhooksReply, "GET /v1/webhooks")

    async def create(self, webhook: WebhookId, request: WebhookRequest) -> WebhooksReply:
        """Create a webhook that deploys a branch."""
        if request.request_id is None:
            request = msgspec.structs.replace(request, request_id=self._new_request_id())
        headers = (("content-type", "application/json"),)
        return await self._ask("PUT", _path(webhook), headers, msgspec.json.encode(request))

    async def run(self, webhook: WebhookId) -> WebhooksReply:
        """Deploy the branch now if it has changed."""
        return await self._ask("POST", f"{_path(webhook)}/run")

    async def remove(self, webhook: WebhookId) -> WebhooksReply:
        """Remove a webhook."""
        return await self._ask("DELETE", target_of(_path(webhook), (("request_id", self._new_request_id()),)))

    async def _ask(
        self, method: str, target: str, headers: tuple[tuple[str, str], ...] = (), body: bytes = b""
    ) -> WebhooksReply:
        got = await self._caller.call(method, target, headers=headers, body=body, is_write=True)
        return decoded(got.body, WebhooksReply, f"{method} {target}")


def _path(webhook: WebhookId) -> str:
    return f"/v1/webhooks/{quote(webhook, safe='')}"
