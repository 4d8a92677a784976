"""The file in which a standby's node records which of its two copies is complete.

It is the authority for a promotion. The cluster state only has the last report, which may be one refresh behind.
"""

from pathlib import Path
from typing import Literal

import msgspec

from node.app_data.volumes.transfer.messages import Part
from node.runtime.volume_directory import write_durably
from orca.errors import UNREADABLE
from orca.model.units import WallMs

Generation = Literal["a", "b"]


class Copy(msgspec.Struct, frozen=True, kw_only=True):
    """A copy of `volumes`, with everything written before `data_at_ms`. For `since_ms` see `Receiver`.

    `seal` is also stored next to each part. A copy without one is from an older release, whose rsync may have left
    stale bytes in it.
    """

    generation: Generation
    volumes: tuple[str, ...]
    parts: tuple[Part, ...]
    data_at_ms: WallMs
    since_ms: WallMs
    seal: str = ""


class Manifest(msgspec.Struct, frozen=True, kw_only=True):
    """`complete` is never written to. The next refresh overwrites `previous`."""

    complete: Copy | None = None
    previous: Copy | None = None

    @property
    def next_generation(self) -> Generation:
        """The copy that a refresh writes to."""
        return "b" if self.complete is not None and self.complete.generation == "a" else "a"


def manifest_path(directory: Path, standby: str) -> Path:
    """Return the file of a standby."""
    return directory / f"{standby}.json"


def load_manifest(path: Path) -> Manifest:
    """Read a manifest. If it is missing or damaged, no copy is known to be complete."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Manifest)
    except (FileNotFoundError, *UNREADABLE):
        return Manifest()


def save_manifest(path: Path, manifest: Manifest) -> None:
    """Replace a manifest durably."""
    path.parent.mkdir(mode=0o700, exist_ok=True)
    write_durably(path, msgspec.json.encode(manifest))
