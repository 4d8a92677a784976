"""Keep data that is no longer current, until a user deletes it.

Data is set aside instead of deleted whenever it may have something that exists nowhere else:

- A former owner's live data, unless the new owner is known to have all of it (`Member._give_up_live`).
- Live data that the record does not call current, as after a disk was restored (`Member._follow`).
- A standby's newest snapshot, if the group goes on from earlier data or from another history (`Member._adopt`).
- The live data of a member that leaves, and a standby's snapshot unless it is known to be unneeded (`Member._leave`).
- A standby's snapshot that differs from the owner's (`Receiver._compare`).
- The newest snapshot of a member whose record is lost (`MemberStore.create`).
- A volume that has left the pool, or was emptied while unused (`VolumeMounts.release` and `guard_unused`).

`Member` is in `pool_members`, and `Receiver` in `replication`. Files that are in a volume's usual place are set aside
there, outside the pool (`VolumeMounts.clear_place`).

A note is stored before the data is moved, and stays until the cluster has recorded the data. So neither a crash nor a
lost quorum leaves data that no user hears of.
"""

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from consensus.state.commands.failover import LostSpan
from consensus.state.queries.volumes.groups import outermost
from consensus.state.records.volume_transfers import VolumeRef
from node.runtime.volume_directory import write_durably
from orca.host import safe_paths
from orca.timing.clock_rng_ids import IdSource

DIRECTORY: Final = "set-aside"


class SetAsideNote(msgspec.Struct, frozen=True, kw_only=True):
    """The facts to record about the directory `name`. `reason` completes a sentence about its `volumes`.

    `lost_span` runs from the data that took over to the last write that it lacks.
    """

    name: str
    volumes: tuple[VolumeRef, ...]
    reason: str
    lost_span: LostSpan | None = None


def entry_name(volume: VolumeRef) -> str:
    """Return the name of a volume's directory or file in the live data and in snapshots."""
    return volume.id.partition("/")[2]


class SetAsideArea:
    """The pool's directory of data that is set aside. Every method blocks and raises OSError."""

    def __init__(self, pool: Path, ids: IdSource) -> None:
        self.path = pool / DIRECTORY
        self._ids = ids

    def announce(self, volumes: tuple[VolumeRef, ...], reason: str, lost_span: LostSpan | None = None) -> Path:
        """Return a new path to move or copy a directory with `volumes` to. It is reported once it exists."""
        name = "".join(filter(str.isalnum, self._ids.fresh()))
        self.path.mkdir(0o700, exist_ok=True)
        note = SetAsideNote(name=name, volumes=tuple(outermost(volumes)), reason=reason, lost_span=lost_span)
        write_durably(self.path / f"{name}.json", msgspec.json.encode(note))
        return self.path / name

    def unreported(self) -> list[SetAsideNote]:
        """Return the notes of the directories that exist."""
        files = (file for file in sorted(self.path.glob("*.json")) if file.with_suffix("").exists())
        return [msgspec.json.decode(file.read_bytes(), type=SetAsideNote) for file in files]

    def mark_reported(self, note: SetAsideNote) -> None:
        """Delete a note."""
        (self.path / f"{note.name}.json").unlink()

    def delete(self, name: str, volume: VolumeRef) -> None:
        """Delete one volume's data, and the directory with the last."""
        directory = self.path / name
        if not directory.exists():
            return
        safe_paths.remove(directory / entry_name(volume))
        if all(entry.name.startswith(".") for entry in directory.iterdir()):
            with suppress(OSError):  # a former owner's container may still hold it
                safe_paths.remove(directory)
