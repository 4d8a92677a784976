"""Build the workloads feature: local replicas with their images, storage, GPUs, logs and exec."""

import os
from collections.abc import Collection
from functools import cached_property, partial

import trio

from node.api.routing import routes_of
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.endpoints.compose_projects import ComposeProjectEndpoints
from node.app_data.failover.setup import Failover
from node.app_data.volume_setup import transfer_context, volume_feature
from node.app_data.volumes.api_operations import ProjectFiles, StorageService
from node.app_data.volumes.bind_path_inspection import PathSurvey
from node.app_data.volumes.compose_adoption import ComposeAdoption, PortHandover
from node.app_data.volumes.mounts import Mounts
from node.app_data.volumes.previous_writers import PreviousWriters
from node.app_data.volumes.seeding import Seeder
from node.app_data.volumes.sent_files.archives import Archives
from node.app_data.volumes.sent_files.messages import review_rpc
from node.app_data.volumes.sent_files.updater import FileUpdater
from node.app_data.volumes.sent_files.written_files import WriteWatcher
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.local_volumes import LocalVolumes
from node.app_data.volumes.volume_monitor import VolumeMonitor
from node.cluster.setup import ClusterServices
from node.core.network.egress import Egress
from node.core.tasks.supervisor import Tasks
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.proxy.server import ProxyServer
from node.runtime.gpu.driver import GpuWatch, find_nvml
from node.runtime.workload_files import WorkloadFiles, memory_places
from node.workloads.cluster_logs_exec import ClusterReplicas
from node.workloads.disk_survey import DiskSurvey
from node.workloads.endpoints.disk import DiskEndpoints
from node.workloads.endpoints.exec import ExecEndpoints
from node.workloads.endpoints.files import FileEndpoints
from node.workloads.endpoints.logs_stats import LogsStatsEndpoints
from node.workloads.endpoints.port_forward import ConnectPort, PortForwardEndpoints
from node.workloads.endpoints.registries import RegistryEndpoints
from node.workloads.host_disks import watch_host_disks
from node.workloads.images.setup import ImageService
from node.workloads.inspection.inspector import Inspector
from node.workloads.local_logs_exec import LocalAllocations
from node.workloads.log_archive.local_search import LocalSearch
from node.workloads.log_archive.recorder import LogRecorder
from node.workloads.log_archive.store import DIRECTORY_NAME, LogStore
from node.workloads.replaced_containers import kill_replaced_containers
from node.workloads.runner import ReplicaRunner, Traffic
from node.workloads.runtime_factory import Runtimes
from node.workloads.start_preparation import WorkloadBuilder
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId
from orca.model.sources.directories import ROOT_SUFFIX


def _file_updater(context: NodeContext, cluster: ClusterServices, runtimes: Runtimes) -> FileUpdater:
    replica = cluster.replica
    docker_paths = None if runtimes.docker is None else runtimes.docker.volume_paths
    volumes = LocalVolumes(docker_paths, context.data_path / "volumes", runtimes.volumes, lambda: replica.state)
    archives = Archives(context.blobs, cluster.blob_sharing, context.data_path / "sent-files")
    node = context.identity.node
    return FileUpdater(node, context.clock, replica, lambda: context.observed.statuses, volumes, archives)


def _workload_builder(
    context: NodeContext, cluster: ClusterServices, runtimes: Runtimes, restores: RestoreLocks, updater: FileUpdater
) -> WorkloadBuilder:
    replica, files = cluster.replica, context.data_path / "files"
    engine = None if runtimes.docker is None else runtimes.docker.volume_data
    return WorkloadBuilder(
        identity=context.identity,
        restores=restores,
        blobs=cluster.blob_sharing,
        secrets=cluster.secrets.values,
        files=WorkloadFiles(
            files, context.blobs.path, name=str(context.identity.node), memory=memory_places(os.environ, os.geteuid())
        ),
        mounts=Mounts(
            context.clock, replica, runtimes.volumes, engine, files, context.blobs.path, updater.before_start
        ),
        previous_writers=PreviousWriters(lambda: replica.state, context.observed),
        state=lambda: replica.state,
        images=None if runtimes.docker is None else runtimes.docker.inventory,
    )


def _log_recorder(context: NodeContext, cluster: ClusterServices, runtimes: Runtimes) -> LogRecorder:
    return LogRecorder(
        store=LogStore(context.data_path / DIRECTORY_NAME, context.config.logs, context.clock.wall),
        clock=context.clock,
        runtimes=runtimes.by_kind,
        state=lambda: cluster.replica.state,
        open_finder=cluster.secrets.in_logs.finder,
        wasm_logs=runtimes.wasm.logs_dir,
        is_new_node=context.events.last_sequence == 0,
        export=context.log_export if context.config.telemetry.logs else None,
    )


class Workloads:
    """`restores` holds back replicas whose volume is being restored; `connect` reaches a port of any replica."""

    def __init__(  # noqa: PLR0913 - a composition root
        self,
        context: NodeContext,
        cluster: ClusterServices,
        runtimes: Runtimes,
        local: LocalAllocations,
        *,
        restores: RestoreLocks,
        traffic: Traffic,
        web_ports: PortHandover,
        connect: ConnectPort,
        egress: Egress,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._runtimes = runtimes
        self._connect, self._restores, self.egress = connect, restores, egress
        node, clock, replica, observed = context.identity.node, context.clock, cluster.replica, context.observed
        secrets = cluster.secrets
        engine = None if runtimes.docker is None else runtimes.docker.volume_data
        self._updater = _file_updater(context, cluster, runtimes)
        builder = _workload_builder(context, cluster, runtimes, restores, self._updater)
        self._logs = _log_recorder(context, cluster, runtimes)
        self.on_log_lines = self._logs.on_lines
        archive = LocalSearch(node, context.identity.name, self._logs)
        self._runner = ReplicaRunner(
            context, cluster, runtimes.by_kind, builder, traffic, self._logs, runtimes.docker, attached=local.attached
        )
        cluster.surround_leaving(self._runner.leaving)
        cluster.local_node.expect_runtimes(runtimes.by_kind)
        self.replicas = ClusterReplicas(local, cluster.peers, observed, cluster.reader, archive, self._confirm_writes)
        self.gpus = GpuWatch(
            context.identity.name,
            find_nvml,
            cluster.local_node.set_gpus,
            context.record,
            failed=lambda gpus: cluster.local_node.update(failed_gpus=gpus),
        )
        self.images = ImageService(
            node,
            clock,
            replica,
            cluster.mesh,
            secrets,
            runtimes.docker,
            others=cluster.other_nodes,
            alive=lambda: observed.nodes,
            egress=egress,
        )
        self.registries = RegistryEndpoints(self.images.logins, secrets.control, cluster.proposer, cluster.reader)
        self._survey = PathSurvey(node, cluster.mesh, cluster.other_nodes, engine)
        compose = None if runtimes.docker is None else runtimes.docker.compose
        self._adoption = ComposeAdoption(node, context.identity.name, clock, replica, compose, web_ports)
        self._seeder = Seeder(cluster.mesh, context.blobs, cluster.blob_sharing, self._updater)
        self._write_watcher = WriteWatcher(node, clock, replica, self._updater)
        self._reviews = review_rpc(cluster.mesh, self._updater.review)
        files = ProjectFiles(seed=self._seeder.rpc.call, review=self._reviews.call, sent_to=self._updater.sent_to)
        directories = f"{context.data_path.absolute()}{ROOT_SUFFIX}"
        self.storage = StorageService(node, clock, replica, self._survey.run, files, directories)
        self._volume_monitor = VolumeMonitor(
            node,
            clock,
            replica,
            observed,
            context.events,
            volumes=runtimes.volumes,
            engine=engine,
            restores=restores,
            fetch=cluster.blob_sharing.ensure,
        )

    @cached_property
    def _transfers(self) -> TransferContext:
        runtimes = self._runtimes
        return transfer_context(self._context, self._cluster, runtimes.docker, runtimes.volumes, self._runner.ownership)

    @cached_property
    def failover(self) -> Failover:
        """The local copies of the projects that fail over or keep history."""
        runner = self._runner
        return Failover(
            self._context,
            self._cluster,
            self._transfers,
            restores=self._restores,
            ownership=runner.ownership,
            guard=runner.failover,
            guard_changed=runner.reassign,
        )

    @cached_property
    def inspector(self) -> Inspector:
        """Checks pages and databases for updates."""
        return Inspector(self._context, self._cluster, self._runtimes, self.failover)

    async def _confirm_writes(self, hold: WriteHold) -> None:
        await self.failover.confirm(hold)

    def features(self, proxy: ProxyServer) -> tuple[Feature, Feature, Feature]:
        """Return the routes, mesh handlers, tasks and counters: those of replicas, of volumes and of failover."""
        node, cluster, runner, docker = self._context, self._cluster, self._runner, self._runtimes.docker
        context, failover = self._transfers, self.failover
        proxy.confirm_writes = failover.confirm
        proxy.set_local_confirmer(failover.confirms_at_once)
        proxy.set_permit_issuer(failover.grants.issue)
        volumes = volume_feature(
            node,
            cluster,
            context,
            docker=docker,
            ownership=runner.ownership,
            restores=self._restores,
            pool=failover.driver,
            history=failover.history,
        )
        return self._replica_feature(), volumes, failover.feature()

    def _replica_feature(self) -> Feature:
        cluster, runner, docker = self._cluster, self._runner, self._runtimes.docker
        survey = DiskSurvey(
            node=self._context.identity.node,
            name=self._context.identity.name,
            data_path=self._context.data_path,
            state=lambda: cluster.replica.state,
            failover=self.failover,
            images=None if docker is None else docker.inventory,
            engine_directories=tuple if docker is None else docker.storage_directories,
        )
        return Feature(
            routes=routes_of(
                DiskEndpoints(survey),
                LogsStatsEndpoints(self.replicas, cluster.reader, cluster.secrets.credentials.mask_text),
                ExecEndpoints(self.replicas),
                FileEndpoints(self.replicas, None if docker is None else docker.files),
                PortForwardEndpoints(self.replicas, self._connect),
                self.registries,
                ComposeProjectEndpoints(self._adoption),
            ),
            mesh_handlers={
                Purpose.PINNED_IMAGE: self.images.peers.serve,
                Purpose.INSPECTION: self.inspector.rpc.serve,
                Purpose.STORAGE: self._survey.serve,
                Purpose.SEED: self._seeder.rpc.serve,
                Purpose.SENT_FILES: self._reviews.serve,
                Purpose.LEASES: runner.singletons.rpc.serve,
                **({} if runner.file_keeper is None else {Purpose.OWN_FILES: runner.file_keeper.transfer.serve}),
            },
            early_tasks={
                "singleton leases": runner.singletons.run,
                "disconnect watch": runner.isolation.run,
                "stop order": runner.stop_order.run,
            },
            tasks={
                "volume monitor": self._volume_monitor.run,
                "tracked files": partial(self._updater.run, cluster.changes.decided),
                "writable files": partial(self._write_watcher.run, cluster.changes.decided),
                "volume ownership": runner.ownership.confirm,
                "database members": runner.members.run,
                "log archive": self._logs.run,
                "files of rehearsals": partial(self.inspector.files.run, cluster.changes.decided),
                **({} if runner.early is None else {"early creation": runner.early.run}),
                **self._container_tasks(),
                "GPU monitor": self.gpus.run,
                **self.images.tasks(cluster.changes.decided, self._context.config.store.unused_images_kept_s),
            },
            counters={
                "probes": runner.health.counts,
                "runtime_actions": runner.reconciler.counts,
                "log_lines": self._logs.counts,
            },
        )

    def _container_tasks(self) -> Tasks:
        context = self._context
        cluster = self._cluster
        docker = self._runtimes.docker
        if docker is None:
            return {}
        return {
            "host disks": partial(watch_host_disks, cluster.local_node, context.data_path, docker),
            "stray data": partial(self._runner.file_search.run, docker),
            "replaced containers": partial(
                kill_replaced_containers, context, docker, self._runner.failover, lambda: cluster.replica.state
            ),
        }

    async def start(self, nursery: trio.Nursery) -> None:
        """Start the components whose failure stops the node."""
        await nursery.start(self._runner.journal.run)
        await nursery.start(self._runner.health.run)
        await nursery.start(self._runner.probation.run)
        if self._runner.file_keeper is not None:
            await nursery.start(self._runner.file_keeper.run)
        await nursery.start(self._runner.reconciler.run)

    async def stop_dependants(self, limit_s: float) -> None:
        """Prepare for a shutdown of the host, at which Docker stops all containers at once."""
        await self._runner.stop_for_shutdown(limit_s)

    async def send_files_ahead(self, staying: Collection[NodeId]) -> None:
        """Prepare for a shutdown of the host, which the nodes in `staying` outlast."""
        if self._runner.file_keeper is not None:
            await self._runner.file_keeper.send_ahead(staying)

    def runtime_tasks(self) -> Tasks:
        """Return the tasks that watch the runtimes; start them once the reconciler has its assignments."""
        return {
            kind.value: partial(one.run, partial(self._runner.on_runtime_event, kind))
            for kind, one in self._runtimes.by_kind.items()
        }
