"""The destination in a node's `[backup]` settings: one encrypted file for the state, and one for each volume."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, suppress
from datetime import UTC, datetime
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.commands import ClaimBackup, PlanBackups, SettleBackup
from consensus.state.handlers.results_and_validation import TEXT_MAX
from node.app_data.backups.coverage import BackupItem
from node.app_data.backups.destination_checks import section_findings
from node.app_data.backups.file_storage import FileStorage, StoredBackup
from node.app_data.backups.job_catalog import file_jobs
from node.app_data.backups.schedule import RETRY_MS, Job, retry_delay_ms
from node.app_data.backups.scheduler import POLL_S, QUICK_POLL_S
from node.app_data.backups.thread_streams import unwrap_single_exception
from node.cluster.pki.data_keys import DataKeys
from node.core.state.proposer import Proposer
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.backups.views import BackupSection
from orca.model.events import EventKind, Severity
from orca.model.monitoring.doctor import Finding
from orca.model.units import format_bytes

RENEW_S: Final = 60.0
STALL_S: Final = 600.0
"""A destination that accepts no data for this long is considered hung."""
BEFORE_S: Final = 3600.0
"""Timeout for the first byte of a volume backup: its `before` command may dump a database first."""


class FileDestination:
    """A `Destination`. `open_file` streams the backup of a volume, or of the cluster for None."""

    def __init__(
        self,
        section: BackupSection,
        proposer: Proposer,
        data_keys: DataKeys,
        open_file: Callable[[BackupItem | None], AbstractAsyncContextManager[AsyncIterator[bytes]]],
        record_event: Callable[[EventKind, str, Severity], None],
    ) -> None:
        self._section, self._storage = section, FileStorage(section)
        self._proposer, self._clock = proposer, proposer.clock
        self._data_keys, self._node = data_keys, data_keys.node
        self._open_file = open_file
        self._record_event = record_event
        # Only this node waits after a failure. Another one has its own directory or command, and tries at once.
        self._retry_at_ms: dict[str, int] = {}

    @property
    def _every_ms(self) -> int:
        """A drill may have the original's settings, and would push its files out."""
        return 0 if self._proposer.state.settings.is_drill else round(self._section.every_hours * 3_600_000)

    @property
    def _is_able(self) -> bool:
        """False on a worker, and on a member that has just joined."""
        return self._data_keys.can_open(self._data_keys.newest)

    @property
    def _needs_plan(self) -> bool:
        """Whether the cluster state should record another interval for this node than it does."""
        planned_ms = self._proposer.state.known_backups.plans.get(self._node, 0)
        return planned_ms != self._every_ms and (self._is_able or not self._every_ms)

    def poll_s(self) -> float | None:
        """Return None once the state knows that this node has no schedule."""
        if self._needs_plan:
            return QUICK_POLL_S
        return POLL_S if self._every_ms else None

    def jobs(self) -> list[Job]:
        """Return no jobs without a recovery key. They are then reported as overdue."""
        state, now_ms = self._proposer.state, self._clock.wall()
        if self._needs_plan or not (self._every_ms and self._is_able and state.settings.backup_recipient):
            return []
        self._retry_at_ms = {key: at_ms for key, at_ms in self._retry_at_ms.items() if 0 < at_ms - now_ms <= RETRY_MS}
        return [job for job in file_jobs(state) if _key(job) not in self._retry_at_ms]

    async def maintain(self) -> bool:
        """Record this node's interval."""
        if not self._needs_plan:
            return False
        await self._proposer.commit(PlanBackups(node=self._node, every_ms=self._every_ms, at_ms=self._clock.wall()))
        return True

    async def check(self) -> list[Finding]:
        """Check the directory or command."""
        state = self._proposer.state
        if state.settings.is_drill:
            return []
        repository, node = state.known_backups.repository, state.nodes.get(self._node)
        has_remote_copy = repository is not None and repository.settings.is_off_hosts
        return await section_findings(self._section, node.name if node else self._node, has_remote_copy=has_remote_copy)

    async def back_up(self, job: Job) -> None:
        """Write one file."""
        began_ms = self._clock.wall()
        claim = ClaimBackup(node=self._node, began_ms=began_ms, volume=_key(job), at_ms=began_ms)
        try:
            await self._proposer.commit(claim)
        except ConflictError:
            return
        try:
            await self._store_and_record(job.item, claim)
        except OrcaError:
            self._retry_at_ms[claim.volume] = self._clock.wall() + retry_delay_ms(job)
            raise

    async def _store_and_record(self, item: BackupItem | None, claim: ClaimBackup) -> None:
        subject = "backup" if item is None else f"backup of volume {item.volume}"
        try:
            stored = await self._store(item, claim)
        except (OrcaError, OSError) as error:
            reason = error.message if isinstance(error, OrcaError) else str(error)
            self._record_event(EventKind.BACKUP_FAILED, f"{subject} failed: {reason}", Severity.ERROR)
            failed = SettleBackup(node=self._node, failure=reason[:TEXT_MAX], at_ms=self._clock.wall())
            await self._proposer.commit(failed)
            raise NotAvailableError(f"{subject} failed: {reason}") from error
        message = f"{subject} created: {stored.place}, {format_bytes(stored.size_bytes)}"
        self._record_event(EventKind.BACKUP_MADE, message, Severity.INFO)
        place, size, removed = stored
        await self._proposer.commit(
            SettleBackup(node=self._node, place=place, size_bytes=size, removed=removed, at_ms=self._clock.wall())
        )

    async def _store(self, item: BackupItem | None, claim: ClaimBackup) -> StoredBackup:
        time = f"{datetime.fromtimestamp(claim.began_ms / 1000, UTC):%Y%m%dT%H%M%SZ}"
        prefix = f"orca-{self._data_keys.cluster}"
        if item is not None:
            prefix += f"+{item.volume.replace('/', '+', 1)}+{item.node}"  # names cannot contain "+"
        with unwrap_single_exception():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._renew, claim)
                with trio.move_on_after(STALL_S if item is None else BEFORE_S) as stall:
                    async with self._open_file(item) as file, aclosing(_with_stall_timeout(file, stall)) as chunks:
                        stored = await self._storage.store(prefix, time, chunks)
                nursery.cancel_scope.cancel()
        if stall.cancelled_caught:
            raise NotAvailableError(f"aborted after {STALL_S / 60:g} minutes or more without progress")
        return stored

    async def _renew(self, claim: ClaimBackup) -> None:
        """Renew the claim periodically so that no other node starts the same backup."""
        while True:
            await trio.sleep(RENEW_S)
            with suppress(OrcaError):
                await self._proposer.commit(replace(claim, at_ms=self._clock.wall()))


def _key(job: Job) -> str:
    return "" if job.item is None else job.item.key


async def _with_stall_timeout(chunks: AsyncIterator[bytes], stall: trio.CancelScope) -> AsyncGenerator[bytes]:
    """Yield `chunks`, extending the deadline with each."""
    async for chunk in chunks:
        stall.deadline = trio.current_time() + STALL_S
        yield chunk
