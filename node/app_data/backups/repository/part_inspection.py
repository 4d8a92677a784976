"""Find the databases in a volume while it is read back from the repository, and check those of SQLite.

SQLite has no server, and most images have no program for it. Its files are therefore checked here, whether or not their
service is started.
"""

import shutil
import subprocess
import sys
import tarfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import Final

import trio

from node.app_data.backups.repository.integrity_report import CHECK_S, IntegrityReport
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.tar_streams import incomplete_archive, read_entries
from node.app_data.backups.tar_summary import HEAD_BYTES, Database, TarSummary, describe_database
from node.app_data.backups.thread_streams import iterate_in_thread, unwrap_single_exception
from node.runtime.sqlite_log import SQLITE_MAGIC
from orca.errors import NotAvailableError
from orca.host import safe_paths
from orca.host.child_processes import run_program

_LOG_MAGIC: Final = {"-wal": bytes.fromhex("377f06"), "-journal": bytes.fromhex("d9d505f920a163d7")}


@dataclass
class PartInspection:
    """Inspects one part. It unpacks the files of SQLite into `directory`, and removes that afterwards."""

    directory: Path
    summary: TarSummary = field(default_factory=TarSummary)
    _unpacked: dict[str, Path] = field(default_factory=dict)
    _without_room: set[str] = field(default_factory=set)

    async def run(self, read: Callable[[Send], Awaitable[None]], send: Send, report: IntegrityReport) -> None:
        """Pass on what `read` sends. Raises OrcaError if the archive is incomplete or a database is damaged."""
        try:
            await trio.to_thread.run_sync(self._create_directory)
            await self._receive(read, send)
            for path in self.summary.paths(Database.SQLITE):
                await self._check(path, report)
        except OSError as error:
            raise NotAvailableError(f"cannot check the SQLite databases: {error}") from error
        finally:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(safe_paths.discard, self.directory)

    def _create_directory(self) -> None:
        safe_paths.discard(self.directory)
        self.directory.mkdir(mode=0o700, parents=True)

    async def _receive(self, read: Callable[[Send], Awaitable[None]], send: Send) -> None:
        sender, receiver = trio.open_memory_channel[bytes](1)

        async def forward(chunk: bytes) -> None:
            await sender.send(chunk)
            await send(chunk)

        with unwrap_single_exception():
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trio.to_thread.run_sync, self._unpack, receiver)
                await read(forward)
                sender.close()

    def _unpack(self, chunks: AsyncIterator[bytes]) -> None:
        room_bytes = shutil.disk_usage(self.directory).free // 2
        try:
            for entry, content in read_entries(iterate_in_thread(chunks)):
                first = next(content, b"")
                self.summary.add(entry, first[:HEAD_BYTES])
                if (found := _sqlite_file(entry.name, first)) is None:
                    continue
                if entry.size > room_bytes:
                    self._without_room.add(found[0])
                else:
                    room_bytes -= entry.size
                    self._store(*found, chain([first], content))
        except tarfile.TarError as error:
            raise incomplete_archive(error) from error

    def _store(self, database: str, suffix: str, content: Iterator[bytes]) -> None:
        from node.app_data.backups.repository.sqlite_check_process import FILE

        directory = self._unpacked.setdefault(database, self.directory / str(len(self._unpacked)))
        directory.mkdir(exist_ok=True)
        with (directory / f"{FILE}{suffix}").open("wb") as file:
            file.writelines(content)

    async def _check(self, path: str, report: IntegrityReport) -> None:
        from node.app_data.backups.repository import sqlite_check_process as process

        name = describe_database(path, Database.SQLITE)
        if path in self._without_room:
            report.skip(name, "the node that reads the repository has no room for it")
            return
        command = [sys.executable, "-I", "-S", process.__file__]
        try:
            done = await run_program(command, cwd=self._unpacked[path], stderr=subprocess.STDOUT, limit_s=CHECK_S)
        except TimeoutError:
            report.skip(name, f"the check did not finish within {CHECK_S / 60:g} minutes")
        else:
            report.add(name, "integrity_check", done.returncode, done.stdout.decode(errors="replace"))


def _sqlite_file(name: str, head: bytes) -> tuple[str, str] | None:
    """Return the database to which a file belongs, and the file's suffix."""
    if head.startswith(SQLITE_MAGIC):
        return name, ""
    suffix = next(
        (suffix for suffix, magic in _LOG_MAGIC.items() if name.endswith(suffix) and head.startswith(magic)), ""
    )
    return (name.removesuffix(suffix), suffix) if suffix else None
