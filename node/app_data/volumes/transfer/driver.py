"""Start and cancel this node's transfer jobs as the cluster state changes."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import structlog
import trio

from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.job_policy import Job, JobKind, wanted_jobs
from node.core.tasks.wakeup import Wakeup
from orca.errors import OrcaError

_log = structlog.get_logger("orca.storage")
RETRY_S: Final = 1.0


class TransferDriver:
    """`jobs` holds the function of each kind of job, which receives the job's key."""

    def __init__(self, context: TransferContext, jobs: Mapping[JobKind, Callable[[str], Awaitable[None]]]) -> None:
        self._context = context
        self._jobs = jobs
        self._changed = Wakeup()

    def on_state(self) -> None:
        """Call after the state has changed."""
        self._changed.notify()

    async def run(self) -> None:
        """Run until cancelled."""
        running: dict[Job, trio.CancelScope] = {}
        async with trio.open_nursery() as nursery:
            while True:
                heard, wanted = self._changed.count, wanted_jobs(self._context.state, self._context.node)
                for job in running.keys() - set(wanted):
                    running[job].cancel()
                for job in wanted:
                    # A cancelled job stays in `running` until its file operations have ended.
                    if job not in running and not any(job.directory == one.directory != "" for one in running):
                        running[job] = trio.CancelScope()
                        nursery.start_soon(self._run_job, job, running)
                await self._changed.wait(heard)

    async def _run_job(self, job: Job, running: dict[Job, trio.CancelScope]) -> None:
        with running[job]:
            try:
                await self._context.replica.read_barrier()  # a replayed order to delete may be long done
                if job in wanted_jobs(self._context.state, self._context.node):
                    await self._jobs[job.kind](job.key)
            except OrcaError as error:
                _log.debug("volume job failed; will retry", job=job.kind.value, reason=error.message)
            await trio.sleep(RETRY_S)
        del running[job]
        self._changed.notify()
