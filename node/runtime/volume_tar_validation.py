"""Validate the untrusted gzipped tar of a volume backup in full before the volume is changed."""

import gzip
import tarfile
import zlib
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import asynccontextmanager
from pathlib import Path, PurePosixPath
from tempfile import TemporaryFile
from typing import IO, Final

import trio

from orca.errors import InvalidRequestError, RuntimeFailedError

FILES: Final = "volume"
CHUNK_BYTES: Final = 64 * 1024
_ABOUT: Final = "volume.json"


@asynccontextmanager
async def spooled(pieces: AsyncIterator[bytes], directory: Path | None) -> AsyncGenerator[IO[bytes]]:
    """Spool `pieces` to an anonymous file in `directory`, validate it and yield it.

    Raises InvalidRequestError if it is invalid, or RuntimeFailedError for any OSError, including one from the block.
    """
    try:
        with TemporaryFile(dir=directory) as spool:
            async for piece in pieces:
                await trio.to_thread.run_sync(spool.write, piece)
            spool.seek(0)
            await trio.to_thread.run_sync(_check, spool)
            spool.seek(0)
            yield spool
    except OSError as error:
        raise RuntimeFailedError(f"cannot write the volume: {error}") from error


def entries(tar: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    """Yield `volume/` and the entries under it. Raises InvalidRequestError for anything else.

    Each name must be unique and inside an earlier directory, and a hard link must point to an earlier entry. No path
    can therefore lead through a symbolic link.
    """
    directories, others = set[str](), set[str]()
    for entry in tar:
        if entry.name == _ABOUT and entry.isreg():
            continue
        path = PurePosixPath(entry.name)
        name = str(path)
        is_placed = entry.isdir() if name == FILES else str(path.parent) in directories and path.name != ".."
        if not is_placed or name in directories or name in others or "\0" in name + entry.linkname:
            raise _invalid_backup(f"{name[:200]!r} is a duplicate or is not in a directory under {FILES}/")
        if entry.islnk() and str(PurePosixPath(entry.linkname)) not in others:
            raise _invalid_backup(f"{name[:200]!r} is a hard link to a file outside the archive")
        (directories if entry.isdir() else others).add(name)
        yield entry
    if not directories:
        raise _invalid_backup(f"it has no directory {FILES}/")


def _check(packed: IO[bytes]) -> None:
    try:
        with gzip.GzipFile(fileobj=packed, mode="rb") as plain, tarfile.open(fileobj=plain, mode="r|") as tar:
            for _ in entries(tar):
                trio.from_thread.check_cancelled()
            while plain.read(CHUNK_BYTES):  # the checksum is at the very end
                trio.from_thread.check_cancelled()
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError, ValueError) as error:
        raise _invalid_backup(str(error)) from error


def _invalid_backup(reason: str) -> InvalidRequestError:
    return InvalidRequestError(f"invalid or incomplete volume backup; nothing was changed: {reason}")
