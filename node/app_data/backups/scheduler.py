"""Scheduled backups, run by one of the nodes that are configured for them."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing
from datetime import UTC, datetime
from typing import Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.commands import BackupCommand, ClaimBackup, PlanBackups, SettleBackup
from consensus.state.handlers.results_and_validation import TEXT_MAX
from node.app_data.backups.api_operations import BackupManager
from node.app_data.backups.destinations import BackupDestination, StoredBackup
from node.app_data.backups.scheduled_volumes import MarkedVolume, marked_volumes
from node.app_data.backups.thread_streams import unwrap_single_exception
from node.cluster.pki.data_keys import DataKeys
from orca.clock_rng_ids import Clock
from orca.errors import NotAvailableError, OrcaError
from orca.model.backup import BackupSection
from orca.model.event import EventKind, Severity
from orca.model.units import WallMs, format_bytes

_log = structlog.get_logger("orca.backup")
POLL_S: Final = 20.0
RETRY_S: Final = 300.0
RENEW_S: Final = 60.0
STALL_S: Final = 600.0
"""A destination that accepts no data for this long is considered hung."""
BEFORE_S: Final = 3600.0
"""Timeout for the first byte of a volume backup: its `before` command may dump a database first."""


class BackupScheduler:
    """Runs cluster and volume backups when due. `open_volume` streams a volume; `record` records events."""

    def __init__(
        self,
        section: BackupSection,
        replica: ReplicaDriver,
        data_keys: DataKeys,
        backup_manager: BackupManager,
        open_volume: Callable[[MarkedVolume], AbstractAsyncContextManager[AsyncIterator[bytes]]],
        clock: Clock,
        record: Callable[[EventKind, str, Severity], None],
    ) -> None:
        self._every_ms = round(section.every_hours * 3_600_000)
        self._destination = BackupDestination(section)
        self._replica = replica
        self._data_keys = data_keys
        self._service = backup_manager
        self._open_volume = open_volume
        self._clock = clock
        self._record = record

    async def run(self) -> None:
        """Run until cancelled. On a node without a schedule, return once the cluster state reflects that."""
        while self._every_ms or self._planned_ms:
            failed = await self.run_due()
            if self._every_ms or self._planned_ms:
                await trio.sleep(RETRY_S if failed else POLL_S)

    async def run_due(self) -> bool:
        """Run the backups that are due. Return whether any failed."""
        node = self._data_keys.node
        if self._every_ms and not self._data_keys.can_open(self._data_keys.newest):
            return False  # a worker, or a member that has just joined
        if self._planned_ms != self._every_ms:
            await self._propose(PlanBackups(node=node, every_ms=self._every_ms, at_ms=self._clock.wall()))
        state = self._replica.state
        due_at_ms = state.known_backups.due_at_ms
        # Without a recovery key nothing can be done; the backup is reported as overdue.
        if not self._planned_ms or not state.settings.backup_recipient or due_at_ms is None:
            return False
        dues: list[tuple[MarkedVolume | None, int]] = [(None, due_at_ms)]
        dues += [(one, one.due_at_ms) for one in marked_volumes(state)]
        is_good = True
        for volume, at_ms in dues:
            began_ms = self._clock.wall()
            if began_ms >= at_ms and await self._claim(began_ms, volume):
                is_good = await self._run_backup(began_ms, volume) and is_good
        return not is_good

    @property
    def _planned_ms(self) -> int:
        """The backup interval that the cluster state records for this node."""
        return self._replica.state.known_backups.plans.get(self._data_keys.node, 0)

    async def _claim(self, began_ms: WallMs, volume: MarkedVolume | None) -> bool:
        key = "" if volume is None else volume.key
        return await self._propose(
            ClaimBackup(node=self._data_keys.node, began_ms=began_ms, volume=key, at_ms=self._clock.wall())
        )

    async def _run_backup(self, began_ms: WallMs, volume: MarkedVolume | None) -> bool:
        node = self._data_keys.node
        what = "" if volume is None else f" of volume {volume.project}/{volume.name}"
        try:
            taken = await self._store(began_ms, volume)
        except (OrcaError, OSError) as error:
            reason = error.message if isinstance(error, OrcaError) else str(error)
            self._record(EventKind.BACKUP_FAILED, f"backup{what} failed: {reason}", Severity.ERROR)
            await self._propose(SettleBackup(node=node, failure=reason[:TEXT_MAX], at_ms=self._clock.wall()))
            return False
        words = f"backup{what} created: {taken.place}, {format_bytes(taken.size_bytes)}"
        self._record(EventKind.BACKUP_MADE, words, Severity.INFO)
        await self._propose(
            SettleBackup(
                node=node,
                place=taken.place,
                size_bytes=taken.size_bytes,
                removed=taken.removed,
                at_ms=self._clock.wall(),
            )
        )
        return True

    async def _store(self, began_ms: WallMs, volume: MarkedVolume | None) -> StoredBackup:
        """Stream one backup to the destination."""
        time = f"{datetime.fromtimestamp(began_ms / 1000, UTC):%Y%m%dT%H%M%SZ}"
        prefix = f"orca-{self._data_keys.cluster}"
        if volume is not None:
            prefix += f"+{volume.project}+{volume.name}+{volume.node}"  # names cannot contain "+"
        with unwrap_single_exception():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._renew_claim, began_ms, volume)
                with trio.move_on_after(STALL_S if volume is None else BEFORE_S) as patience:
                    source = await self._service.create() if volume is None else self._open_volume(volume)
                    async with source as made, aclosing(_with_stall_timeout(made, patience)) as pieces:
                        taken = await self._destination.take(prefix, time, pieces)
                nursery.cancel_scope.cancel()
        if patience.cancelled_caught:
            raise NotAvailableError(f"aborted after {STALL_S / 60:g} minutes or more without progress")
        return taken

    async def _renew_claim(self, began_ms: WallMs, volume: MarkedVolume | None) -> None:
        """Renew the claim periodically so that no other node starts the same backup."""
        while True:
            await trio.sleep(RENEW_S)
            await self._claim(began_ms, volume)

    async def _propose(self, command: BackupCommand) -> bool:
        try:
            outcome = await self._replica.propose(command)
        except OrcaError as error:
            _log.info("backup postponed", reason=error.message)
            return False
        return not outcome.error


async def _with_stall_timeout(pieces: AsyncIterator[bytes], patience: trio.CancelScope) -> AsyncGenerator[bytes, None]:
    """Yield `pieces`, extending the deadline with each chunk."""
    async for piece in pieces:
        patience.deadline = trio.current_time() + STALL_S
        yield piece
