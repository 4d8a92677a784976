"""The leader's duty of starting what runs after events, on trio."""

from collections.abc import Callable
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ServiceRecord
from node.alert_feed import AlertFeed
from node.bell import Bell
from node.cron.decide import Statuses
from node.cron.runs import Runs
from node.cron.waiting import Waiting, next_run
from orca.errors import OrcaError
from orca.model.ids import ServiceId
from orca.sources import Clock

PAUSE_S: Final = 0.25
PACE_S: Final = 1.0
"""From one start to the next: a flood of events is no flood of runs."""
LOOK_S: Final = 2.0
"""While something waits or runs: the end of a run may ring no bell."""
IDLE_S: Final = 60.0
_log = structlog.get_logger("orca.cron")


class EventListener:
    """Puts runs for events while this node leads and some service wants them.

    `changed` is rung when the state, or who leads, is another than it was.
    """

    def __init__(
        self,
        clock: Clock,
        replica: ReplicaDriver,
        statuses: Callable[[], Statuses],
        open_feed: Callable[[], AlertFeed],
        *,
        changed: Bell,
    ) -> None:
        self._clock = clock
        self._replica = replica
        self._runs = Runs(clock, replica)
        self._statuses = statuses
        self._open_feed = open_feed
        self._changed = changed
        self._waiting: dict[ServiceId, Waiting] = {}

    def _wanting(self) -> list[ServiceRecord]:
        """The services that run after events, by id; none while another node leads."""
        if not self._replica.is_leader:
            return []
        services = self._replica.state.services
        found = [(name, one) for name, one in services.items() if one.spec.schedule and one.spec.schedule.events]
        return [record for _, record in sorted(found)]

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            heard = self._changed.rings
            if self._wanting():
                feed = self._open_feed()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(feed.run)
                    nursery.start_soon(self._pass_on, feed.news)
                    await self._lead(feed)
                    nursery.cancel_scope.cancel()
                self._waiting.clear()
            await self._changed.wait(heard, IDLE_S)
            await trio.sleep(PAUSE_S)

    async def _pass_on(self, wake: Bell) -> None:
        """Look again when the state has changed: a run may be over, a service may be gone."""
        while True:
            heard = self._changed.rings
            await self._changed.wait(heard)
            wake.ring()
            await trio.sleep(PAUSE_S)

    async def _lead(self, feed: AlertFeed) -> None:
        while records := self._wanting():
            heard = feed.news.rings
            self._waiting = {one.id: self._waiting.get(one.id) or Waiting() for one in records}
            has_started = False
            for record in records if feed.is_ready else ():
                has_started |= await self._look(record, feed)
            is_busy = any(len(one) for one in self._waiting.values())
            await trio.sleep(PACE_S if has_started else PAUSE_S)
            await feed.news.wait(heard, LOOK_S if is_busy else IDLE_S)

    async def _look(self, record: ServiceRecord, feed: AlertFeed) -> bool:
        """Start the next run of a service, if one is due; whether it was."""
        waiting, now_ms = self._waiting[record.id], self._clock.wall()
        waiting.hear(record, feed.newest, now_ms)
        decision = next_run(self._replica.state, self._statuses(), record, waiting, now_ms)
        try:
            await self._runs.carry_out(decision)
        except OrcaError as error:
            # Another leader or no quorum: the next look decides anew. What the log refused is not asked for again.
            _log.info("a run for an event could not be decided now", service=record.id, reason=error.message)
            return False
        if decision.start is None:
            return False
        if waiting.dropped:
            _log.warning("events came faster than runs end", service=record.id, dropped=waiting.dropped)
        waiting.started()
        return True
