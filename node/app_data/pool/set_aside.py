"""The data in a pool that is no longer current. It stays until a user deletes it."""

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from consensus.state.commands.failover import LostSpan
from consensus.state.transfer_records import VolumeRef
from consensus.state.volume_groups import outermost
from node.runtime.volume_directory import write_durably
from orca import safe_paths
from orca.clock_rng_ids import IdSource

DIRECTORY: Final = "set-aside"


class SetAsideNote(msgspec.Struct, frozen=True, kw_only=True):
    """What has yet to be recorded about the directory `name`. `reason` completes a sentence about its `volumes`.

    `lost_span` runs from the data that took over to the last write that it lacks.
    """

    name: str
    volumes: tuple[VolumeRef, ...]
    reason: str
    lost_span: LostSpan | None = None


def entry_name(volume: VolumeRef) -> str:
    """Return the name of a volume's directory or file in a copy."""
    return volume.id.partition("/")[2]


class SetAsideArea:
    """Every method blocks and raises OSError."""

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
        if (self.path / name).exists():
            safe_paths.remove(self.path / name / entry_name(volume))
            if all(entry.name.startswith(".") for entry in (self.path / name).iterdir()):
                with suppress(OSError):  # a former owner's container may still hold it
                    safe_paths.remove(self.path / name)
