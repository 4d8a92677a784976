"""Build the backup repository feature."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING

from consensus.scheduler.node_snapshot import NodeSnapshot, snapshot_nodes
from node.api.routing import routes_of
from node.app_data.backup_setup import Backups
from node.app_data.backups.diagnosis import BackupDiagnosis
from node.app_data.backups.repository.api_operations import RepositoryOperations
from node.app_data.backups.repository.local_data import LocalData, TrialRunner
from node.app_data.backups.repository.peer_rpc import BackupPeers
from node.app_data.backups.repository.runner import RepositoryRunner
from node.app_data.backups.repository.volume_reads import VolumeReads
from node.app_data.endpoints.backup_repository import RepositoryEndpoints
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime


def repository_feature(
    context: NodeContext,
    cluster: ClusterServices,
    docker: "DockerRuntime | None",
    backups: Backups,
    trials: TrialRunner,
) -> tuple[Feature, BackupDiagnosis]:
    """Return the feature, and the doctor's checks of all backup destinations."""
    identity, replica = context.identity, cluster.replica

    def live_nodes() -> list[NodeSnapshot]:
        return [one for one in snapshot_nodes(context.observed.nodes, replica.state.nodes) if one.record is not None]

    reads = VolumeReads(backups.volumes, context.clock)
    data = LocalData(
        state=lambda: replica.state,
        volumes=backups.volumes,
        docker=docker,
        reads=reads,
        trials=trials,
        check=lambda: diagnosis.local_findings(),
    )
    runner = RepositoryRunner(
        cluster=identity.cluster,
        node=identity.node,
        directory=context.data_path / "restic",
        proposer=cluster.proposer,
        secrets=cluster.secrets.control,
        peers=BackupPeers(cluster.mesh, replica, data.handle),
        live_nodes=live_nodes,
        prepare=backups.collector.prepare,
        catch_up=cluster.reader.catch_up,
        record_event=context.record,
    )
    diagnosis: BackupDiagnosis = BackupDiagnosis(runner, context.config.backup, identity.name)
    tasks: dict[str, Callable[[], Awaitable[None]]] = {
        "backup repository": partial(runner.run, cluster.changes.decided),
        "backup snapshots": reads.run,
    }
    if docker is not None:
        tasks["backup trials"] = partial(trials.remove_leftovers, docker)
    routes = routes_of(RepositoryEndpoints(RepositoryOperations(runner, backups.volumes)))
    return Feature(routes=routes, mesh_handlers={Purpose.BACKUP: runner.peers.serve}, tasks=tasks), diagnosis
