"""Supervise non-critical tasks: report unhandled exceptions and restart with backoff.

Raft, the mesh, the reconciler and the API are not supervised: their failure stops the node.
"""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import structlog
import trio

from node.core.monitoring.event_identity import Record
from orca.model.events import EventKind, Severity
from orca.timing.backoff import Backoff

_log = structlog.get_logger("orca.node")
RESTART: Final = Backoff(first_s=1.0, max_s=60.0)
"""A task that ran for longer than the longest delay restarts with the shortest again."""


Tasks = Mapping[str, Callable[[], Awaitable[None]]]
"""Task functions by display name."""


def start_supervised(nursery: trio.Nursery, record: Record, parts: Tasks) -> None:
    """Start each of `parts` in `nursery` under supervision."""
    for part, run in parts.items():
        nursery.start_soon(supervise, part, run, record)


async def supervise(part: str, run: Callable[[], Awaitable[None]], record: Record) -> None:
    """Call `run` until it returns or is cancelled, restarting it after each failure. `part` is its display name."""
    crashes = 0
    while True:
        began, reasons = trio.current_time(), list[str]()
        try:
            await run()
        except* Exception as group:  # noqa: BLE001 - no failure may stop the rest of the node
            _log.exception("background task failed", part=part)
            reasons += _reasons(group)
        if not reasons:
            return
        if trio.current_time() - began > RESTART.max_s:
            crashes = 0
        pause_s = RESTART.delay_s(crashes)
        message = f"background task '{part}' crashed, restarting in {pause_s:g}s: {'; '.join(reasons)}"
        record(EventKind.PART_FAILED, message, Severity.ERROR)
        await trio.sleep(pause_s)
        crashes += 1


def _reasons(group: BaseExceptionGroup[BaseException]) -> list[str]:
    """Return a short description of each exception in `group`, flattening nested groups."""
    found: list[str] = []
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            found += _reasons(error)
        else:
            found.append(f"{type(error).__name__}: {error}"[:200])
    return found
