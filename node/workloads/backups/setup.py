"""Build the backup repository feature."""

from collections.abc import Awaitable, Callable
from functools import partial

from consensus.scheduler.node_snapshot import NodeSnapshot, snapshot_nodes
from node.api.routing import routes_of
from node.cluster.backup.diagnosis import BackupDiagnosis
from node.cluster.backup.repository.api_operations import RepositoryOperations
from node.cluster.backup.repository.peer_rpc import BackupPeers
from node.cluster.backup.repository.runner import RepositoryRunner
from node.cluster.backup_setup import Backups
from node.cluster.endpoints.backup_repository import RepositoryEndpoints
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.workloads.backups.local_data import LocalData
from node.workloads.backups.trial import Trials
from node.workloads.backups.volume_reads import VolumeReads
from node.workloads.runtime_factory import Runtimes


def repository_feature(
    context: NodeContext, cluster: ClusterServices, runtimes: Runtimes, backups: Backups
) -> tuple[Feature, BackupDiagnosis]:
    """Return the feature, and the doctor's checks of all backup destinations."""
    identity, replica = context.identity, cluster.replica

    def live_nodes() -> list[NodeSnapshot]:
        return [one for one in snapshot_nodes(context.observed.nodes, replica.state.nodes) if one.record is not None]

    trials = Trials(context, cluster, runtimes.bind_sources)
    reads = VolumeReads(backups.volumes, context.clock)
    data = LocalData(
        state=lambda: replica.state,
        volumes=backups.volumes,
        docker=runtimes.docker,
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
    if runtimes.docker is not None:
        tasks["backup trials"] = partial(trials.remove_leftovers, runtimes.docker)
    routes = routes_of(RepositoryEndpoints(RepositoryOperations(runner, backups.volumes)))
    return Feature(routes=routes, mesh_handlers={Purpose.BACKUP: runner.peers.serve}, tasks=tasks), diagnosis
