"""The packed tar that a volume is restored from. It is not trusted, and is read whole before a volume changes."""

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
PIECE_BYTES: Final = 64 * 1024
_ABOUT: Final = "volume.json"


@asynccontextmanager
async def spooled(pieces: AsyncIterator[bytes], directory: Path | None) -> AsyncGenerator[IO[bytes], None]:
    """All of `pieces` as a file without a name in `directory`, found to be whole and a volume's.

    Raises InvalidRequestError where it is not, and RuntimeFailedError for an OSError, also one of the block.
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
        raise RuntimeFailedError(f"the volume could not be written: {error}") from error


def entries(tar: tarfile.TarFile) -> Iterator[tarfile.TarInfo]:
    """`volume/` and what is below it; raises InvalidRequestError for anything else.

    Each name comes once, in a directory that came before, and a hard link names what came before. So no path leads
    through a symbolic link, wherever that points.
    """
    directories, others = set[str](), set[str]()
    for entry in tar:
        if entry.name == _ABOUT and entry.isreg():
            continue
        path = PurePosixPath(entry.name)
        name = str(path)
        is_placed = entry.isdir() if name == FILES else str(path.parent) in directories and path.name != ".."
        if not is_placed or name in directories or name in others or "\0" in name + entry.linkname:
            raise _refusal(f"{name[:200]!r} is no new name in a directory of {FILES}/")
        if entry.islnk() and str(PurePosixPath(entry.linkname)) not in others:
            raise _refusal(f"{name[:200]!r} is a hard link to no file of it")
        (directories if entry.isdir() else others).add(name)
        yield entry
    if not directories:
        raise _refusal(f"it has no directory {FILES}/")


def _check(packed: IO[bytes]) -> None:
    try:
        with gzip.GzipFile(fileobj=packed, mode="rb") as plain, tarfile.open(fileobj=plain, mode="r|") as tar:
            for _ in entries(tar):
                trio.from_thread.check_cancelled()
            while plain.read(PIECE_BYTES):  # the checksum is at the very end
                trio.from_thread.check_cancelled()
    except (tarfile.TarError, gzip.BadGzipFile, zlib.error, EOFError, ValueError) as error:
        raise _refusal(str(error)) from error


def _refusal(reason: str) -> InvalidRequestError:
    return InvalidRequestError(f"this is no whole backup of a volume, and nothing was changed: {reason}")
