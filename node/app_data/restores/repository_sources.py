"""Find, keep and write the volumes of a project's restore that are in the backup repository. Raises OrcaError."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from node.app_data.backups.coverage import mounts_by_volume
from node.app_data.backups.repository.catalog import Catalog
from node.app_data.backups.repository.peer_rpc import FindFiles, WriteVolume
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.session import RepositorySession
from node.app_data.backups.repository.writer import BackupWriter
from node.app_data.backups.volumes import VolumeBackups
from orca.errors import NotFoundError
from orca.model._restore import RestorePhase, SourceKind, VolumeSource
from orca.model.ids import NodeId, ProjectName
from orca.model.units import WallMs


class WantedVolume(NamedTuple):
    """`volume` needs the data of `origin`. Of separate copies, it is the one named `copy`, which is on `node`."""

    volume: str
    origin: str
    copy: str = ""
    node: NodeId | None = None

    @property
    def key(self) -> str:
        """The `key` of its source."""
        return self.volume if self.node is None else f"{self.volume}@{self.node}"


class RepositorySources:
    """Works on a node that can read the repository's credentials."""

    def __init__(self, runner: RepositoryRunner, volumes: VolumeBackups) -> None:
        self._runner, self._volumes = runner, volumes

    def reader(self) -> NodeId | None:
        """Return the node that has to search the repository. None stands for this node, or for no repository."""
        runner, record = self._runner, self._runner.proposer.state.known_backups.repository
        if record is None:
            return None
        if runner.is_alive(record.runner):  # a directory may be mounted only there
            return None if record.runner == runner.node else record.runner
        return next(iter(runner.secrets.sealers()), None)

    async def find(self, wanted: Sequence[WantedVolume], at_ms: WallMs) -> list[VolumeSource]:
        """Return the latest data of each volume that has nothing from after `at_ms`, if there is any."""
        catalog, writer = await self._runner.restic().catalog(), (self._runner.cluster, self._runner.record.since_ms)
        return [source for one in wanted if (source := latest_backup(catalog, writer, one, at_ms)) is not None]

    async def keep(self, session: RepositorySession, source: VolumeSource) -> VolumeSource | None:
        """Store the stopped volume that `source` will replace, and return where; None if it has no files."""
        node, record = self._target(source), session.state.volumes.get(source.volume)
        if record is None or node in record.lost or not record.fingerprint(node):
            return None
        if not (await session.peers.call(node, FindFiles(volume=source.volume))).files:
            return None
        part = await BackupWriter(session, self._runner.prepare).store_alone(source.volume, node)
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
        if (snapshot := (await session.restic.catalog()).snapshots.get(source.part)) is None:
            raise NotFoundError("its backup is no longer in the repository")
        request = WriteVolume(volume=source.volume, storage=self._storage(source), overwrite=True, restore=restore)
        await session.peers.call(self._target(source), request, produce=partial(session.restic.read, snapshot))

    def _target(self, source: VolumeSource) -> NodeId:
        project, _, name = source.volume.partition("/")
        return self._volumes.restore_target(ProjectName(project), name, source.node, self._storage(source))

    def _storage(self, source: VolumeSource) -> str | None:
        """The volume of a new copy may not exist yet. It is created for the runtime that mounts it."""
        if source.origin == source.volume:
            return None
        users = mounts_by_volume(self._runner.proposer.state).get(source.volume, ())
        return next((user.service.spec.runtime.value for user in users), "docker")


def latest_backup(
    catalog: Catalog, writer: tuple[str, int], wanted: WantedVolume, at_ms: WallMs
) -> VolumeSource | None:
    """Choose among the backups of `writer`, and those that the cluster which it was restored from had made by then."""
    cluster, since_ms = writer
    own = (one for one in catalog.backups if one.writer == writer or (one.cluster == cluster and one.at_ms < since_ms))
    parts = [part for backup in own for part in backup.parts if part.name == wanted.origin and part.until_ms <= at_ms]
    if wanted.copy and any(part.copy != parts[0].copy or wanted.node is not None for part in parts):
        parts = [part for part in parts if part.copy == wanted.copy]
    if (part := max(parts, key=lambda one: one.until_ms, default=None)) is None:
        return None
    return VolumeSource(
        volume=wanted.volume,
        origin=wanted.origin,
        kind=SourceKind.BACKUP,
        at_ms=part.until_ms,
        node=wanted.node,
        part=part.id,
        omissions=part.omissions,
    )
