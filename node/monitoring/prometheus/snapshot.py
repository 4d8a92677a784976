"""Collect a snapshot of this node's metrics."""

from collections.abc import Callable, Mapping
from typing import Final, Protocol

import msgspec
import trio

from consensus.driver import ReplicaDriver
from consensus.scheduler.job_results import completed_elsewhere, status_or_result
from consensus.scheduler.reconciliation.global_services import expected_replicas
from consensus.state.cluster import ServiceRecord
from node.core.state.observed_state_watch import WatchedObservedTable
from node.mesh.driver import Mesh, MeshCounters, PeerStatus
from node.proxy.request_metrics import NO_TRAFFIC, ServiceTraffic
from node.proxy.shared_state import ProxyStats
from node.runtime.gpu.nvml import GpuReading
from node.store.lmdb_environment import Environment
from orca.model.ids import ServiceId, display_name
from orca.model.nodes.members import GossipReply, NodesReply
from orca.model.nodes.quorum import QuorumReply
from orca.model.replicas.allocation import DesiredStatus, Phase

SERVICES_PER_BATCH: Final = 100
type Counts = Mapping[tuple[str, ...], int]
"""Counts by label values."""


class ServiceMetrics(msgspec.Struct, frozen=True, kw_only=True):
    """The replica counts and rollout state of a service."""

    name: str
    wanted: int
    ready: int
    restarts: int
    rollout: str


class MetricsSnapshot(msgspec.Struct, frozen=True, kw_only=True):
    """All values of one scrape."""

    version: str
    node: str
    is_leader: bool
    last_index: int
    services: tuple[ServiceMetrics, ...]
    quorum: QuorumReply
    members: NodesReply
    gossip: GossipReply
    proxy: ProxyStats
    traffic: Mapping[str, ServiceTraffic]
    mesh: MeshCounters
    peers: tuple[PeerStatus, ...]
    store_used_bytes: int
    store_limit_bytes: int
    dropped_messages: int
    gpus: tuple[GpuReading, ...] = ()
    wrong_tokens: Mapping[tuple[str, str], int]
    """Counts by entry point (API or join) and outcome."""
    counts: Mapping[str, Counts]
    """Counts by metric family."""


class TokenFailureCounts(Protocol):
    """Counts invalid tokens at one entry point."""

    failures: int
    refused: int


class Sources(msgspec.Struct, frozen=True, kw_only=True):
    """The components that a snapshot reads."""

    version: str
    name: str
    replica: ReplicaDriver
    beliefs: WatchedObservedTable
    quorum: Callable[[], QuorumReply]
    members: Callable[[], NodesReply]
    gossip: Callable[[], GossipReply]
    proxy: Callable[[], ProxyStats]
    traffic: Callable[[], Mapping[ServiceId, ServiceTraffic]]
    mesh: Mesh
    environment: Environment
    gpus: Callable[[], tuple[GpuReading, ...]] = tuple
    guards: Mapping[str, TokenFailureCounts]
    counts: Mapping[str, Counts] = {}


async def take_snapshot(sources: Sources) -> MetricsSnapshot:
    """Collect the current values, yielding to the event loop between batches of services."""
    replica = sources.replica
    services: list[ServiceMetrics] = []
    for number, record in enumerate(list(replica.state.services.values()), 1):
        services.append(_numbers(sources, record))
        if not number % SERVICES_PER_BATCH:
            await trio.lowlevel.checkpoint()
    traffic: dict[str, ServiceTraffic] = {}
    for number, (name, one) in enumerate(list(sources.traffic().items()), 1):
        traffic[display_name(name)] = one.plus(NO_TRAFFIC)
        if not number % SERVICES_PER_BATCH:
            await trio.lowlevel.checkpoint()
    store = sources.environment.usage()
    return MetricsSnapshot(
        version=sources.version,
        node=sources.name,
        is_leader=replica.is_leader,
        last_index=replica.raft.last_index,
        services=tuple(services),
        quorum=sources.quorum(),
        members=sources.members(),
        gossip=sources.gossip(),
        proxy=sources.proxy(),
        traffic=traffic,
        mesh=msgspec.structs.replace(sources.mesh.counters),
        peers=sources.mesh.peers(),
        store_used_bytes=store.used_bytes,
        store_limit_bytes=store.limit_bytes,
        dropped_messages=replica.dropped_messages,
        gpus=sources.gpus(),
        counts={name: dict(counts) for name, counts in sources.counts.items()},
        wrong_tokens={
            (door, end): count
            for door, guard in sources.guards.items()
            for end, count in (("refused", guard.failures), ("limited", guard.refused))
        },
    )


def _numbers(sources: Sources, record: ServiceRecord) -> ServiceMetrics:
    placed = sources.replica.state.allocation_table.of_service(record.id).values()
    statuses = [
        status_or_result(record, one, sources.beliefs.statuses)
        for one in placed
        if one.desired is DesiredStatus.RUNNING
    ]
    gone = completed_elsewhere(record, placed)
    return ServiceMetrics(
        name=display_name(record.id),
        wanted=expected_replicas(sources.replica.state, record, placed, sources.beliefs.nodes),
        ready=gone + sum(one is not None and (one.is_ready or one.phase is Phase.COMPLETED) for one in statuses),
        restarts=sum(one.restarts for one in statuses if one is not None),
        rollout=record.rollout.state.value,
    )
