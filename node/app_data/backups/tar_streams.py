"""Check and join the tar streams of volumes.

Docker ends an archive early, without an error, if a file shrinks while it is read, so only the end marker shows that
a stream is complete.
"""

import posixpath
import tarfile
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import IO, Final, cast

import trio

from node.app_data.backups.tar_summary import HEAD_BYTES, TarSummary
from node.app_data.backups.thread_streams import iterate_in_thread, stream_from_thread
from node.runtime.volume_tar_validation import CHUNK_BYTES
from orca.errors import NotAvailableError

END_MARKER: Final = bytes(2 * tarfile.BLOCKSIZE)
type _Write = Callable[[bytes], object]


def read_entries(pieces: Iterator[bytes]) -> Iterator[tuple[tarfile.TarInfo, Iterator[bytes]]]:
    """Yield each entry of an archive with its content. Blocks. Raises tarfile.TarError unless it is complete."""
    reader = _Reader(pieces)
    with tarfile.open(fileobj=cast("IO[bytes]", reader), mode="r|", bufsize=CHUNK_BYTES) as tar:
        while (entry := tar.next()) is not None:
            tar.members.clear()  # type: ignore[attr-defined]  # or it keeps every header in memory
            content = tar.extractfile(entry) if entry.isreg() else None
            yield entry, iter(()) if content is None else iter(partial(content.read, CHUNK_BYTES), b"")
        reader.check_end(tar.offset)


def incomplete_archive(error: tarfile.TarError) -> NotAvailableError:
    """Return the error for an archive that `read_entries` rejected."""
    return NotAvailableError(f"the archive is incomplete ({error}); a file may have shrunk while it was read")


def copy_tars(sources: Iterable[tuple[str, Iterator[bytes]]], write: _Write, summary: TarSummary) -> None:
    """Write one archive with each source's entries below its directory. Blocks.

    Raises NotAvailableError, caused by a tarfile.TarError, if a source is incomplete.
    """
    directories: set[str] = set()
    try:
        for prefix, pieces in sources:
            for entry, content in read_entries(pieces):
                _move(entry, prefix)
                if entry.name not in directories:
                    directories.update([entry.name] if entry.isdir() else ())
                    summary.add(entry, write_entry(entry, content, write))
    except tarfile.TarError as error:
        raise incomplete_archive(error) from error
    write(END_MARKER)


def checked_tar(
    pieces: AsyncIterator[bytes], summary: TarSummary | None = None
) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
    """Pass one archive on. The iterator raises NotAvailableError unless it is complete."""
    sources = [("", iterate_in_thread(pieces))]
    return stream_from_thread(lambda sink: copy_tars(sources, sink.write, summary or TarSummary()))


async def is_empty_tar(pieces: AsyncIterator[bytes]) -> bool:
    """Return whether an archive holds nothing but directories, such as the mount points of other volumes."""

    def read() -> bool:
        try:
            with tarfile.open(fileobj=cast("IO[bytes]", _Reader(iterate_in_thread(pieces))), mode="r|") as tar:
                return all(one.isdir() for one in tar)
        except tarfile.TarError:
            return False

    return await trio.to_thread.run_sync(read)


def _move(entry: tarfile.TarInfo, prefix: str) -> None:
    entry.name = posixpath.normpath(posixpath.join(prefix, entry.name))
    if entry.islnk():
        entry.linkname = posixpath.normpath(posixpath.join(prefix, entry.linkname))
    entry.pax_headers = {key: value for key, value in entry.pax_headers.items() if key not in {"path", "linkpath"}}


def write_entry(entry: tarfile.TarInfo, content: Iterator[bytes], write: _Write) -> bytes:
    """Write a header and its content, and return the first bytes of that."""
    write(entry.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape"))
    head = b""
    for piece in content:
        head = head or piece[:HEAD_BYTES]
        write(piece)
    if entry.isreg():
        write(bytes(-entry.size % tarfile.BLOCKSIZE))
    return head


class _Reader:
    """A file over chunks that knows where the last byte other than zero was."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._size = self._data_size = 0

    def read(self, _size: int = -1) -> bytes:
        """Return the next chunk. A stream of tarfile accepts any length."""
        piece = next(self._pieces, b"")
        if used := len(piece.rstrip(b"\0")):
            self._data_size = self._size + used
        self._size += len(piece)
        return piece

    def check_end(self, offset: int) -> None:
        """Read to the end, which raises any error of the producer, and require the end marker at `offset`."""
        while self.read():
            pass
        if self._data_size > offset or self._size < offset + len(END_MARKER):
            raise tarfile.ReadError("no end marker")
