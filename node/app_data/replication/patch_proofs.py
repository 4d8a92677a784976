"""Check patches on a standby, by applying them and comparing the result with the snapshot that they should equal."""

import math
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
import trio

from node.app_data.pool import btrfs
from node.app_data.pool.member_store import MemberStore
from node.app_data.replication.messages import Increment
from node.app_data.replication.patches import comparison
from node.app_data.replication.replay_stream import stream_of
from node.app_data.replication.send_stream.writer import SnapshotWriter
from node.app_data.volumes.transfer.local_volumes import on_disk
from orca.errors import ConflictError, OrcaError
from orca.model.failover.reports import SnapshotId
from orca.version import VERSION

_log = structlog.get_logger("orca.storage")
REPORT_S: Final = 3600.0
"""How long a difference is reported. Patches stay off after that."""
REPORTED_CHARS_MAX: Final = 200
RETRY_S: Final = 3.0
"""Long enough for the pool to be measured again."""
_PATCHED: Final = "patched"
"""The name of the result among the snapshots. No record lists it, so it is collected as garbage afterwards."""


class PatchProofs:
    """Runs one check at a time, while no response waits for it. `changed` is called when one has ended."""

    def __init__(self, store: MemberStore, writer: SnapshotWriter, changed: Callable[[], None]) -> None:
        self._store = store
        self._writer = writer
        self._changed = changed
        self._send, self._requests = trio.open_memory_channel[tuple[tuple[Increment, ...], SnapshotId]](0)
        self._difference = ""
        self._found_at = -math.inf

    def request(self, patches: tuple[Increment, ...], snapshot: SnapshotId) -> None:
        """Check `patches` against a stored snapshot, unless there are none or another check is running."""
        if patches:
            with suppress(trio.WouldBlock):
                self._send.send_nowait((patches, snapshot))

    def recent_difference(self, now: float) -> str:
        """Return how patches have recently differed from their snapshot; empty if none have."""
        return self._difference if now - self._found_at < REPORT_S else ""

    async def run(self) -> None:
        """Run until cancelled."""
        async for patches, snapshot in self._requests:
            try:
                await self._check(patches, snapshot)
            except OrcaError as error:
                _log.warning("cannot check patches", project=self._store.record.group.project, reason=error.message)
            self._changed()

    async def _check(self, patches: tuple[Increment, ...], snapshot: SnapshotId) -> None:
        store = self._store
        project = store.record.group.project
        base = patches[0].parent
        if store.pool.space.is_low or not {base, snapshot}.issubset(store.record.intact_snapshots):
            return

        paths = (store.path_of(base), store.snapshots / _PATCHED, store.path_of(snapshot))
        with store.keeping(*paths):
            difference = await self._find_difference(patches, *paths)
        if not difference:
            _log.debug("patches equal their snapshot", project=project, count=len(patches))
            return

        _log.error("patches differ from their snapshot", project=project, difference=difference)
        self._difference = difference[:REPORTED_CHARS_MAX]
        self._found_at = trio.current_time()
        await store.update(lambda record: record.with_wrong_patch(VERSION))

    async def _find_difference(self, patches: tuple[Increment, ...], base: Path, patched: Path, snapshot: Path) -> str:
        try:
            await self._apply(patches, patched)
        except ConflictError:
            # Only a failure that is not the disk's, and that comes back, is the fault of the patches.
            await trio.sleep(RETRY_S)
            await self._store.rewrite()
            if self._store.pool.space.is_low:
                raise
            try:
                await self._apply(patches, patched)
            except ConflictError as error:
                return f"they cannot be applied: {error.message}"

        output = await btrfs.run(sys.executable, "-P", "-m", comparison.__name__, base, patched, snapshot)
        return output.strip()

    async def _apply(self, patches: tuple[Increment, ...], patched: Path) -> None:
        if await on_disk(patched.exists):
            await btrfs.run("btrfs", "subvolume", "delete", patched)
        next_chunk = await stream_of(self._store, patches, _PATCHED)
        await self._writer.write(next_chunk)
