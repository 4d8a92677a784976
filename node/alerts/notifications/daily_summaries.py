"""Announce a summary of the last day to the channels that have asked for one."""

from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.state.records.alerts import ChannelRecord, notification_key
from node.alerts.ask.periods import DAY_MS
from node.alerts.diagnosis.replica_logs import INTERNAL_VIEWER
from node.alerts.notifications.delivery_policy import ANNOUNCEMENT_PREFIX
from node.alerts.notifications.driver import RaftReplica
from node.alerts.notifications.templates import describe_overview
from node.core.alerts.announcement import Announcement
from orca.errors import OrcaError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.alerts.ask import AlertDigest
from orca.model.ids import ChannelName
from orca.specs.cron_schedule import daily_schedule, latest_until, zone_of
from orca.timing.clock_rng_ids import Clock

INTERVAL_S: Final = 30.0
_log = structlog.get_logger("orca.notices")


class DailySummaries:
    """The leader writes them. `read` calls a route of the API, as `RouteReader.get_as` does."""

    def __init__(self, replica: RaftReplica, clock: Clock, read: Callable[..., Awaitable[AlertDigest]]) -> None:
        self._replica = replica
        self._clock = clock
        self._read = read
        self.written: dict[ChannelName, Announcement] = {}

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            await trio.sleep(INTERVAL_S)
            channels = [channel for channel in self._replica.state.channels.values() if channel.daily_at]
            names = {channel.name for channel in channels}
            self.written = {name: summary for name, summary in self.written.items() if name in names}
            for channel in channels if self._replica.is_leader else ():
                try:
                    await self._write_if_due(channel)
                except (OrcaError, ValueError) as error:
                    _log.warning("cannot write the daily summary", channel=channel.name, reason=str(error))

    async def _write_if_due(self, channel: ChannelRecord) -> None:
        """Raises OrcaError, or ValueError if this node does not know the channel's time zone."""
        topic = f"daily-summary/{channel.name}"
        record = self._replica.state.notices.get(notification_key(channel.name, ANNOUNCEMENT_PREFIX + topic))
        sent_ms = 0 if record is None or record.told is None else record.told.since_ms
        written_ms = self.written[channel.name].at_ms if channel.name in self.written else 0

        now_ms = self._clock.wall()
        last_ms = max(sent_ms, written_ms, channel.created_at_ms, now_ms - DAY_MS)
        due_ms = latest_until(daily_schedule(channel.daily_at, channel.time_zone), last_ms, now_ms)
        if due_ms is None:
            return

        # Only an administrator can add a channel, so it may learn what people did.
        caller = replace(INTERNAL_VIEWER, role=ApiRole.ADMIN, projects=(channel.project,) if channel.project else ())
        offset = datetime.fromtimestamp(now_ms / 1000, zone_of(channel.time_zone)).utcoffset() or timedelta()
        period = {"since_ms": due_ms - DAY_MS, "utc_offset_s": int(offset.total_seconds())}
        digest = await self._read(caller, "/v1/alerts/summary", prose=True, **period)

        assert digest.overview is not None, "every digest has one"
        lines = [*describe_overview(digest.overview), *digest.gaps, "orca alerts summary --since 24h"]
        self.written[channel.name] = Announcement(
            topic=topic, channel=channel.name, at_ms=due_ms, title="daily summary", text="\n".join(lines)
        )
