"""A recent evaluation of all alerts, for reads that must stay fast: status, service lists and `orca doctor`."""

import math
from collections.abc import Awaitable, Callable
from typing import Final

import structlog
import trio

from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError
from orca.model.alerts.views import AlertState, AlertView

FRESH_S: Final = 0.5
PAUSE_TIMES: Final = 9
"""Polling clients keep the evaluation busy for at most a tenth of the time, unless it takes over a second."""
PAUSE_S_MAX: Final = 10.0
STALE_S: Final = 30.0
POLLING_S: Final = 2.0
"""A client that reads this soon after the snapshot expired is polling, and will see the next one."""
POLLING_WAIT_S: Final = 0.1
WAIT_S: Final = 3.0
"""For any other client, a wrong "healthy" is worse than a slow response."""
_log = structlog.get_logger("orca.alerts")


class AlertSnapshot:
    """Evaluates only while someone reads. `evaluate` must call `update`, and `run` must be running."""

    def __init__(self, evaluate: Callable[[], Awaitable[object]], changed: Wakeup) -> None:
        self.changed = changed
        self._evaluate = evaluate
        self._alerts: tuple[AlertView, ...] = ()
        self._taken_at = self._due_at = -math.inf
        self._wait_until: float | None = None
        """Set while an evaluation is running."""
        self._wanted, self._updated = Wakeup(), Wakeup()

    def update(self, alerts: tuple[AlertView, ...]) -> None:
        """Store the result of an evaluation of all projects, including one for another request."""
        before = self.latest()
        self._alerts = tuple(one for one in alerts if one.state is AlertState.FIRING)
        self._taken_at = trio.current_time()
        if self._alerts != before:
            self.changed.notify()

    def latest(self) -> tuple[AlertView, ...]:
        """Return the firing alerts without evaluating them; none if the snapshot is too old."""
        return self._alerts if trio.current_time() - self._taken_at < STALE_S else ()

    async def current(self) -> tuple[AlertView, ...]:
        """Return the firing alerts. If a node is slow to respond, the previous snapshot is used."""
        now = trio.current_time()
        if self._wait_until is None and now >= self._due_at:
            self._wait_until = now + (POLLING_WAIT_S if now < self._due_at + POLLING_S else WAIT_S)
            self._wanted.notify()
        if self._wait_until is not None:
            with trio.move_on_at(self._wait_until):
                await self._updated.wait(self._updated.count)
        return self.latest()

    async def run(self) -> None:
        """Evaluate on request until cancelled."""
        while True:
            if self._wait_until is None:
                await self._wanted.wait(self._wanted.count)
            began = trio.current_time()
            try:
                await self._evaluate()
            except OrcaError as error:
                _log.info("cannot evaluate alerts", reason=error.message)
            finally:
                now = trio.current_time()
                self._due_at = now + min(PAUSE_S_MAX, max(FRESH_S, PAUSE_TIMES * (now - began)))
                self._wait_until = None
                self._updated.notify()
