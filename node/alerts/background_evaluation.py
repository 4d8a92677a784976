"""Evaluate alerts after this node records a failure, so that one that nobody looks at still gets a diagnosis."""

from collections.abc import Awaitable, Callable
from typing import Final

import structlog
import trio

from node.alerts.rule_engine import RULES_OF, raises
from node.store.event_log import EventLog
from orca.errors import OrcaError
from orca.model.events import CLUSTER_KINDS, NodeEvent

PAUSES_S: Final = (10.0, 25.0)
"""The second evaluation comes after the longest hold time."""
PAGE: Final = 500
_log = structlog.get_logger("orca.alerts")


async def evaluate_after_failures(
    events: EventLog, is_voter: Callable[[], bool], evaluate: Callable[[], Awaitable[object]]
) -> None:
    """Run until cancelled. Only voters react to the events that every node records."""
    seen = events.last_sequence
    while True:
        await events.wait_after(seen)
        await trio.sleep(PAUSES_S[0])
        newest = events.last_sequence
        is_due = False
        for after in range(seen, newest, PAGE):
            # An evaluation asks every node. If a large deploy alone caused one, all nodes would do so at once.
            failures = filter(_is_failure, events.read(after, PAGE))
            is_due |= any(is_voter() or (one.log_index is None and one.kind not in CLUSTER_KINDS) for one in failures)
            await trio.lowlevel.checkpoint()
        seen = newest
        for pause_s in (0.0, PAUSES_S[1]) if is_due else ():
            await trio.sleep(pause_s)
            try:
                await evaluate()
            except OrcaError as error:
                _log.info("cannot evaluate alerts", reason=error.message)


def _is_failure(event: NodeEvent) -> bool:
    return any(raises(spec, event) for spec in RULES_OF.get(event.kind, ()))
