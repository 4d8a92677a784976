"""Store the layers of removed containers until their successors take them. Methods raise OSError.

Each has a directory, named after its replica, with a description and `files`. It exists once `files` does.
"""

from collections.abc import AsyncIterable, Awaitable, Callable, Iterator
from contextlib import suppress
from datetime import date
from functools import partial
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec
import trio

from node.workloads.own_files import layers
from node.workloads.own_files.policy import SavedLayer
from orca.errors import UNREADABLE
from orca.host.atomic_files import replace_file
from orca.model.ids import AllocationId
from orca.model.replicas.own_files import SET_ASIDE_DIRECTORY

_DESCRIPTION: Final = "parcel.json"
_FILES: Final = "files"
_UNTIL: Final = "-until-"
_PRIVATE: Final = 0o700
"""A layer may have secrets, and programs that run as their owner."""


class SavedLayers:
    """The saved layers below `data_path`. Hold `lock` to use the files of one, or to change it."""

    def __init__(self, data_path: Path) -> None:
        self._directory = data_path / "own-files"
        self._set_aside = data_path / SET_ASIDE_DIRECTORY
        self._locks: WeakValueDictionary[AllocationId, trio.Lock] = WeakValueDictionary()
        self.by_replica = {saved.replica.id: saved for saved in self._load()}

    def _load(self) -> Iterator[SavedLayer]:
        for files in self._directory.glob(f"*/{_FILES}"):
            with suppress(OSError, *UNREADABLE):  # its files stay where they are
                yield msgspec.json.decode(files.with_name(_DESCRIPTION).read_bytes(), type=SavedLayer)

    def lock(self, replica: AllocationId) -> trio.Lock:
        """Return the lock of a replica's layer."""
        return self._locks.setdefault(replica, trio.Lock())

    def files_of(self, replica: AllocationId) -> Path:
        """Return the directory with a replica's files."""
        return self._directory / replica / _FILES

    async def save(self, saved: SavedLayer, layer: Path) -> None:
        """Take the layer of a stopped container."""
        await self._begin(saved)
        await layers.take_layer(layer, self.files_of(saved.replica.id))
        self.by_replica[saved.replica.id] = saved

    async def receive(self, saved: SavedLayer, chunks: AsyncIterable[bytes]) -> None:
        """Store the archive of a layer."""
        await self.fill(saved, partial(layers.unpack, chunks))

    async def fill(self, saved: SavedLayer, write: Callable[[Path], Awaitable[None]]) -> None:
        """Store what `write` puts into an empty directory, or nothing if that fails."""
        await self._begin(saved)
        files = self.files_of(saved.replica.id)
        incoming = files.with_name("incoming")
        try:
            await trio.Path(incoming).mkdir()
            await write(incoming)
            if saved.has_files:  # the sender may delete its own soon
                await layers.flush(incoming)
        except BaseException:
            with trio.CancelScope(shield=True):
                await self.delete(saved.replica.id)
            raise
        await trio.Path(incoming).rename(files)
        self.by_replica[saved.replica.id] = saved

    async def _begin(self, saved: SavedLayer) -> None:
        directory = trio.Path(self._directory / saved.replica.id)
        if await directory.exists():
            await self.delete(saved.replica.id)
        await directory.parent.mkdir(_PRIVATE, exist_ok=True)
        await directory.mkdir()
        await self._describe(saved)

    async def _describe(self, saved: SavedLayer) -> None:
        path = self._directory / saved.replica.id / _DESCRIPTION
        await trio.to_thread.run_sync(lambda: replace_file(path, msgspec.json.encode(saved), is_synced=saved.has_files))

    async def mark_taken(self, saved: SavedLayer) -> None:
        """Record that another node has the layer."""
        taken = msgspec.structs.replace(saved, is_taken=True)
        await self._describe(taken)
        self.by_replica[saved.replica.id] = taken

    async def delete(self, replica: AllocationId) -> None:
        """Delete a replica's layer."""
        self.by_replica.pop(replica, None)
        # Without its description, a half-deleted layer is never offered.
        await trio.Path(self._directory / replica / _DESCRIPTION).unlink(missing_ok=True)
        await layers.remove_trees(self._directory / replica)

    async def set_aside(self, saved: SavedLayer, last_day: date | None) -> Path:
        """Keep a layer for the user, for good unless it has a `last_day`. Return its directory."""
        replica = saved.replica
        name = f"{replica.service.replace('/', '-')}-{replica.slot + 1}-{saved.left_at_ms}"
        target = self._set_aside / (name if last_day is None else f"{name}{_UNTIL}{last_day}")
        await trio.Path(self._set_aside).mkdir(_PRIVATE, exist_ok=True)
        await trio.Path(self.files_of(replica.id)).rename(target)
        await self.delete(replica.id)
        return target

    async def delete_expired(self, today: date) -> None:
        """Delete the layers that were set aside until a day before `today`."""
        for path in await trio.Path(self._set_aside).glob(f"*{_UNTIL}[0-9][0-9][0-9][0-9]-[0-9][0-9]-[0-9][0-9]"):
            if path.name.rpartition(_UNTIL)[2] < today.isoformat():
                await layers.remove_trees(path)
