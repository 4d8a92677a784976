"""Give each project that fails over its verdict. The forecasts run in a thread, and only if their inputs changed."""

from collections.abc import Callable, Collection
from typing import Final

import trio
from msgspec.structs import replace

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.loss_gaps import Gaps, loss_gaps
from consensus.scheduler.failover.protection import Verdicts
from consensus.scheduler.forecast import copy_inputs
from orca.model.failover_view import FailoverView
from orca.model.node import NodeFacts

_KEEP_MS: Final = 60_000
"""The passing of time also changes a forecast, as when the pause after a failed switchover ends."""
_REST_FACTOR: Final = 10
"""A caller that `may_lag` reuses forecasts for this many times as long as they took."""


class VerdictDriver:
    """`situation` returns the scheduler's present inputs."""

    def __init__(self, situation: Callable[[], SchedulingContext]) -> None:
        self._situation = situation
        self._lock = trio.Lock()
        self._inputs: object = None
        self._gaps: Gaps = {}
        self._rest_until = 0.0

    async def views(self, only: Collection[str] = (), *, may_lag: bool = False) -> tuple[FailoverView, ...]:
        """Return the views of all projects that fail over, or `only` of those named, with their protection."""
        async with self._lock:
            situation = self._situation()
            verdicts = Verdicts(situation, only)
            if not verdicts.undecided:
                return verdicts.views({})

            inputs = _inputs_of(situation)
            began_at = trio.current_time()
            is_current = inputs == self._inputs or (may_lag and began_at < self._rest_until)
            if not is_current or any(name not in self._gaps for name in verdicts.undecided):
                # One forecast serves all projects, so those that were not asked for cost little more.
                state, observed = copy_inputs(situation.state, situation.observed)
                self._gaps = await trio.to_thread.run_sync(loss_gaps, state, observed, situation.now_ms)
                self._inputs = inputs
                self._rest_until = began_at + (trio.current_time() - began_at) * _REST_FACTOR
            return verdicts.views(self._gaps)


def _inputs_of(situation: SchedulingContext) -> object:
    """Return a value that changes whenever a forecast may."""
    observed = situation.observed
    return (
        situation.state.epoch,
        situation.state.revision,
        situation.now_ms // _KEEP_MS,
        [_without_measurements(facts) for facts in observed.nodes.values()],
        {status.allocation: (status.phase, status.is_ready) for status in observed.statuses.values()},
    )


def _without_measurements(facts: NodeFacts) -> NodeFacts:
    pool = facts.pool
    if pool is not None:
        copies = {name: replace(copy, daily_write_bytes=0, behind_since_ms={}) for name, copy in pool.copies.items()}
        pool = replace(pool, room_bytes=0, free_bytes=0, copies=copies)
    return replace(facts, pool=pool, memory_used_percent=0)
