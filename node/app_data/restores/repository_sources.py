"""Find, keep and write the volumes of a project's restore that are in the backup repository. Raises OrcaError."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from consensus.state.queries.backups import primary_of
from node.app_data.backups.coverage import mounts_by_volume
from node.app_data.backups.repository.catalog import Manifest
from node.app_data.backups.repository.peer_rpc import FindFiles, WriteVolume
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.session import RepositorySession
from node.app_data.backups.repository.stored_volumes import WantedVolume, later_source, write_source
from node.app_data.backups.repository.wal_archive import WalArchive, lineage
from node.app_data.backups.repository.writer import BackupWriter
from node.app_data.backups.volumes import VolumeBackups
from node.app_data.restores.backup_choice import latest_part, named_backup, own_backups, time_of_backup
from orca.errors import NotFoundError, OrcaError
from orca.model.ids import NodeId, ProjectName
from orca.model.restores.views import RestorePhase, RestorePoint, SourceKind, VolumeSource
from orca.model.units import WallMs

AMBIGUOUS_TIME: Final = "a clock was set back over this time, so the data may be older or newer than it says; check it"


class RepositorySources:
    """The backup repository as a source of volumes. Apart from `reader`, it needs the repository's credentials."""

    def __init__(self, runner: RepositoryRunner, volumes: VolumeBackups) -> None:
        self._runner = runner
        self._volumes = volumes

    def reader(self) -> NodeId | None:
        """Return the node that has to search the repository. None stands for this node, or for no repository."""
        runner = self._runner
        repository = runner.proposer.state.known_backups.repository
        if repository is None:
            return None
        if runner.is_alive(repository.runner):  # a directory may be mounted only there
            return None if repository.runner == runner.node else repository.runner
        return next(iter(runner.substitutes()), None)

    async def find(
        self, wanted: Sequence[WantedVolume], at_ms: WallMs, warn: Callable[[str], None]
    ) -> list[VolumeSource]:
        """Return the latest data of each volume that has nothing from after `at_ms`, if there is any."""
        session = self._runner.shared_session()
        await self._runner.wal.catch_up(session, {volume.origin for volume in wanted}, at_ms)
        catalog = await session.restic.catalog()
        catalog.require_complete()  # with a gap, older data would pass for the latest

        writers = lineage(session.cluster, session.record)
        archive = WalArchive(catalog)
        backups = own_backups(catalog, writers)
        sources = []
        for volume in wanted:
            items = {bundle.copy for bundle in archive.bundles(writers, volume.origin)}
            if archive.is_ambiguous(writers, volume.origin, at_ms):
                warn(AMBIGUOUS_TIME)
            is_only_item = volume.node is None and len(items) == 1
            point = archive.find(writers, volume.origin, "" if is_only_item else volume.item, at_ms)
            source = later_source(session.state, volume, latest_part(backups, volume, at_ms), point)
            if source is not None:
                sources.append(source)
        return sources

    async def named(self, backup_id: str) -> Manifest:
        """Return this cluster's backup with that ID."""
        session = self._runner.shared_session()
        catalog = await session.restic.catalog()
        return named_backup(catalog, lineage(session.cluster, session.record), backup_id)

    async def restore_points(self, project: ProjectName) -> tuple[RestorePoint, ...]:
        """Return this cluster's backups that have a volume of `project`, newest first."""
        if self._runner.proposer.state.known_backups.repository is None:
            return ()
        session = self._runner.shared_session()
        catalog = await session.restic.catalog()

        points = []
        for backup in own_backups(catalog, lineage(session.cluster, session.record)):
            with suppress(NotFoundError):  # it has no volume of this project
                at_ms = time_of_backup(backup, project)
                points.append(RestorePoint(at_ms=at_ms, backup=backup.id, note=f"backup {backup.id}"))
        return tuple(sorted(points, key=lambda point: -point.at_ms))

    async def keep(self, session: RepositorySession, source: VolumeSource) -> VolumeSource | None:
        """Store the stopped volume that `source` will replace, and return where; None if it has no data."""
        node = self._target(source)
        record = session.state.volumes.get(source.volume)
        if record is None or node in record.lost or not record.fingerprint(node):
            return None

        found = await session.peers.call(node, FindFiles(volume=source.volume))
        if not found.files and primary_of(session.state, source.volume) is not None:
            return None  # a replicated database cannot be put back without files

        try:
            part = await BackupWriter(session, self._runner.prepare, self._runner.wal).store_alone(source.volume, node)
        except OrcaError:
            if found.files:  # the restore would replace files that nothing can bring back
                raise
            return None  # nothing is lost: the volume was deleted outside Orca, for example
        return VolumeSource(
            volume=source.volume,
            origin=source.volume,
            kind=SourceKind.BACKUP,
            at_ms=part.until_ms,
            node=source.node,
            part=part.id,
        )

    async def write(self, session: RepositorySession, source: VolumeSource, restore: tuple[str, RestorePhase]) -> None:
        """Replace a stopped volume with `source`, unless the restore leaves that phase first. It can be repeated."""
        catalog = await session.restic.catalog()
        request = WriteVolume(volume=source.volume, storage=self._storage(source), overwrite=True, restore=restore)
        await write_source(session, catalog, source, self._target(source), request)

    def _target(self, source: VolumeSource) -> NodeId:
        project, _, name = source.volume.partition("/")
        return self._volumes.restore_target(ProjectName(project), name, source.node, self._storage(source))

    def _storage(self, source: VolumeSource) -> str | None:
        """Return the runtime for which to create the volume of a new preview; None for a project's own volume."""
        if source.origin == source.volume:
            return None
        users = mounts_by_volume(self._runner.proposer.state).get(source.volume, ())
        return next((user.service.spec.runtime.value for user in users), "docker")
