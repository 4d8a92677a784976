"""Write the results of finished jobs to disk in order, retrying while the store is full."""

import structlog
import trio

from node.cluster.fact_publisher import LocalNode
from node.store.finished_jobs import FinishedJobs
from orca.errors import OrcaError
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import AllocationStatus

_log = structlog.get_logger("orca.node")

QUEUE_MAX = 4096
RETRY_S = 2.0


class JobJournal:
    """A lost result would let a job run twice, so the node accepts no work while a write fails."""

    def __init__(self, jobs: FinishedJobs, node: LocalNode) -> None:
        self._jobs = jobs
        self._node = node
        self._send, self._receive = trio.open_memory_channel[AllocationStatus | AllocationId](QUEUE_MAX)

    def add(self, record: AllocationStatus | AllocationId) -> None:
        """Queue a final status to be stored, or an ID to be deleted."""
        try:
            self._send.send_nowait(record)
        except trio.WouldBlock:
            _log.error("too many finished jobs are waiting for the disk; this one may run again after a restart")

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Write until cancelled."""
        task_status.started()
        async for record in self._receive:
            while not await self._write(record):  # noqa: ASYNC110 - a full disk sends no event
                await trio.sleep(RETRY_S)

    async def _write(self, record: AllocationStatus | AllocationId) -> bool:
        try:
            await (self._jobs.keep(record) if isinstance(record, AllocationStatus) else self._jobs.forget(record))
        except OrcaError as error:
            self._node.store_failed(error.message)
            return False
        self._node.store_succeeded()
        return True
