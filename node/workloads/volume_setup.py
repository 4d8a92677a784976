"""Assemble the components that move volumes and keep standbys."""

from functools import partial

from node.api.routing import routes_of
from node.cluster.backup.restore_locks import RestoreLocks
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.runtime.pause_gate import PauseGate
from node.workloads.endpoints.switchover import SwitchoverEndpoints
from node.workloads.endpoints.volumes import VolumeAdminEndpoints
from node.workloads.postgres.monitor import monitor_databases
from node.workloads.runtime_factory import Runtimes
from node.workloads.storage.standby_reconciler import StandbyReconciler
from node.workloads.storage.transfer.cleanup import clean_up
from node.workloads.storage.transfer.context import TransferContext
from node.workloads.storage.transfer.driver import TransferDriver
from node.workloads.storage.transfer.events import TransferEvents
from node.workloads.storage.transfer.job_policy import JobKind
from node.workloads.storage.transfer.local_volumes import LocalVolumes
from node.workloads.storage.transfer.move_jobs import MoveJobs
from node.workloads.storage.transfer.ownership_check import OwnershipCheck
from node.workloads.storage.transfer.sender import Sender
from node.workloads.storage.transfer.standby_jobs import StandbyJobs
from node.workloads.storage.transfer.writer_pause import WriterPause
from node.workloads.storage.volume_inventory import VolumeInventory
from node.workloads.storage.volume_operations import VolumeOperations
from orca.model.spec import RuntimeKind, ServiceSpec, blobs_of


def volume_feature(
    node: NodeContext,
    cluster: ClusterServices,
    runtimes: Runtimes,
    ownership: OwnershipCheck,
    restores: RestoreLocks,
) -> Feature:
    """Return the routes, mesh handlers and tasks."""
    docker = runtimes.docker
    context = TransferContext(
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
            runtimes.volumes,
            lambda: cluster.replica.state,
        ),
        record=node.record,
        directory=ownership.directory,
    )

    async def fetch(spec: ServiceSpec) -> None:
        await cluster.blob_sharing.ensure(blobs_of(spec))
        if docker is not None and spec.runtime is RuntimeKind.DOCKER:
            await docker.fetch_image(spec, lambda _progress: None)

    pause = WriterPause(docker.url if docker else "", context.directory, docker.pause_gate if docker else PauseGate())
    sender = Sender(context, ownership, pause, restores)
    moves, standbys = MoveJobs(context, sender, fetch), StandbyJobs(context)
    driver = TransferDriver(
        context,
        {
            JobKind.RECEIVE: moves.receive,
            JobKind.AWAIT_HEALTH: moves.await_health,
            JobKind.WATCH_TARGET: moves.watch_target,
            JobKind.DRAIN: moves.drain,
            JobKind.REFRESH: standbys.refresh,
            JobKind.PROMOTE: standbys.promote,
            JobKind.CLEAN_UP: partial(clean_up, context),
        },
    )
    cluster.changes.on_state.subscribe(driver.on_state)
    inventory = VolumeInventory(context, cluster.other_nodes)
    operations = VolumeOperations(context, cluster.proposer, cluster.reader, inventory)
    declared = StandbyReconciler(cluster.replica, operations)
    return Feature(
        routes=routes_of(VolumeAdminEndpoints(operations), SwitchoverEndpoints(cluster.proposer, node.observed)),
        mesh_handlers={Purpose.VOLUME: sender.serve, Purpose.VOLUME_LIST: inventory.serve},
        early_tasks={"paused writers": pause.recover},
        tasks={
            "volume transfers": driver.run,
            "volume events": TransferEvents(context, node.events, lambda: declared.failures).run,
            "database monitor": partial(monitor_databases, cluster.replica, node.observed, node.events, node.record),
            "declared standbys": declared.run,
        },
    )
