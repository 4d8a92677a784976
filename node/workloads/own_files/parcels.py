"""Store the parcels of this node. Methods raise OSError.

Each has a directory, named after its replica, with `parcel.json` and `files`. It exists once `files` does.
"""

from collections.abc import AsyncIterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final
from weakref import WeakValueDictionary

import msgspec
import trio

from node.workloads.own_files import layers
from node.workloads.own_files.policy import Parcel
from orca.errors import UNREADABLE
from orca.host.atomic_files import replace_file
from orca.model.ids import AllocationId
from orca.model.replicas.own_files import SET_ASIDE_DIRECTORY

_DESCRIPTION: Final = "parcel.json"
_FILES: Final = "files"
_PRIVATE: Final = 0o700
"""A layer may have secrets, and programs that run as their owner."""


class Parcels:
    """The parcels below `data_path`. Hold `lock` to use the files of one, or to change it."""

    def __init__(self, data_path: Path) -> None:
        self._directory = data_path / "own-files"
        self._set_aside = data_path / SET_ASIDE_DIRECTORY
        self._locks: WeakValueDictionary[AllocationId, trio.Lock] = WeakValueDictionary()
        self._parcels = {parcel.replica.id: parcel for parcel in self._load()}

    def _load(self) -> Iterator[Parcel]:
        for files in self._directory.glob(f"*/{_FILES}"):
            with suppress(OSError, *UNREADABLE):  # its files stay where they are
                yield msgspec.json.decode(files.with_name(_DESCRIPTION).read_bytes(), type=Parcel)

    def all(self) -> list[Parcel]:
        """Return all parcels."""
        return list(self._parcels.values())

    def get(self, replica: AllocationId) -> Parcel | None:
        """Return the parcel of a replica, if this node has one."""
        return self._parcels.get(replica)

    def lock(self, replica: AllocationId) -> trio.Lock:
        """Return the lock of a replica's parcel."""
        return self._locks.setdefault(replica, trio.Lock())

    def files_of(self, replica: AllocationId) -> Path:
        """Return the layer in a replica's parcel."""
        return self._directory / replica / _FILES

    async def pack(self, parcel: Parcel, layer: Path) -> None:
        """Make a parcel of the layer of a stopped container."""
        await self._begin(parcel)
        await layers.take_layer(layer, self.files_of(parcel.replica.id))
        self._parcels[parcel.replica.id] = parcel

    async def receive(self, parcel: Parcel, chunks: AsyncIterable[bytes]) -> None:
        """Make a parcel of a layer's archive."""
        await self._begin(parcel)
        files = self.files_of(parcel.replica.id)
        incoming = files.with_name("incoming")
        try:
            await trio.Path(incoming).mkdir()
            await layers.unpack(chunks, incoming)
        except BaseException:
            with trio.CancelScope(shield=True):
                await self.delete(parcel.replica.id)
            raise
        await trio.Path(incoming).rename(files)
        self._parcels[parcel.replica.id] = parcel

    async def _begin(self, parcel: Parcel) -> None:
        directory = trio.Path(self._directory / parcel.replica.id)
        if await directory.exists():
            await self.delete(parcel.replica.id)
        await directory.parent.mkdir(_PRIVATE, exist_ok=True)
        await directory.mkdir()
        await self._describe(parcel)

    async def _describe(self, parcel: Parcel) -> None:
        path = self._directory / parcel.replica.id / _DESCRIPTION
        await trio.to_thread.run_sync(
            lambda: replace_file(path, msgspec.json.encode(parcel), is_synced=parcel.has_data)
        )

    async def mark_taken(self, parcel: Parcel) -> None:
        """Record that another node has the parcel's data."""
        taken = msgspec.structs.replace(parcel, is_taken=True)
        await self._describe(taken)
        self._parcels[parcel.replica.id] = taken

    async def delete(self, replica: AllocationId) -> None:
        """Delete a replica's parcel."""
        self._parcels.pop(replica, None)
        # Without its description, a half-deleted parcel is never offered.
        await trio.Path(self._directory / replica / _DESCRIPTION).unlink(missing_ok=True)
        await layers.remove_trees(self._directory / replica)

    async def set_aside(self, parcel: Parcel) -> Path:
        """Keep the parcel's files for the user, and return their directory."""
        replica = parcel.replica
        target = self._set_aside / f"{replica.service.replace('/', '-')}-{replica.slot + 1}-{parcel.left_at_ms}"
        await trio.Path(self._set_aside).mkdir(_PRIVATE, exist_ok=True)
        await trio.Path(self.files_of(replica.id)).rename(target)
        await self.delete(replica.id)
        return target
