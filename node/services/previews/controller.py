"""On the leader, delete the previews that have expired, and fail those that cannot get their pool."""

from collections.abc import Callable
from typing import Final

import structlog
import trio

from consensus.scheduler.context import SchedulingContext
from consensus.state.commands.previews import ExpirePreview
from consensus.state.commands.restores import ReportRestore
from consensus.state.handlers.previews import has_replicas
from consensus.state.queries.backups import running_restore
from node.core.clock.node_clock import earliest_time
from node.core.state.proposer import Proposer
from node.core.tasks.wakeup import Wakeup
from node.services.previews.status import pool_obstacle
from orca.errors import OrcaError
from orca.model.ids import ProjectName
from orca.timing.clock_rng_ids import IdSource

CHECK_S: Final = 1.0
RETRY_S: Final = 30.0
PATIENCE_S: Final = 90.0
"""Empty volumes enter a pool within seconds. This also lets its node restart."""
_log = structlog.get_logger("orca.copies")


class PreviewController:
    """Checks every preview once a second. The state checks each step again, so a former leader does no harm."""

    def __init__(
        self,
        proposer: Proposer,
        ids: IdSource,
        situation: Callable[[], SchedulingContext],
        is_leader: Callable[[], bool],
    ) -> None:
        self._proposer = proposer
        self._ids = ids
        self._situation = situation
        self._is_leader = is_leader
        self._blocked_since: dict[str, float] = {}  # by the ID of the restore
        self._retry_at: dict[ProjectName, float] = {}

    async def run(self, decided: Wakeup) -> None:
        """Run until cancelled. `decided` signals changes of the state."""
        while True:
            heard = decided.count
            await self._check_previews()
            await trio.sleep(CHECK_S)
            if not self._proposer.state.project_copies:
                await decided.wait(heard)

    async def _check_previews(self) -> None:
        state = self._proposer.state
        now = trio.current_time()
        running = {restore.id for restore in state.restores.values() if not restore.phase.has_ended}
        self._blocked_since = {restore: at for restore, at in self._blocked_since.items() if restore in running}
        self._retry_at = {project: at for project, at in self._retry_at.items() if now < at}
        if not self._is_leader():
            return

        for project in sorted(state.project_copies.keys() - self._retry_at.keys()):
            try:
                await self._expire(project)
                await self._fail_if_blocked(project)
            except OrcaError as error:
                _log.info("cannot end a preview yet", project=project, reason=error.message)
                self._retry_at[project] = now + RETRY_S

    async def _expire(self, project: ProjectName) -> None:
        """Take the next step for a preview that is due: remove its services, or after their replicas its volumes."""
        state = self._proposer.state
        now_ms = self._proposer.clock.wall()
        preview = state.project_copies.get(project)
        if preview is None or preview.expires_at_ms is None or now_ms < preview.expires_at_ms:
            return
        copied_ms = max(preview.data.values(), default=0)
        if copied_ms <= earliest_time(self._proposer.clock) < preview.expires_at_ms:
            return  # only a jump of the clock has made it due
        if preview.is_expired and has_replicas(state, project):
            return

        removal = "".join(filter(str.isalnum, self._ids.fresh()))
        await self._proposer.commit(ExpirePreview(at_ms=now_ms, project=project, removal=removal))
        if preview.is_expired and project in self._proposer.state.project_copies:  # a volume cannot be removed yet
            self._retry_at[project] = trio.current_time() + RETRY_S

    async def _fail_if_blocked(self, project: ProjectName) -> None:
        """Fail the first restore of a preview whose pool has been unable to take its data for too long."""
        state = self._proposer.state
        restore = running_restore(state, project)
        if project not in state.project_copies or restore is None or not restore.is_copy:
            return
        now = trio.current_time()
        reason = pool_obstacle(self._situation(), project)
        if not reason:
            self._blocked_since.pop(restore.id, None)
            return

        blocked_since = self._blocked_since.setdefault(restore.id, now)
        if now - blocked_since >= PATIENCE_S:
            report = ReportRestore(
                at_ms=self._proposer.clock.wall(),
                project=project,
                restore=restore.id,
                phase=restore.phase,
                finished=tuple(source.key for source in restore.pending),
                failure=reason,
            )
            await self._proposer.commit(report)
