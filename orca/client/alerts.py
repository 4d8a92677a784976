"""API calls that change alerts, silences, rules and channels."""

from typing import Final
from urllib.parse import quote

from orca.client.call_group import CallGroup
from orca.model.alerts.custom_rules import OwnRule, OwnRulesReply, OwnRulesRequest
from orca.model.alerts.notification_channels import ChannelRequest, ChannelsReply, ChannelTestReply
from orca.model.alerts.views import AcknowledgeRequest, AlertsReply, ResolveRequest, SilenceRequest, SilencesReply
from orca.model.ids import ChannelName, SilenceId

TEST_TIMEOUT_S: Final = 60.0


class AlertCalls(CallGroup):
    """Alert operations; see `NodeClient.about_alerts`."""

    async def acknowledge(self, request: AcknowledgeRequest) -> AlertsReply:
        """Acknowledge alerts."""
        return await self._write("POST", "/v1/alerts/ack", AlertsReply, request)

    async def resolve(self, request: ResolveRequest) -> AlertsReply:
        """Mark alerts as resolved."""
        return await self._write("POST", "/v1/alerts/resolve", AlertsReply, request)

    async def silence(self, request: SilenceRequest) -> SilencesReply:
        """Create a silence."""
        return await self._write("POST", "/v1/silences", SilencesReply, request)

    async def end_silence(self, silence: SilenceId) -> SilencesReply:
        """End a silence early."""
        return await self._write("DELETE", f"/v1/silences/{quote(silence, safe='')}", SilencesReply)

    async def put_own_rules(self, rules: tuple[OwnRule, ...]) -> OwnRulesReply:
        """Replace all custom rules."""
        return await self._write("PUT", "/v1/alerts/own-rules", OwnRulesReply, OwnRulesRequest(rules=rules))

    async def remove_own_rule(self, name: str) -> OwnRulesReply:
        """Remove a custom rule."""
        return await self._write("DELETE", f"/v1/alerts/own-rules/{quote(name, safe='')}", OwnRulesReply)

    async def put_channel(self, channel: ChannelName, request: ChannelRequest) -> ChannelsReply:
        """Create or replace a notification channel."""
        return await self._write("PUT", _channel(channel), ChannelsReply, request)

    async def remove_channel(self, channel: ChannelName) -> ChannelsReply:
        """Remove a notification channel."""
        return await self._write("DELETE", _channel(channel), ChannelsReply)

    async def test_channel(self, channel: ChannelName) -> ChannelTestReply:
        """Send a test notification and wait for its delivery."""
        return await self._call("POST", _channel(channel, "/test"), ChannelTestReply, timeout_s=TEST_TIMEOUT_S)


def _channel(channel: ChannelName, verb: str = "") -> str:
    return f"/v1/channels/{quote(channel, safe='')}{verb}"
