"""Write and check the archive of a part."""

import gzip
import io
import os
import tarfile
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

_MODIFIED_AT: Final = 1_700_000_000
"""Every file has this time, so that the same inputs give the same archive."""
_READ_BYTES: Final = 2**20


class Archive:
    """Receives a part's files. Their names are relative to the release's directory."""

    def __init__(self, tar: tarfile.TarFile) -> None:
        self._tar = tar

    def add(self, name: str, content: bytes, *, is_program: bool = False) -> None:
        """Add a file."""
        entry = tarfile.TarInfo(name)
        entry.size = len(content)
        entry.mtime = _MODIFIED_AT
        entry.mode = 0o755 if is_program else 0o644
        self._tar.addfile(entry, io.BytesIO(content))

    def add_link(self, name: str, target: str) -> None:
        """Add a symbolic link."""
        entry = tarfile.TarInfo(name)
        entry.type = tarfile.SYMTYPE
        entry.linkname = target
        entry.mtime = _MODIFIED_AT
        self._tar.addfile(entry)


@contextmanager
def writing_archive(path: Path) -> Iterator[Archive]:
    """Create the archive `path`. It appears only if the block ends without an error."""
    path.parent.mkdir(parents=True, exist_ok=True)
    descriptor, draft = tempfile.mkstemp(dir=path.parent, prefix=".draft-")
    try:
        with (
            os.fdopen(descriptor, "wb") as file,
            gzip.GzipFile("", "wb", compresslevel=6, fileobj=file, mtime=0) as packed,
            tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as tar,
        ):
            yield Archive(tar)
        Path(draft).chmod(0o644)
        Path(draft).replace(path)
    finally:
        Path(draft).unlink(missing_ok=True)


def is_intact(path: Path) -> bool:
    """Return whether an archive exists, and is neither cut off nor damaged."""
    try:
        with gzip.open(path) as content:
            # gzip compares its checksum at the end. It takes an empty file for an empty archive.
            while content.read(_READ_BYTES):
                pass
            return content.tell() > 0
    except OSError, EOFError, zlib.error:
        return False
