"""Start scheduled runs while this node is the leader."""

import math
from collections.abc import Callable
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.scheduler.run_overlap import active_runs
from consensus.state.queries.updates.status import is_shut
from node.core.tasks.wakeup import Wakeup
from node.services.cron.run_proposals import RunProposer
from node.services.cron.schedule_policy import Statuses, decide, orphans, scheduled, timed_out_runs, wakes_at_ms
from node.store.event_log import EventLog
from orca.errors import OrcaError
from orca.model.ids import AllocationId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock

PAUSE_S: Final = 0.2
RETRY_S: Final = 2.0
SLEEP_MAX_S: Final = 20.0
"""The longest sleep, because the wall clock may be changed during it."""
_log = structlog.get_logger("orca.cron")


class CronScheduler:
    """Starts runs while this node is the leader. `changed` signals a change of state or leader."""

    def __init__(
        self,
        clock: Clock,
        replica: ReplicaDriver,
        statuses: Callable[[], Statuses],
        *,
        changed: Wakeup,
        events: EventLog,
    ) -> None:
        self._clock = clock
        self._replica = replica
        self._runs = RunProposer(clock, replica, events)
        self._statuses = statuses
        self._redated: dict[AllocationId, WallMs] = {}
        self._changed = changed

    async def run(self) -> None:
        """Evaluate the schedules after every change and at each scheduled time."""
        while True:
            heard = self._changed.count
            wait_s = await self._start_due()
            await trio.sleep(PAUSE_S)
            await self._changed.wait(heard, max(0.0, wait_s - PAUSE_S))

    async def _start_due(self) -> float:
        """Start the due runs; return the seconds until the next evaluation."""
        if not self._replica.is_leader:
            return math.inf
        wait_s = await self._remove_orphans()
        for record in scheduled(self._replica.state):
            await trio.lowlevel.checkpoint()  # evaluating a schedule takes 1-2 ms
            if is_shut(self._replica.state, record.spec.project):
                continue
            now_ms = self._clock.wall()
            try:
                for run in timed_out_runs(self._replica.state, self._statuses(), record, now_ms, self._redated):
                    await self._runs.time_out(run)
                await self._runs.apply(decide(self._replica.state, self._statuses(), record, now_ms))
                next_ms = wakes_at_ms(record, now_ms)
                due_s = math.inf if next_ms is None else (next_ms - self._clock.wall()) / 1000
                if active_runs(self._replica.state, self._statuses(), record):
                    due_s = min(due_s, RETRY_S)  # neither its time limit nor its exit is a change of state
            except ValueError as error:
                _log.warning("cannot evaluate schedule on this node", service=record.id, reason=str(error))
                due_s = SLEEP_MAX_S
            except OrcaError as error:
                # The leader changed, quorum is lost or the project is locked: retry within the grace period.
                _log.info("failed to start scheduled run", service=record.id, reason=error.message)
                due_s = RETRY_S
            wait_s = min(wait_s, SLEEP_MAX_S, max(due_s, PAUSE_S))
        return wait_s

    async def _remove_orphans(self) -> float:
        for run in orphans(self._replica.state):
            try:
                await self._runs.remove(run)
            except OrcaError as error:
                _log.info("failed to remove run", service=run, reason=error.message)
                return RETRY_S
        return math.inf
