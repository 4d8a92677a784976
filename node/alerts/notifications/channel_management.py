"""Create, list, test and remove notification channels. No response contains an address."""

from collections.abc import Callable

from consensus.state.cluster import ClusterState
from consensus.state.commands import PutChannel, RemoveChannel
from consensus.state.queries.secrets.own_secrets import public_id
from consensus.state.records.alerts import ChannelRecord
from node.alerts.notifications.delivery_policy import notified_alerts
from node.alerts.notifications.sender import send_message
from node.alerts.notifications.templates import test_message
from node.core.state.freshness import StateReader
from node.core.state.proposer import Proposer
from orca.errors import NotAvailableError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.alerts.notification_channels import ChannelRequest, ChannelsReply, ChannelTestReply, ChannelView
from orca.model.ids import ChannelName, NodeId, RequestId, SecretId


class ChannelService:
    """Manages notification channels. `open_secret` decrypts a secret on this node."""

    def __init__(
        self,
        node: NodeId,
        cluster: str,
        proposer: Proposer,
        reader: StateReader,
        open_secret: Callable[[SecretId], bytes],
        configured_name: str = "",
    ) -> None:
        self._node = node
        self._cluster = cluster
        self._proposer = proposer
        self._reader = reader
        self._open_secret = open_secret
        self._configured_name = configured_name

    @property
    def _state(self) -> ClusterState:
        return self._proposer.state

    def cluster_name(self) -> str:
        """Return the cluster's name for notifications. One without a name is called after its oldest node."""
        oldest = min(self._state.nodes.values(), key=lambda one: (one.admitted_at_ms, one.name), default=None)
        name = self._configured_name or self._state.settings.name
        return name or (self._cluster if oldest is None else f"cluster of {oldest.name}")

    def address(self, secret: SecretId) -> str:
        """Return the channel address stored in `secret`. Raises NotAvailableError."""
        try:
            return self._open_secret(secret).decode().strip()
        except UnicodeDecodeError as error:
            raise NotAvailableError(f"secret {secret} is not a valid channel address: it is not UTF-8") from error

    def list(self) -> ChannelsReply:
        """Return all channels, sorted by name."""
        return self._reply(*(self._state.channels[name] for name in sorted(self._state.channels)))

    def notified_channels(self) -> dict[str, tuple[ChannelName, ...]]:
        """Return, by alert ID, the channels that were notified of the alert but not yet of its resolution."""
        found: dict[str, tuple[ChannelName, ...]] = {}
        for one in self._state.notices.values():
            if one.told is not None and one.told.is_firing:
                found[one.alert] = tuple(sorted((*found.get(one.alert, ()), one.channel)))
        return found

    async def put(
        self, channel: ChannelName, secret: SecretId, request: ChannelRequest, *, by: Author
    ) -> ChannelsReply:
        """Create or update a channel whose address is in the existing `secret`."""
        command = PutChannel(
            **self._proposer.stamp(by, request.request_id),
            channel=channel,
            secret=secret,
            severity=request.severity,
            project=request.project,
            daily_at=request.daily_at,
            time_zone=request.time_zone,
        )
        await self._proposer.commit(command)
        made = ChannelRecord(
            name=channel,
            secret=secret,
            severity=request.severity,
            project=request.project,
            created_at_ms=command.at_ms,
            created_by=by.actor,
        )
        return self._reply(self._state.channels.get(channel, made))

    async def remove(self, channel: ChannelName, request_id: RequestId | None, *, by: Author) -> ChannelsReply:
        """Remove a channel. Raises NotFoundError."""
        known = self._state.channels.get(channel)
        command = RemoveChannel(
            **self._proposer.stamp(by, request_id),
            channel=channel,
        )
        await self._proposer.commit(command)
        return self._reply(*(() if known is None else (known,)))

    async def test(self, channel: ChannelName) -> ChannelTestReply:
        """Send a test message. Raises NotFoundError, NotDeliveredError or NotAvailableError."""
        known = self._state.channels.get(channel)
        if known is None:
            present = ", ".join(sorted(self._state.channels)) or "none"
            raise NotFoundError(f"channel {channel[:80]!r} not found; available: {present}")
        record = self._state.nodes.get(self._node)
        name = str(self._node) if record is None else record.name
        await send_message(self.address(known.secret), test_message(self.cluster_name(), channel, name))
        return ChannelTestReply(observation=self._reader.observation(), channel=channel, node=self._node)

    def _reply(self, *channels: ChannelRecord) -> ChannelsReply:
        views = tuple(self._view(one) for one in channels)
        return ChannelsReply(observation=self._reader.observation(), channels=views)

    def _view(self, channel: ChannelRecord) -> ChannelView:
        notices = [one for one in self._state.notices.values() if one.channel == channel.name]
        alerts = notified_alerts(self._state.notices)
        return ChannelView(
            name=channel.name,
            secret=public_id(channel.secret),
            severity=channel.severity,
            project=channel.project,
            created_at_ms=channel.created_at_ms,
            created_by=channel.created_by,
            firing=sum(one.told is not None and one.told.is_firing for one in notices if one.alert in alerts),
            waiting=sum(one.claim is not None for one in notices),
            daily_at=channel.daily_at,
            time_zone=channel.time_zone,
        )
