"""Send the lines that the log archive stores to a collector."""

from typing import TYPE_CHECKING, Final

import structlog
import trio

from node.core.monitoring.log_export_queue import LogExportQueue
from orca.timing.backoff import Backoff

if TYPE_CHECKING:
    from node.monitoring.otlp.sdk_adapter import Collector

SEND_S: Final = 1.0
SEND_BYTES: Final = 2**20
"""The most that is sent every `SEND_S`, which bounds the time spent on encoding."""
ATTEMPTS_MAX: Final = 6
"""Lines that a collector never accepts, for example for their age, must not hold up the rest."""
_RETRY: Final = Backoff(first_s=2 * SEND_S, max_s=30.0)
_log = structlog.get_logger("orca.telemetry")


async def export_logs(queue: LogExportQueue, collector: Collector) -> None:
    """Export until cancelled."""
    while True:
        await trio.sleep(SEND_S)
        if not (batches := queue.take(SEND_BYTES)):
            continue
        for attempt in range(ATTEMPTS_MAX):
            if attempt:
                await trio.sleep(_RETRY.delay_s(attempt - 1))
            if await trio.to_thread.run_sync(collector.send_logs, batches, abandon_on_cancel=True):
                queue.count("sent", batches)
                break
        else:
            queue.count("dropped", batches)
            _log.warning("failed to export logs", lines_dropped=queue.counts["dropped",])
