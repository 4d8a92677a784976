"""Build the backup feature: cluster and volume backups, on request and on a schedule, for every destination."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING, Protocol

from consensus.scheduler.placement.node_snapshot import NodeSnapshot, snapshot_nodes
from node.api.caller import Caller
from node.api.routing import routes_of
from node.app_data.backups.api_operations import BackupManager
from node.app_data.backups.collector import Collector
from node.app_data.backups.coverage import BackupItem
from node.app_data.backups.diagnosis import cluster_findings, local_findings
from node.app_data.backups.file_destination import FileDestination
from node.app_data.backups.reader_factory import Exec
from node.app_data.backups.repository.api_operations import RepositoryOperations
from node.app_data.backups.repository.destination import RepositoryDestination
from node.app_data.backups.repository.local_data import LocalData, TrialRunner
from node.app_data.backups.repository.peer_rpc import BackupPeers
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.volume_reads import VolumeReads
from node.app_data.backups.repository.wal_driver import WalDriver
from node.app_data.backups.repository.wal_servers import LocalServers
from node.app_data.backups.scheduler import BackupScheduler, Destination
from node.app_data.backups.snapshots.driver import Snapshots
from node.app_data.backups.volumes import VolumeBackups, VolumeData
from node.app_data.endpoints.backup_repository import RepositoryEndpoints
from node.app_data.endpoints.backups import BackupEndpoints
from node.app_data.endpoints.volume_backups import VolumeEndpoints
from node.app_data.restores.repository_sources import RepositorySources
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.spec.service import RuntimeKind

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime


class LocalStorage(Protocol):
    """The parts of the runtimes that reach this node's volumes and images."""

    volumes: dict[RuntimeKind, VolumeData]
    binds: VolumeData | None
    snapshots: Snapshots
    docker: DockerRuntime | None


class Backups:
    """Backup components. `open_exec` runs `before` commands."""

    def __init__(
        self, context: NodeContext, cluster: ClusterServices, local: LocalStorage, open_exec: Exec, trials: TrialRunner
    ) -> None:
        identity, clock, replica, keys = context.identity, context.clock, cluster.replica, cluster.trust.data_keys
        self._context, self._cluster = context, cluster
        collector = Collector(
            cluster.trust.started,
            replica,
            keys,
            clock,
            blobs=context.blobs,
            sharing=cluster.blob_sharing,
            catch_up=cluster.reader.catch_up,
        )
        self.service = BackupManager(cluster.proposer, cluster.reader, collector.prepare)
        self.volumes = VolumeBackups(
            identity,
            clock,
            replica,
            lambda: context.observed.statuses,
            open_exec,
            local.volumes,
            local.binds,
            credentials=cluster.secrets.credentials,
            snapshots=local.snapshots,
        )
        self.snapshots = local.snapshots
        self.fence: Callable[[], Awaitable[None]] = cluster.reader.catch_up
        """See `LocalData`. The node replaces this once it has its ownership fence."""
        self._data = LocalData(
            state=lambda: replica.state,
            fence=lambda: self.fence(),
            volumes=self.volumes,
            docker=local.docker,
            reads=VolumeReads(self.volumes, clock),
            servers=LocalServers(identity.node, lambda: replica.state, open_exec, self.volumes.check_current),
            trials=trials,
            check=lambda: local_findings(list(self._destinations.values())),
        )
        self.runner = RepositoryRunner(
            cluster=identity.cluster,
            node=identity.node,
            directory=context.data_path / "restic",
            proposer=cluster.proposer,
            secrets=cluster.secrets.control,
            peers=BackupPeers(cluster.mesh, replica, self._data.handle),
            live_nodes=self._live_nodes,
            prepare=collector.prepare,
            catch_up=cluster.reader.catch_up,
            record_event=context.record,
        )
        self._wal = WalDriver(self.runner, cluster.changes.decided)
        self._destinations: dict[str, Destination] = {
            "backups": FileDestination(context.config.backup, cluster.proposer, keys, self._open_file, context.record),
            "backup repository": RepositoryDestination(self.runner, identity.name, self._wal.problems),
        }
        self.sources = RepositorySources(self.runner, self.volumes)
        self.operations = RepositoryOperations(self.runner, self.volumes, self._wal.problems)
        self.findings = partial(cluster_findings, self.runner)

    def feature(self) -> Feature:
        """Return the routes, the mesh handler and the tasks."""
        cluster, data = self._cluster, self._data
        scheduler = BackupScheduler(self._context.clock, cluster.changes.decided, self._circumstances)
        tasks: dict[str, Callable[[], Awaitable[None]]] = {
            "backup snapshots": data.reads.run,
            "WAL archive": self._wal.run,
        }
        tasks |= {name: partial(scheduler.run, destination) for name, destination in self._destinations.items()}
        if data.docker is not None:
            tasks["backup trials"] = partial(data.trials.remove_leftovers, data.docker)
        routes = routes_of(
            BackupEndpoints(self.service, cluster.secrets.control),
            VolumeEndpoints(self.volumes, cluster.reader),
            RepositoryEndpoints(self.operations),
        )
        return Feature(routes=routes, mesh_handlers={Purpose.BACKUP: self.runner.peers.serve}, tasks=tasks)

    def metrics(self) -> dict[str, float]:
        """Return the metrics that the alert about backups watches."""
        return self.service.metrics() | {"wal_archive_lag_s": self._wal.lag_s()}

    def _live_nodes(self) -> list[NodeSnapshot]:
        nodes = snapshot_nodes(self._context.observed.nodes, self._cluster.replica.state.nodes)
        return [node for node in nodes if node.record is not None]

    def _circumstances(self) -> object:
        """A new node or label, or data that the user has restored or given up, may be what a restore waits for."""
        lost = [volume.id for volume in self._cluster.replica.state.volumes.values() if volume.lost]
        return lost, [(node.id, node.labels) for node in self._live_nodes()]

    @asynccontextmanager
    async def _open_file(self, item: BackupItem | None) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream an encrypted backup of a volume on any node, or of the cluster for None."""
        if item is None:
            async with await self.service.create() as chunks:
                yield chunks
            return
        project, name = item.mounts[0].volume.project, item.mounts[0].volume.name
        before = await self._cluster.secrets.credentials.reveal_text(project, item.before)
        if item.node == self._context.identity.node:
            async with self.volumes.save(project, name, is_live=True, before=before) as chunks:
                yield chunks
            return
        caller = Caller(actor="backups", origin="local", role=ApiRole.DEPLOYER)
        async with (
            self._cluster.peers.client(item.node, caller, answer_s=TRANSFER_TIMEOUT_S) as client,
            client.about_volumes.save(project, name, on=item.node, is_live=True, before=before) as chunks,
        ):
            yield chunks
