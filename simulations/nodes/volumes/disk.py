"""A host's volumes and their copies, with the operations of `node.runtime.volume_directory`."""

from collections import Counter
from collections.abc import Callable

import msgspec

from node.runtime.volume_identity import Fingerprint
from orca.errors import ConflictError
from orca.model.ids import StateRevision
from orca.model.units import WallMs

Writes = tuple[int, ...]


class Contents(msgspec.Struct, frozen=True, kw_only=True):
    """The files of one volume. They are torn during a copy, and after a power loss unless they were synced."""

    writes: Writes = ()
    is_torn: bool = False
    is_synced: bool = True


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """A standby's complete copy: `generation` has everything written before `data_at_ms`, unless that is None."""

    generation: str = ""
    data_at_ms: WallMs | None = None

    @property
    def next_generation(self) -> str:
        """The copy that a refresh writes to."""
        return "b" if self.generation == "a" else "a"


class VolumeDisk:
    """Everything that volumes keep on one host. Operations that need space raise ConflictError if it is full.

    `staged` is keyed by transfer, volume and generation; `aside` by transfer and volume. `watch` is called after each
    operation that removes data from a place or declares a copy complete.
    """

    def __init__(self, is_full: Callable[[], bool]) -> None:
        self.live: dict[str, Contents] = {}
        self.staged: dict[tuple[str, str, str], Contents] = {}
        self.aside: dict[tuple[str, str], Contents] = {}
        self.manifests: dict[str, Manifest] = {}
        self.served_at = StateRevision(0)
        self.is_full = is_full
        self.watch: Callable[[], None] = lambda: None
        self._installed: dict[tuple[str, str], str] = {}
        self._generations = Counter[str]()

    def fingerprint(self, volume: str) -> str:
        """Return the fingerprint of the volume's directory. Each new one reuses the inode number."""
        found = Fingerprint(
            place="directory:host:1",
            inode=1,
            generation=self._generations[volume] + 1,
            is_empty=not self.has_data(volume),
        )
        return str(found)

    def recreate(self, volume: str) -> None:
        """Delete the volume, and put an empty one in its place."""
        self.live[volume] = Contents()
        self._generations[volume] += 1

    def check_space(self) -> None:
        """Raise ConflictError if the disk is full."""
        if self.is_full():
            raise ConflictError("no space left on the simulated disk")

    def has_data(self, volume: str) -> bool:
        """Return whether the volume's directory has files."""
        return self.live.get(volume, Contents()) != Contents()

    def append(self, volume: str, write: int) -> None:
        """Add a write to the volume, durably."""
        contents = self.live.get(volume, Contents())
        self.live[volume] = msgspec.structs.replace(contents, writes=(*contents.writes, write))

    def sync(self) -> None:
        """Make all files durable."""
        self._change_unsynced(is_synced=True)

    def lose_power(self) -> None:
        """Tear all files that are not durable."""
        self._change_unsynced(is_synced=True, is_torn=True)
        self.watch()

    def _change_unsynced(self, **changes: bool) -> None:
        def changed(one: Contents) -> Contents:
            return one if one.is_synced else msgspec.structs.replace(one, **changes)

        self.live = {key: changed(one) for key, one in self.live.items()}
        self.staged = {key: changed(one) for key, one in self.staged.items()}

    def save_manifest(self, standby: str, manifest: Manifest) -> None:
        """Declare a copy complete, durably."""
        self.check_space()
        self.manifests[standby] = manifest
        self.watch()

    def install(self, transfer: str, volume: str, generation: str) -> None:
        """Make a staged copy the volume. Never replaces data, and can be repeated."""
        if (transfer, volume) not in self._installed:
            if (transfer, volume, generation) not in self.staged:
                raise ConflictError("the copy has been deleted")
            if self.has_data(volume):
                raise ConflictError(f"{volume} already has files")
            self.check_space()
            self._installed[transfer, volume] = generation
        if (transfer, volume, generation) in self.staged:
            self.live[volume] = self.staged.pop((transfer, volume, generation))
            self._generations[volume] += 1
        self.sync()

    def uninstall(self, transfer: str, volume: str) -> None:
        """Undo an `install`, if there was one."""
        generation = self._installed.pop((transfer, volume), None)
        if generation is not None and volume in self.live:
            self.staged[transfer, volume, generation] = self.live.pop(volume)
        self.watch()

    def set_aside(self, transfer: str, volume: str) -> str:
        """Move the data out of the volume and return its new place; empty if there is no data."""
        if self.has_data(volume):
            self.aside[transfer, volume] = self.live.pop(volume)
        self.watch()
        return f"set-aside-{transfer}" if (transfer, volume) in self.aside else ""

    def delete(self, volume: str) -> None:
        """Delete the data, but not the copies."""
        self.live.pop(volume, None)
        self.watch()

    def delete_copy(self, transfer: str, volume: str) -> None:
        """Delete what a transfer has staged."""
        self.staged = {key: one for key, one in self.staged.items() if key[:2] != (transfer, volume)}
        self._installed.pop((transfer, volume), None)
        self.watch()

    def delete_set_aside(self, transfer: str, volume: str) -> None:
        """Delete what a transfer has set aside."""
        self.aside.pop((transfer, volume), None)
        self.watch()
