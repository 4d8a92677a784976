"""Do the repository's part of each project's restore, on the node that runs the repository."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, NamedTuple

import trio

from consensus.state.cluster import ClusterState
from consensus.state.commands.restores import ReportRestore
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import allocations_using
from consensus.state.records.restores import ProjectRestore
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.history.stopping_replicas import wait_for_stopping_replicas
from node.app_data.restores.repository_sources import RepositorySources
from node.core.state.observed_state import ObservedTable
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, NodeUnreachableError, NotAvailableError, OrcaError
from orca.model.failover.settings import WriteHold
from orca.model.ids import ProjectName, display_name
from orca.model.replicas.allocation import TERMINAL_PHASES
from orca.model.restores.views import RestorePhase, VolumeSource

POLL_S: Final = 0.2
RETRY_S: Final = 3.0
STOP_WAIT_S: Final = 170.0
CONFIRM_S: Final = 3600.0
PATIENCE_S: Final = 10.0
"""Work that fails for this long fails the restore."""
OUTAGE_S: Final = 600.0
"""Once data may have been replaced, a node or the repository has this long to return before that is reverted."""


class RepositoryWork(NamedTuple):
    """One volume to keep or write in `phase` of `restore`."""

    project: ProjectName
    restore: str
    phase: RestorePhase
    source: VolumeSource


def next_work(state: ClusterState) -> RepositoryWork | None:
    """Return the next volume of the oldest restore that is not stuck, or else of one that is."""
    in_order = sorted(state.restores.items(), key=lambda pair: (pair[1].is_stuck, pair[1].began_at_ms))
    for project, restore in in_order:
        sources = _ready_sources(state, project, restore)
        if sources:
            return RepositoryWork(project, restore.id, restore.phase, sources[0])
    return None


def _ready_sources(state: ClusterState, project: ProjectName, restore: ProjectRestore) -> list[VolumeSource]:
    """Return the pending sources of `restore` that the repository can work on now."""
    group = state.failover.get(project)
    # While volumes move into the pool or out of it, a write could go to the place that is then set aside.
    if group is not None and group.change is not None:
        return []
    pooled = frozenset() if group is None else group.volume_ids

    if restore.phase is RestorePhase.KEEPING:
        # The pool keeps its own volumes, and those that a snapshot has yet to bring back to it.
        sources = [source for source in restore.pending if source.volume not in pooled and not source.snapshot]
    elif restore.waits_for_pool():
        sources = []
    else:
        sources = list(restore.pending)

    # The volumes of a new preview that asks for a pool are about to enter it, and get their data there.
    if restore.is_copy and sources and any(record.spec.failover for record in services_of(state, project)):
        return [source for source in sources if source.volume in pooled]
    return sources


@dataclass(frozen=True, kw_only=True)
class RepositoryDriver:
    """Keeps and writes one volume at a time, and reports each to the replicated state.

    `is_executor` tells whether this node runs the repository. `confirm` waits until a pool's standby has all writes.
    """

    runner: RepositoryRunner
    sources: RepositorySources
    observed: ObservedTable
    is_executor: Callable[[], bool]
    confirm: Callable[[WriteHold], Awaitable[None]]
    changed: Wakeup

    async def run(self) -> None:
        """Run until cancelled. Work is cancelled as soon as the state calls for other work."""
        while True:
            work = self._own_work()
            async with trio.open_nursery() as nursery:
                if work is not None:
                    nursery.start_soon(self._perform, work)
                while self._own_work() == work:
                    is_idle = next_work(self.runner.proposer.state) is None
                    await self.changed.wait(self.changed.count, float("inf") if is_idle else RETRY_S)
                nursery.cancel_scope.cancel()

    def _own_work(self) -> RepositoryWork | None:
        work = next_work(self.runner.proposer.state)
        return work if work is not None and self.is_executor() else None

    async def _perform(self, work: RepositoryWork) -> None:
        """Attempt `work` until cancelled, and report a failure that lasts."""
        first_failed_at: float | None = None
        while True:
            try:
                report = await self._attempt(work)
                await self.runner.proposer.commit(report)
            except OrcaError as error:
                first_failed_at = first_failed_at or trio.current_time()
                is_outage = isinstance(error, NodeUnreachableError | NotAvailableError)
                patience_s = OUTAGE_S if is_outage and work.phase is RestorePhase.REPLACING else PATIENCE_S
                if trio.current_time() - first_failed_at >= patience_s:
                    with suppress(OrcaError):
                        failure = f"volume {work.source.volume}: {error.message}"
                        await self.runner.proposer.commit(self._report(work, failure=failure))
            await trio.sleep(RETRY_S)

    async def _attempt(self, work: RepositoryWork) -> ReportRestore:
        """Keep or write the volume, and return the report of that."""
        await self._wait_until_stopped(work.source.volume)
        if work.phase is not RestorePhase.KEEPING:
            await wait_for_stopping_replicas(lambda: self.runner.proposer.state, self.observed, work.project)

        async with self.runner.session() as session:
            # The session has brought the state up to date. Outdated work could overwrite a volume that is in use again.
            if self._own_work() != work:
                await trio.sleep_forever()
            if work.phase is RestorePhase.KEEPING:
                kept = await self.sources.keep(session, work.source)
                return self._report(work, kept=kept)
            group = session.state.failover.get(work.project)
            await self.sources.write(session, work.source, (work.restore, work.phase))

        if group is None or work.source.volume not in group.volume_ids:
            return self._report(work)
        # Without a confirmation in the epoch of the write, a takeover could bring back the data that was replaced.
        await self.confirm(WriteHold(project=work.project, group=group.id, epoch=group.epoch, timeout_s=CONFIRM_S))
        return self._report(work, epoch=group.epoch)

    async def _wait_until_stopped(self, volume: str) -> None:
        """Wait until no replica uses `volume`. Raises ConflictError if one does not stop."""
        service = ""
        with trio.move_on_after(STOP_WAIT_S):
            while service := self._running_user(volume):  # noqa: ASYNC110
                await trio.sleep(POLL_S)
            return
        raise ConflictError(f"a replica of {service} did not stop")

    def _running_user(self, volume: str) -> str:
        """Return the name of a service whose replica may still use `volume`; empty if there is none."""
        state = self.runner.proposer.state
        statuses = self.observed.statuses
        for node in self.observed.nodes:
            for allocation in allocations_using(state, node, (volume,)):
                status = statuses.get(allocation.id)
                if status is None or status.phase not in TERMINAL_PHASES:
                    return display_name(allocation.service)
        return ""

    def _report(
        self, work: RepositoryWork, *, kept: VolumeSource | None = None, epoch: int | None = None, failure: str = ""
    ) -> ReportRestore:
        return ReportRestore(
            at_ms=self.runner.proposer.clock.wall(),
            project=work.project,
            restore=work.restore,
            phase=work.phase,
            finished=(work.source.key,),
            kept=() if kept is None else (kept,),
            epoch=epoch,
            failure=failure,
        )
