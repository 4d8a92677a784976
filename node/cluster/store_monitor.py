"""Keep the `store-full` alert true while nothing is written to the store."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import trio

from node.cluster.fact_publisher import LocalNode
from node.core.monitoring.event_identity import STORE_REJECTS_WRITES
from orca.model.events import EventKind, NodeEvent

CHECK_S: Final = 10.0
REPEAT_S: Final = 240.0
"""Shorter than the time after which the alert resolves for lack of events."""


async def monitor_store(
    node: LocalNode, retained: Iterable[NodeEvent], has_recovered: Callable[[], Awaitable[bool]]
) -> None:
    """Run until cancelled. `retained` may have a failure that the node reported before it restarted."""
    reports = [event.kind for event in retained if event.figure == STORE_REJECTS_WRITES]
    if reports and reports[-1] is EventKind.STORE_FULL:
        node.report_store()
    while True:
        repeat_at = trio.current_time() + REPEAT_S
        await trio.sleep(CHECK_S)
        while node.facts.store_problem:
            if await has_recovered():
                node.store_succeeded()
            elif trio.current_time() >= repeat_at:
                node.report_store()
                repeat_at += REPEAT_S
            await trio.sleep(CHECK_S)
