"""The sources of a node's metrics: the host, the cluster, replicas and peer clocks."""

import os
import shutil
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import count
from pathlib import Path

import psutil

from consensus.driver import ReplicaDriver
from node.cluster.membership.suspicion_reporting import SuspicionFilter
from node.cluster.pki.tls_credentials import NodeCredentials
from node.cluster.setup import ClusterServices
from node.core.host.disks import other_disks
from node.core.ingress.public_address.views import Nodes, address_failures
from node.store.event_recorder import EventRecorder
from node.store.lmdb_environment import Environment
from orca.model.ids import NodeId
from orca.model.monitoring.views import StatsView
from orca.model.nodes.members import GossipReply
from orca.model.replicas.allocation import Allocation
from orca.timing.clock_rng_ids import Clock

PEER_TIMEOUT_S = 5.0
CLUSTER_REFRESH_TURNS = 5

Measure = Callable[[Sequence[Allocation]], Awaitable[tuple[StatsView, ...]]]


class HostMetrics:
    """Metrics of this host and of the node's store."""

    def __init__(
        self,
        data_path: Path,
        environment: Environment,
        credentials: NodeCredentials,
        clock: Clock,
        gpus: Callable[[], Mapping[str, float]],
        pool: Callable[[], Mapping[str, float]] = dict,
        *,
        engine_directories: Callable[[], tuple[str, ...]] = tuple,
    ) -> None:
        self._engine_directories = engine_directories
        self._gpus = gpus
        self._pool = pool
        self._data_path = data_path
        self._environment = environment
        self._credentials = credentials
        self._clock = clock
        psutil.cpu_percent(None)  # start the first measurement interval

    def quick(self) -> Mapping[str, float]:
        """Return CPU and memory usage, and the latest GPU readings."""
        memory = psutil.virtual_memory()
        return {
            "node_cpu_share": psutil.cpu_percent(None) / 100,
            "node_memory_bytes": float(memory.total - memory.available),
            "node_memory_share": 1.0 - memory.available / memory.total,
            **self._gpus(),
        }

    def slow(self) -> Mapping[str, float]:
        """Return the disk, inode, pool, store and certificate metrics."""
        disk, inodes = shutil.disk_usage(self._data_path), os.statvfs(self._data_path)
        usage, life = self._environment.usage(), self._credentials.lifetime()
        found = {
            "disk_free_share": disk.free / disk.total if disk.total else 1.0,
            "store_share": usage.used_bytes / usage.limit_bytes,
            **self._pool(),
            **engine_disk_metrics(self._data_path, self._engine_directories()),
        }
        if inodes.f_files:
            found["inode_free_share"] = inodes.f_favail / inodes.f_files
        if life.not_before_ms is not None and life.not_after_ms is not None:
            left_ms = life.not_after_ms - self._clock.wall()
            found["certificate_left_share"] = left_ms / max(1, life.not_after_ms - life.not_before_ms)
        return found


def engine_disk_metrics(data_path: Path, directories: tuple[str, ...]) -> dict[str, float]:
    """Return the lowest free shares of the engine's disks; none if it has only the disk of `data_path`. Blocks."""
    disks = [disk for disk in other_disks(data_path, directories) if disk.total_bytes]
    counts = [os.statvfs(disk.path) for disk in disks]
    shares = {
        "engine_disk_free_share": [disk.free_bytes / disk.total_bytes for disk in disks],
        "engine_inode_free_share": [inodes.f_favail / inodes.f_files for inodes in counts if inodes.f_files],
    }
    return {name: min(values) for name, values in shares.items() if values}


class NodeMetrics:
    """Host metrics plus cluster health: spare voters, overdue backups and gossip.

    It also records an event for each member that stays suspect for long.
    """

    def __init__(
        self,
        host_metrics: HostMetrics,
        cluster: ClusterServices,
        backup_metrics: Callable[[], dict[str, float]],
        recorder: EventRecorder,
        clock: Clock,
        nodes: Nodes,
    ) -> None:
        self._nodes = nodes
        self._recorder = recorder
        self._clock = clock
        self._doubts = SuspicionFilter()
        self._host = host_metrics
        self._cluster = cluster
        self._backup_metrics = backup_metrics
        self._turns = count()
        self._known: dict[str, float] = {}

    def quick(self) -> Mapping[str, float]:
        """Return the metrics, refreshing the cluster's on every fifth call: hundreds of members take a millisecond."""
        if next(self._turns) % CLUSTER_REFRESH_TURNS == 0:
            spare = self._cluster.quorum.failure_tolerance()
            self._known = self._gossip_metrics()
            if spare is not None:
                self._known["voters_to_spare"] = float(spare)
            self._known |= self._backup_metrics()
            failures = address_failures(self._cluster.replica.state, self._nodes)
            if failures is not None:
                self._known["address_failures"] = float(failures)
        return {**self._host.quick(), **self._known}

    def _gossip_metrics(self) -> dict[str, float]:
        membership = self._cluster.membership
        for draft in self._doubts.new_events(membership.members(), membership.cut_off_observer()):
            self._recorder.add(draft)
        gossip = membership.describe(partial(GossipReply, observation=self._cluster.reader.observation()))
        refutes = self._doubts.recent_refutes(
            gossip.counts.get("refutes", 0), self._clock.now(), membership.peer_returned_at
        )
        return {"gossip_score": float(gossip.health_score), "gossip_refutes": float(refutes)}

    def slow(self) -> Mapping[str, float]:
        """Return the host's slow metrics."""
        return self._host.slow()


class LocalReplicaSource:
    """The replicas on this node."""

    def __init__(self, node: NodeId, replica: ReplicaDriver, measure: Measure) -> None:
        self._node = node
        self._replica = replica
        self._measure = measure

    def own(self) -> Sequence[Allocation]:
        """Return the allocations assigned to this node."""
        return list(self._replica.state.allocation_table.of_node(self._node).values())

    async def measure(self, replicas: Sequence[Allocation]) -> tuple[StatsView, ...]:
        """Return the current resource usage of `replicas`."""
        return await self._measure(replicas)
