"""Build the backup feature: cluster and volume backups, on request and on a schedule."""

from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import asynccontextmanager

from node.api.caller import Caller
from node.api.routing import routes_of
from node.app_data.backups.api_operations import BackupManager
from node.app_data.backups.collector import Collector
from node.app_data.backups.reader_factory import Exec
from node.app_data.backups.scheduled_volumes import MarkedVolume
from node.app_data.backups.scheduler import BackupScheduler
from node.app_data.backups.snapshots.driver import Snapshots
from node.app_data.backups.volumes import VolumeBackups, VolumeData
from node.app_data.endpoints.backups import BackupEndpoints
from node.app_data.endpoints.volume_backups import VolumeEndpoints
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.model.roles_and_ca_states import ApiRole
from orca.model.spec import RuntimeKind


class Backups:
    """Backup components. `volumes` and `binds` access this node's data; `run_command` runs `before` commands."""

    def __init__(
        self,
        context: NodeContext,
        cluster: ClusterServices,
        volumes: Mapping[RuntimeKind, VolumeData],
        binds: VolumeData | None,
        run_command: Exec,
        snapshots: Snapshots,
    ) -> None:
        identity, clock, replica, keys = context.identity, context.clock, cluster.replica, cluster.trust.data_keys
        self._node = identity.node
        self._cluster = cluster
        self.collector = Collector(
            cluster.trust.started,
            replica,
            keys,
            clock,
            blobs=context.blobs,
            sharing=cluster.blob_sharing,
            catch_up=cluster.reader.catch_up,
        )
        self.service = BackupManager(cluster.proposer, cluster.reader, self.collector.prepare)
        self.volumes = VolumeBackups(
            identity,
            clock,
            replica,
            lambda: context.observed.statuses,
            run_command,
            volumes,
            binds,
            credentials=cluster.secrets.credentials,
            snapshots=snapshots,
        )
        self._scheduler = BackupScheduler(
            context.config.backup, replica, keys, self.service, self._read_volume, clock, context.record
        )

    def feature(self) -> Feature:
        """Return the routes and tasks."""
        return Feature(
            routes=routes_of(
                BackupEndpoints(self.service, self._cluster.secrets.control),
                VolumeEndpoints(self.volumes, self._cluster.reader),
            ),
            early_tasks={"backups": self._scheduler.run},
        )

    @asynccontextmanager
    async def _read_volume(self, volume: MarkedVolume) -> AsyncGenerator[AsyncIterator[bytes], None]:
        """Stream an encrypted backup of a volume on any node."""
        project, name = volume.project, volume.name
        before = await self._cluster.secrets.credentials.reveal_text(project, volume.before)
        if volume.node == self._node:
            async with self.volumes.save(project, name, is_live=True, before=before) as chunks:
                yield chunks
            return
        caller = Caller(actor="backups", origin="local", role=ApiRole.DEPLOYER)
        async with (
            self._cluster.peers.client(volume.node, caller, answer_s=TRANSFER_TIMEOUT_S) as client,
            client.about_volumes.save(project, name, on=volume.node, is_live=True, before=before) as chunks,
        ):
            yield chunks
