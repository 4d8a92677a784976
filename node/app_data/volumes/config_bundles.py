"""Unpack a config bundle (`orca.model.spec.config_bundle`). Blocking; call it from a thread."""

import os
import tempfile
from pathlib import Path

from orca.model.spec.config_bundle import BundleEntry, EntryKind, decode_bundle


def unpack_bundle(bundle: Path, destination: Path) -> None:
    """Create `destination` from the file `bundle`, atomically, unless it exists. Raises OSError and ValueError."""
    if destination.exists():
        return
    entries = decode_bundle(bundle.read_bytes())
    destination.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=destination.parent) as scratch:
        root = Path(scratch, "root")
        for entry in entries:
            _create(root.joinpath(*map(os.fsdecode, entry.path)), entry)
        root.rename(destination)


def _create(path: Path, entry: BundleEntry) -> None:
    if entry.kind is EntryKind.SYMLINK:
        path.symlink_to(os.fsdecode(entry.content))
        return
    if entry.kind is EntryKind.DIRECTORY:
        path.mkdir()
        path.chmod(entry.mode | 0o700)
    else:
        with path.open("xb") as file:
            file.write(entry.content)
            file.flush()
            os.fsync(file.fileno())  # the container is restarted with these files after a power cut
        path.chmod(entry.mode)
    if entry.owner is not None and os.geteuid() == 0:
        os.chown(path, *entry.owner)
