"""Start and cancel a simulated node's transfer jobs as the cluster state changes."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from node.app_data.volumes.transfer.job_policy import Job, JobKind, wanted_jobs
from orca.errors import OrcaError
from simulations.nodes.volumes.cleanup import clean_up
from simulations.nodes.volumes.context import POLL_S, RETRY_S, Steps, Task, TransferContext
from simulations.nodes.volumes.file_standby_jobs import FileStandbyJobs
from simulations.nodes.volumes.move_jobs import MoveJobs
from simulations.nodes.volumes.sender import Sender


class TransferDriver:
    """The jobs of one daemon incarnation."""

    def __init__(self, context: TransferContext, sender: Sender) -> None:
        moves, standbys = MoveJobs(context, sender), FileStandbyJobs(context)
        self._context = context
        self._running: dict[Job, Task] = {}
        self._jobs: dict[JobKind, Callable[[str], Steps[None]]] = {
            JobKind.RECEIVE: moves.receive,
            JobKind.AWAIT_HEALTH: moves.await_health,
            JobKind.WATCH_TARGET: moves.watch_target,
            JobKind.DRAIN: moves.drain,
            JobKind.REFRESH: standbys.refresh,
            JobKind.PROMOTE: standbys.promote,
            JobKind.CLEAN_UP: partial(clean_up, context),
        }

    def start(self) -> None:
        """Start the wanted jobs, and from now on restart those that end."""
        self.on_state()
        self._context.daemon.lifetime.every(POLL_S, self._update)

    def on_state(self) -> None:
        """Call after the state has changed."""
        self._context.daemon.lifetime.after(0.0, self._update)

    def _update(self) -> None:
        context, running = self._context, self._running
        wanted = wanted_jobs(context.state, context.node)
        for job in [one for one, task in running.items() if task.is_over or one not in wanted]:
            running.pop(job).cancel()
        for job in wanted:
            if job not in running and not any(job.directory == one.directory != "" for one in running):
                running[job] = Task(context.daemon, self._run_job(job))

    def _run_job(self, job: Job) -> Steps[None]:
        context = self._context
        with suppress(OrcaError):
            yield from context.read_barrier()
            if job in wanted_jobs(context.state, context.node):
                context.daemon.world.note(f"{context.node} begins to {job.kind.value} {job.key}")
                yield from self._jobs[job.kind](job.key)
        yield RETRY_S
