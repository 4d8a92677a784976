"""Assemble the components that move volumes and keep standbys."""

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING

from node.api.routing import routes_of
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.backups.volumes import VolumeData
from node.app_data.endpoints.failover import SwitchoverEndpoints
from node.app_data.endpoints.volumes import VolumeAdminEndpoints
from node.app_data.failover.replication_monitor import monitor_databases, monitor_projects
from node.app_data.failover.switchover import Switchovers
from node.app_data.history.rpc import HistoryRpc, pin_last_data
from node.app_data.pool_members.driver import PoolDriver
from node.app_data.pool_members.preparation import gather_volumes
from node.app_data.standby_readiness import StandbyReadiness
from node.app_data.volumes.file_standby_reconciler import FileStandbyReconciler
from node.app_data.volumes.transfer.cleanup import clean_up
from node.app_data.volumes.transfer.context import TransferContext
from node.app_data.volumes.transfer.driver import TransferDriver
from node.app_data.volumes.transfer.events import TransferEvents
from node.app_data.volumes.transfer.file_standby_jobs import FileStandbyJobs
from node.app_data.volumes.transfer.job_policy import JobKind
from node.app_data.volumes.transfer.local_volumes import LocalVolumes
from node.app_data.volumes.transfer.move_jobs import MoveJobs
from node.app_data.volumes.transfer.ownership_check import OwnershipCheck
from node.app_data.volumes.transfer.sender import Sender
from node.app_data.volumes.transfer.writer_pause import WriterPause
from node.app_data.volumes.volume_inventory import VolumeInventory
from node.app_data.volumes.volume_operations import VolumeOperations
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.runtime.pause_lock import PauseLock
from orca.model.spec.service import RuntimeKind, ServiceSpec, blobs_of

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime


def transfer_context(
    node: NodeContext,
    cluster: ClusterServices,
    docker: DockerRuntime | None,
    volumes: Mapping[RuntimeKind, VolumeData],
    ownership: OwnershipCheck,
) -> TransferContext:
    """Return what the components that copy volumes share."""
    return TransferContext(
        node=node.identity.node,
        name=node.identity.name,
        clock=node.clock,
        ids=node.ids,
        replica=cluster.replica,
        observed=node.observed,
        mesh=cluster.mesh,
        volumes=LocalVolumes(
            docker.volume_paths if docker else None,
            node.data_path / "volumes",
            volumes,
            lambda: cluster.replica.state,
        ),
        record=node.record,
        directory=ownership.directory,
    )


def volume_feature(  # noqa: PLR0913 - a composition root
    node: NodeContext,
    cluster: ClusterServices,
    context: TransferContext,
    *,
    docker: DockerRuntime | None,
    ownership: OwnershipCheck,
    restores: RestoreLocks,
    pool: PoolDriver,
    history: HistoryRpc,
) -> Feature:
    """Return the routes, mesh handlers and tasks."""

    async def fetch(spec: ServiceSpec) -> None:
        await cluster.blob_sharing.ensure(blobs_of(spec))
        if docker is not None and spec.runtime is RuntimeKind.DOCKER:
            await docker.fetch_image(spec, lambda _progress: None)

    pause = WriterPause(docker.url if docker else "", context.directory, docker.pause_lock if docker else PauseLock())
    sender = Sender(context, ownership, pause, restores)
    moves, standbys = MoveJobs(context, sender, fetch), FileStandbyJobs(context)
    driver = TransferDriver(
        context,
        {
            JobKind.RECEIVE: moves.receive,
            JobKind.AWAIT_HEALTH: moves.await_health,
            JobKind.WATCH_TARGET: moves.watch_target,
            JobKind.DRAIN: moves.drain,
            JobKind.REFRESH: standbys.refresh,
            JobKind.PROMOTE: standbys.promote,
            JobKind.CLEAN_UP: partial(clean_up, context, in_pool=pool.clean_up),
        },
    )
    cluster.changes.on_state.subscribe(driver.on_state)
    inventory = VolumeInventory(context, cluster.other_nodes)
    operations = VolumeOperations(context, cluster.proposer, cluster.reader, inventory, partial(pin_last_data, history))
    declared = FileStandbyReconciler(cluster.replica, operations)
    readiness = StandbyReadiness(cluster.local_node, lambda: context.state, fetch, node.data_path)
    decided = cluster.changes.decided
    monitored = (cluster.replica, node.observed, node.events, node.record, decided)
    return Feature(
        routes=routes_of(
            VolumeAdminEndpoints(operations),
            SwitchoverEndpoints(Switchovers(cluster.proposer, node.observed, cluster.replica.situation)),
        ),
        mesh_handlers={Purpose.VOLUME: sender.serve, Purpose.VOLUME_LIST: inventory.serve},
        early_tasks={"paused writers": pause.recover},
        tasks={
            "volume transfers": driver.run,
            "volume events": TransferEvents(context, node.events, lambda: declared.failures).run,
            "database monitor": partial(monitor_databases, *monitored),
            "failover monitor": partial(monitor_projects, *monitored),
            "declared standbys": partial(declared.run, decided),
            "standby readiness": readiness.run,
            "failover moves": partial(gather_volumes, context, operations, decided),
        },
    )
