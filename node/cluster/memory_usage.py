"""Report how much of the host's memory is in use, so that the scheduler also sees workloads without limits."""

from typing import Final

import psutil
import trio

from node.cluster.fact_publisher import LocalNode

_INTERVAL_S: Final = 10.0
_STEP_PERCENT: Final = 10
"""Every report makes the leader review all services, so small changes are left out."""


async def report_memory_usage(node: LocalNode) -> None:
    """Publish the usage whenever it has changed by a step."""
    while True:
        percent = psutil.virtual_memory().percent
        if abs(percent - node.facts.memory_used_percent) >= _STEP_PERCENT:
            node.update(memory_used_percent=round(percent / _STEP_PERCENT) * _STEP_PERCENT)
        await trio.sleep(_INTERVAL_S)
