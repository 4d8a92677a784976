"""Find the databases that use a volume, and choose how it is read."""

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, ExitStack, suppress
from dataclasses import dataclass, field, replace
from functools import partial

from node.app_data.backups.omissions import Servers
from node.app_data.backups.postgres_backup import (
    DataDirectory,
    OpenExec,
    allows_base_backup,
    describe_server,
    find_data_directory,
    has_other_database,
)
from node.app_data.backups.server_scripts import running_databases
from node.app_data.backups.snapshots.archive_copy import ReadArchive
from node.app_data.backups.snapshots.driver import Snapshots, Source
from node.app_data.backups.tar_summary import Database
from node.app_data.backups.volume_reader import BaseBackupReader, SnapshotReader, VolumeReader
from node.runtime.interface import ExecRequest, ExecSession
from node.runtime.volume_place import VolumePlace
from orca.errors import InstanceNotFoundError, RuntimeFailedError
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Allocation
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.volumes.storage import volumes_of

type Exec = Callable[[AllocationId, ExecRequest], AbstractAsyncContextManager[ExecSession]]


@dataclass(frozen=True, kw_only=True)
class PreparedVolume:
    """A volume on this node whose `before` command has run. `find_servers` sets the fields with defaults."""

    id: str
    storage: str
    place: VolumePlace
    read: ReadArchive
    check_identity: Callable[[], Awaitable[None]]
    writers: Sequence[tuple[Allocation, ServiceSpec]]
    targets: Collection[str]
    is_vouching: bool
    has_dump: bool
    servers: Servers = field(default_factory=Servers)
    served_by: str = ""
    base_backup: tuple[OpenExec, DataDirectory] | None = None
    mysql: OpenExec | None = None


@dataclass(frozen=True)
class ReaderFactory:
    """Reads a Postgres with `pg_basebackup` if it allows that, and every other volume from a snapshot."""

    open_exec: Exec
    snapshots: Snapshots

    async def find_servers(self, volume: PreparedVolume) -> PreparedVolume:
        """Return `volume` with what its running containers report."""
        running, mysql, postgres = set[Database](), None, list[tuple[Allocation, DataDirectory]]()
        for writer, spec in (pair for pair in volume.writers if pair[1].runtime is RuntimeKind.DOCKER):
            run = partial(self.open_exec, writer.id)
            names = {mounted.mount.target: mounted.id for mounted in volumes_of(spec, writer.slot)}
            running |= (own := await running_databases(run))
            mysql = run if Database.MYSQL in own else mysql
            with suppress(InstanceNotFoundError, RuntimeFailedError):  # it is not running
                directory = await find_data_directory(run, list(names))
                postgres += [(writer, directory)] if directory and names[directory.target] == volume.id else []
        volume = replace(volume, servers=Servers(targets=volume.targets, running=running), mysql=mysql)
        if not postgres:
            return volume
        server, directory = max(postgres, key=lambda pair: pair[1].is_serving)  # others may share its files
        run = partial(self.open_exec, server.id)
        is_replicated = any(spec.postgres is not None for _, spec in volume.writers)
        needs_snapshot = not is_replicated and await has_other_database(run, directory)
        return replace(
            volume,
            servers=replace(volume.servers, postgres=await describe_server(run)),
            served_by=server.service if directory.is_serving else "",
            base_backup=(run, directory) if not needs_snapshot and await allows_base_backup(run) else None,
        )

    async def open(
        self, volumes: Sequence[PreparedVolume], unpausable: Collection[AllocationId]
    ) -> dict[str, VolumeReader]:
        """Return a reader for the first volume, and for the others that could be copied at the same instant.

        The caller closes them. Raises OrcaError.
        """
        first = volumes[0]
        if first.base_backup is not None:
            open_exec, directory = first.base_backup
            reader = BaseBackupReader(
                storage=first.storage,
                served_by=first.served_by,
                servers=first.servers,
                open_exec=open_exec,
                directory=directory,
            )
            return {first.id: reader}
        volumes = [volume for volume in volumes if volume.base_backup is None]
        sources = [Source(id=volume.id, place=volume.place, read=volume.read, mysql=volume.mysql) for volume in volumes]
        snapshots = await self.snapshots.take(sources, unpausable)
        with ExitStack() as unused:
            for snapshot in snapshots:
                unused.callback(snapshot.copy.close)
            if len(volumes) == 1 or not any(snapshot.problem for snapshot in snapshots):
                for volume in volumes:
                    await self.snapshots.check_current(volume.id)
                    await volume.check_identity()
                unused.pop_all()
                return {
                    volume.id: SnapshotReader(
                        storage=volume.storage,
                        served_by=volume.served_by,
                        servers=volume.servers,
                        snapshot=snapshot,
                        is_stopped=not volume.writers,
                        is_vouching=volume.is_vouching,
                        has_dump=volume.has_dump,
                    )
                    for volume, snapshot in zip(volumes, snapshots, strict=True)
                }
        return await self.open([first], unpausable)  # a volume that is too large must not fail the others
