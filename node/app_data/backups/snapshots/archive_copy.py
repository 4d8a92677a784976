"""A copy of a volume whose files only its engine can read. Every refresh reads all of them."""

import hashlib
import tarfile
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import TYPE_CHECKING

import trio

from node.app_data.backups.snapshots.disk_budget import DiskBudget
from node.app_data.backups.tar_streams import copy_tars
from node.app_data.backups.tar_summary import TarSummary
from node.app_data.backups.thread_streams import CHUNK_BYTES, iterate_in_thread, stream_from_thread
from orca.errors import NotAvailableError

if TYPE_CHECKING:
    from orca.backups.encryption import Sink

type ReadArchive = Callable[[], AbstractAsyncContextManager[AsyncIterator[bytes]]]


class ArchiveCopy:
    """A copy of what `read` streams. Without room for it, only its digest is kept. Raises OrcaError and OSError."""

    def __init__(self, read: ReadArchive, spool_directory: Path | None, budget: DiskBudget) -> None:
        self._read, self._budget = read, budget
        self._spool = TemporaryFile(dir=spool_directory)  # noqa: SIM115 - see `close`
        self._claimed_bytes = 0
        self._is_spooled = False
        self._digest = b""
        self._summary = TarSummary()
        self.problem = ""

    def close(self) -> None:
        """Free the space."""
        self._spool.close()

    async def flush(self) -> None:
        """Do nothing, because no timestamp is relied on."""

    async def refresh(self) -> bool:
        """Bring the copy up to date, and return whether anything had changed."""
        previous, self._digest = self._digest, b""
        async with self._read() as chunks:
            self._digest = await trio.to_thread.run_sync(self._store, chunks)
        return not self._digest or self._digest != previous

    async def is_current(self) -> bool:
        """Return whether the last refresh got a whole archive."""
        return bool(self._digest)

    async def summarize(self) -> TarSummary:
        """Describe the copy."""
        return self._summary

    @asynccontextmanager
    async def open(self) -> AsyncIterator[AsyncIterator[bytes]]:
        """Stream the copy as a tar. Sets `problem` if it had no room and the volume has changed."""
        if self._is_spooled and self._digest:
            async with stream_from_thread(self._write_spool) as chunks:
                yield chunks
            return
        async with self._read() as live, stream_from_thread(lambda sink: self._write_live(live, sink)) as chunks:
            yield chunks

    def _store(self, chunks: AsyncIterator[bytes]) -> bytes:
        """Return the archive's digest; empty if a file shrank while the engine read it."""
        digest, self._summary, self._is_spooled = hashlib.sha256(), TarSummary(), True
        self._spool.seek(0)

        def write(chunk: bytes) -> None:
            digest.update(chunk)
            growth = max(0, self._spool.tell() + len(chunk) - self._claimed_bytes)
            self._is_spooled = self._is_spooled and self._budget.take(growth)
            if self._is_spooled:
                self._claimed_bytes += growth
                self._spool.write(chunk)

        try:
            copy_tars([("", iterate_in_thread(chunks))], write, self._summary)
        except NotAvailableError as error:
            if not isinstance(error.__cause__, tarfile.TarError):
                raise
            return b""
        self._spool.truncate(None if self._is_spooled else 0)
        return digest.digest()

    def _write_spool(self, sink: Sink) -> None:
        self._spool.seek(0)
        while chunk := self._spool.read(CHUNK_BYTES):
            sink.write(chunk)

    def _write_live(self, chunks: AsyncIterator[bytes], sink: Sink) -> None:
        digest = hashlib.sha256()

        def write(chunk: bytes) -> None:
            digest.update(chunk)
            sink.write(chunk)

        copy_tars([("", iterate_in_thread(chunks))], write, TarSummary())
        if digest.digest() != self._digest:
            self.problem = "the files changed, and the node's data directory had no room for a copy of them"
