"""Read a volume as a complete tar archive, in the way that keeps its data consistent."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import trio

from node.app_data.backups.omissions import Servers, listed, omissions
from node.app_data.backups.postgres_backup import BASE_BACKUP, OTHER_FILES, DataDirectory, OpenExec, script_output
from node.app_data.backups.snapshots.driver import VolumeSnapshot
from node.app_data.backups.tar_streams import copy_tars
from node.app_data.backups.tar_summary import Database, TarSummary, describe_database
from node.app_data.backups.thread_streams import iterate_in_thread, stream_from_task, stream_from_thread
from node.runtime.volume_tar_validation import FILES
from orca.errors import ConflictError, NotAvailableError

if TYPE_CHECKING:
    from orca.backups.encryption import Sink


@dataclass(frozen=True, kw_only=True)
class BaseBackupReader:
    """Reads the volume of a running Postgres, of the service `served_by`, without a pause."""

    storage: str
    served_by: str
    servers: Servers
    open_exec: OpenExec
    directory: DataDirectory
    summary: TarSummary = field(default_factory=TarSummary)
    method = "postgres"

    @property
    def omissions(self) -> list[str]:
        """The data that the archive lacks. More may be known once it has been read."""
        others = [
            describe_database(path, kind)
            for path, kind in self.summary.databases.items()
            if kind is not Database.POSTGRES and path not in self.summary.redis_saved_at_s  # a dump is written whole
        ]
        beside = f"a consistent state of {listed(others)}, which shares its volume with Postgres"
        return omissions(self.summary, self.servers) + [beside] * bool(others)

    def close(self) -> None:
        """Do nothing, because nothing is kept."""

    @asynccontextmanager
    async def open(self) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the files under `volume/`, once. The iterator raises OrcaError unless the archive is usable."""
        target, path, _ = self.directory
        others = script_output(self.open_exec, "tar", OTHER_FILES, target, path if path == "." else f"./{path}")
        database = script_output(self.open_exec, "pg_basebackup", BASE_BACKUP)
        async with stream_from_task(others) as other_files, stream_from_task(database) as database_files:

            def copy(sink: Sink) -> None:
                sources = [
                    (FILES, iterate_in_thread(other_files)),
                    (f"{FILES}/{path}", iterate_in_thread(database_files)),
                ]
                copy_tars(sources, sink.write, self.summary)

            async with stream_from_thread(copy) as chunks:
                yield chunks


@dataclass(frozen=True, kw_only=True)
class SnapshotReader:
    """Reads a snapshot. One that is not of one instant passes only with a dump, or if the user `is_vouching` for it."""

    storage: str
    served_by: str
    servers: Servers
    snapshot: VolumeSnapshot
    is_stopped: bool
    is_vouching: bool
    has_dump: bool
    summary: TarSummary = field(default_factory=TarSummary)

    @property
    def method(self) -> str:
        """`snapshot`, `stopped`, or `declared` for files that changed while they were read."""
        return "declared" if self.snapshot.problem else "stopped" if self.is_stopped else "snapshot"

    @property
    def omissions(self) -> list[str]:
        """The data that the archive lacks. More may be known once it has been read."""
        found = omissions(self.snapshot.summary, self.servers)
        if self.snapshot.problem:
            found.append(f"a state of one instant, because {self.snapshot.problem}")
        if self.snapshot.has_unlocked_tables:
            found.append("the end of a running write to a MyISAM or Aria table, because the server could not be locked")
        return found

    def close(self) -> None:
        """Free the snapshot's space."""
        self.snapshot.copy.close()

    def open(self) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Stream the files under `volume/`, once. Raises ConflictError, as may the iterator, if they are unusable."""
        self._check_consistent()
        return self._stream()

    @asynccontextmanager
    async def _stream(self) -> AsyncGenerator[AsyncIterator[bytes]]:
        async with self.snapshot.open() as files:

            def copy(sink: Sink) -> None:
                copy_tars([("", iterate_in_thread(files))], sink.write, self.summary)
                try:
                    trio.from_thread.run_sync(self._check_consistent)
                except ConflictError as error:  # a stream carries no hint
                    raise NotAvailableError(f"{error.message}; {error.hint}") from error

            async with stream_from_thread(copy) as chunks:
                yield chunks

    def _check_consistent(self) -> None:
        found = self.snapshot.summary.databases | self.summary.databases
        if not self.snapshot.problem or self.has_dump or (self.is_vouching and not found):
            return
        subject = listed([describe_database(*pair) for pair in found.items()]) or "the volume"
        hint = "write a dump with `backup.before` or --before"
        raise ConflictError(
            f"cannot copy {subject} consistently: {self.snapshot.problem}",
            hint=hint if found else f"{hint}; if the volume has no database, use `backup = true` or --live",
        )


type VolumeReader = BaseBackupReader | SnapshotReader
