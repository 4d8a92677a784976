"""API calls for webhooks."""

from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.model.git.webhooks import WebhookRequest, WebhooksReply
from orca.model.ids import WebhookId


class WebhookCalls(CallGroup):
    """Webhook operations; see `NodeClient.about_webhooks`."""

    async def list(self) -> WebhooksReply:
        """List the webhooks that the caller may see."""
        return await self._call("GET", "/v1/webhooks", WebhooksReply)

    async def create(self, webhook: WebhookId, request: WebhookRequest) -> WebhooksReply:
        """Create a webhook that deploys a branch."""
        return await self._write("PUT", _path(webhook), WebhooksReply, request)

    async def run(self, webhook: WebhookId, *, accepts_harm: bool = False) -> WebhooksReply:
        """Deploy the head of the branch now."""
        query = "?accepts_harm=true" if accepts_harm else ""
        return await self._call("POST", f"{_path(webhook)}/run{query}", WebhooksReply, is_write=True)

    async def enable(self, webhook: WebhookId) -> WebhooksReply:
        """Enable a disabled webhook, which then belongs to the caller."""
        return await self._write("POST", f"{_path(webhook)}/enable", WebhooksReply)

    async def remove(self, webhook: WebhookId) -> WebhooksReply:
        """Remove a webhook."""
        return await self._write("DELETE", _path(webhook), WebhooksReply)


def _path(webhook: WebhookId) -> str:
    return f"/v1/webhooks/{quote(webhook, safe='')}"
