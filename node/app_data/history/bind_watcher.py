"""Watch the binds of a project from the checkpoint of an update until its end. See `host_writes`."""

import time
from collections.abc import AsyncGenerator, Generator
from contextlib import asynccontextmanager, contextmanager
from typing import Final

import trio

from consensus.state.queries.updates.status import is_shut
from consensus.state.queries.volumes.groups import outermost
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.history.host_writes import HostWrites
from node.app_data.pool.member_store import MemberStore
from node.app_data.pool.set_aside import entry_name
from node.app_data.pool.volume_mounts import VolumeMounts
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca.errors import ConflictError
from orca.model.events import EventKind, Severity

UPLOAD_WAIT_S: Final = 10.0
"""How long an undo waits for the host to finish a file."""
POLL_S: Final = 0.1
_CLOCK_SLACK_NS: Final = 10**9
"""The times of files come from a coarser clock."""


class BindWatcher:
    """Runs on the owner of `store`."""

    def __init__(self, context: TransferContext, store: MemberStore, mounts: VolumeMounts) -> None:
        self._context = context
        self._store = store
        self._mounts = mounts
        self._writes: dict[VolumeRef, HostWrites] = {}
        self._lock = trio.Lock()
        """Keeps descriptors from being closed while a thread uses them."""

    def is_needed(self, group: FailoverGroup) -> bool:
        """Return whether an update may yet put the data of `group` back."""
        return is_shut(self._context.state, group.project)

    async def hold(self, _group: FailoverGroup) -> None:
        """Stop watching once this is cancelled. The caller does that when it is no longer needed."""
        try:
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await self._end()

    async def begin(self, group: FailoverGroup) -> None:
        """Begin to watch, if that is needed. No container of the project may run. Raises OrcaError."""
        await self._end()
        binds = [volume for volume in outermost(group.volumes) if volume.path and self.is_needed(group)]
        async with self._lock:
            for volume in binds:
                place = await self._mounts.place_of(volume)
                live = self._store.live / entry_name(volume)
                self._writes[volume] = await on_disk(HostWrites, place.directory.path, live)
                await on_disk(self._writes[volume].watch)

    async def _end(self) -> None:
        async with self._lock:
            while self._writes:
                self._writes.popitem()[1].close()

    @asynccontextmanager
    async def keeping_host_writes(self) -> AsyncGenerator[None]:
        """Carry the host's files over while the block makes the store's replacement its live data."""
        async with self._lock:
            give_up_at = trio.current_time() + UPLOAD_WAIT_S
            for volume, writes in self._writes.items():
                with self._reporting_failure(volume):
                    while await on_disk(writes.is_writing) and trio.current_time() < give_up_at:  # noqa: ASYNC110
                        await trio.sleep(POLL_S)
                    await on_disk(writes.copy_to, self._store.replacement / entry_name(volume))

            swapped_at_ns = time.time_ns() - _CLOCK_SLACK_NS
            yield

            for volume, writes in self._writes.items():
                with self._reporting_failure(volume):
                    if await on_disk(writes.is_writing):
                        self._warn(volume, "the host had a file open for writing; it has to write that file again")
                    await on_disk(writes.catch_up, swapped_at_ns)
                    await self._store.sync()

    @contextmanager
    def _reporting_failure(self, volume: VolumeRef) -> Generator[None]:
        """Let an undo go on after an error, such as a full pool. The snapshot of the failed update has the files."""
        try:
            yield
        except ConflictError as error:
            self._warn(volume, f"files that the host has written there are set aside too: {error.message}")

    def _warn(self, volume: VolumeRef, problem: str) -> None:
        message = f"an update was undone in volume {volume.label}, and {problem}"
        self._context.record(EventKind.VOLUME_SET_ASIDE, message, Severity.WARNING, subject=volume.id)
