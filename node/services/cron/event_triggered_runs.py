"""Start event-triggered runs while this node is the leader."""

from collections.abc import Callable
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ServiceRecord
from consensus.state.queries.updates.status import is_shut
from node.core.tasks.wakeup import Wakeup
from node.monitoring.event_feed import EventFeed
from node.services.cron.event_trigger_queue import EventQueue, next_run
from node.services.cron.run_proposals import RunProposer
from node.services.cron.schedule_policy import Statuses, scheduled
from node.store.event_log import EventLog
from orca.errors import OrcaError
from orca.model.ids import ServiceId
from orca.timing.clock_rng_ids import Clock

PAUSE_S: Final = 0.25
START_INTERVAL_S: Final = 1.0
"""The minimum time between starts, so that a flood of events does not cause a flood of runs."""
POLL_S: Final = 2.0
"""The polling interval while events are queued, since the end of a run may not trigger a wake-up."""
IDLE_S: Final = 60.0
_log = structlog.get_logger("orca.cron")


class EventListener:
    """Starts runs for events while this node is the leader and a service subscribes to any.

    `changed` signals a change of state or leader.
    """

    def __init__(
        self,
        clock: Clock,
        replica: ReplicaDriver,
        statuses: Callable[[], Statuses],
        open_feed: Callable[[], EventFeed],
        *,
        changed: Wakeup,
        events: EventLog,
    ) -> None:
        self._clock = clock
        self._replica = replica
        self._runs = RunProposer(clock, replica, events)
        self._statuses = statuses
        self._open_feed = open_feed
        self._changed = changed
        self._waiting: dict[ServiceId, EventQueue] = {}

    def _subscribers(self) -> list[ServiceRecord]:
        """Return the event-triggered services sorted by ID, or none if this node is not the leader."""
        if not self._replica.is_leader:
            return []
        return [one for one in scheduled(self._replica.state) if one.spec.schedule and one.spec.schedule.events]

    async def run(self) -> None:
        """Run until cancelled."""
        while True:
            heard = self._changed.count
            if self._subscribers():
                feed = self._open_feed()
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(feed.run)
                    nursery.start_soon(self._watch_changes, feed.news)
                    await self._lead(feed)
                    nursery.cancel_scope.cancel()
                self._waiting.clear()
            await self._changed.wait(heard, IDLE_S)
            await trio.sleep(PAUSE_S)

    async def _watch_changes(self, wake: Wakeup) -> None:
        """Wake the loop when the state changes: a run may have finished, or a service may be gone."""
        while True:
            heard = self._changed.count
            await self._changed.wait(heard)
            wake.notify()
            await trio.sleep(PAUSE_S)

    async def _lead(self, feed: EventFeed) -> None:
        while records := self._subscribers():
            heard = feed.news.count
            self._waiting = {one.id: self._waiting.get(one.id) or EventQueue() for one in records}
            has_started = False
            for record in records if feed.is_ready else ():
                has_started |= await self._start_next(record, feed)
            is_busy = any(len(one) for one in self._waiting.values())
            await trio.sleep(START_INTERVAL_S if has_started else PAUSE_S)
            await feed.news.wait(heard, POLL_S if is_busy else IDLE_S)

    async def _start_next(self, record: ServiceRecord, feed: EventFeed) -> bool:
        """Start the service's next run if one is due; return whether it was started."""
        waiting, now_ms = self._waiting[record.id], self._clock.wall()
        waiting.add(record, feed.newest, now_ms)
        if is_shut(self._replica.state, record.spec.project):
            return False
        decision = next_run(self._replica.state, self._statuses(), record, waiting, now_ms)
        try:
            await self._runs.apply(decision)
        except OrcaError as error:
            # The leader changed or quorum is lost: retry next time. A request that the log rejected is not repeated.
            _log.info("failed to start event-triggered run", service=record.id, reason=error.message)
            return False
        if decision.start is None:
            return False
        if waiting.dropped:
            _log.warning(
                "dropped events that arrived faster than runs finish", service=record.id, dropped=waiting.dropped
            )
        waiting.started()
        return True
