"""Decide whether an allocation can stay on its node.

When a node becomes unreachable, its allocations count as present but unhealthy for `replace_after`. After that they are
*lost*: they no longer count, and replacements are placed. Their desired status stays running, so a partitioned node
keeps running them. When it returns they are reconciled normally: of two in one slot the healthy one stays, the newer
if both are healthy, and the original if neither is known to have been ready.

Containers outlive their daemon. While the host of an unreachable node still responds, they are therefore not lost
before `RESTART_GRACE_MS` has passed. WebAssembly replicas and singletons end with the daemon and get no grace period.

A lone worker would do its work twice, so it is not replaced at all while its host is known to be up, whether the daemon
or the engine is down (`waits_for_host`). On a host that is cut off it is lost like any other; only a singleton stops.

A leader cannot know how long a node that it has never heard from has been silent, so after a full power outage it waits
`UNHEARD_MS` before it considers any node gone.

Allocations *leave* a node that is draining or that no longer matches their labels or placement. They are replaced like
outdated ones, start-first. If old and new cannot run side by side, the old one stops only when another node could take
the new one. Jobs run to completion. When a drain's deadline passes, all remaining allocations are *ousted*.

An allocation whose GPU has failed leaves even if no other node could take it, because its node may have another GPU.

When a live node loses its engine, its containers may or may not still run, and nothing can stop them. After
`RESTART_GRACE_MS`, those that can safely exist twice are *stranded*: they leave if another node could take them, and
their replacement does not wait for them to stop. The same goes for a node that is sick (`node.core.state.sick_nodes`).
"""

import enum
import math
from collections.abc import Callable, Iterator, Mapping, Set
from typing import Final

import msgspec

from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import misplacement
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.state.cluster import ClusterState, ServiceRecord
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, AllocationStatus, DesiredStatus
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import pinned_volumes, written_volumes

UNHEARD_MS: Final = 30_000
RESTART_GRACE_MS: Final = 20_000
"""Covers a daemon's start on a busy host."""


class PlacementStatus(enum.Enum):
    """An allocation's status relative to its node."""

    THERE = "there"
    SILENT = "silent"
    LOST = "lost"
    LEAVING = "leaving"
    OUSTED = "ousted"


class NodeAvailabilityView(msgspec.Struct, frozen=True, kw_only=True):
    """The nodes at one moment. `away` maps each unreachable node to the time it went silent."""

    now_ms: WallMs
    fleet: NodeTable
    away: Mapping[NodeId, WallMs] = {}
    host_responses: Mapping[NodeId, WallMs] = {}
    hosts_up: Set[NodeId] = frozenset()
    runtime_outages: Mapping[tuple[NodeId, RuntimeKind], WallMs] = {}

    @property
    def sites(self) -> Mapping[NodeId, NodeSnapshot]:
        """The live nodes."""
        return self.fleet.by_id

    def is_undisturbed(self, record: ServiceRecord) -> bool:
        """Return whether all of the service's allocations can stay where they are, which is the common case."""
        wanted = record.spec.placement
        asks = wanted.labels or wanted.constraints or wanted.node is not None or wanted.spread is not None
        has_gpu_at_risk = record.spec.resources.gpu is not None and any(
            site.facts.failed_gpus for site in self.sites.values()
        )
        return not (asks or self.away or self.runtime_outages or self.fleet.is_draining or has_gpu_at_risk)

    def lost_at_ms(self, record: ServiceRecord, one: Allocation) -> WallMs | None:
        """Return when an allocation becomes lost, or None if it currently will not."""
        since, after_s = self.away.get(one.node), record.spec.disconnect.replace_after_s
        if since is None or after_s is None or self.waits_for_host(record, one):
            return None
        after_ms = math.ceil(after_s * 1000)
        responded_at_ms = self.host_responses.get(one.node, since) if _outlives_daemon(record.spec) else since
        return WallMs(max(since + after_ms, min(responded_at_ms + after_ms, since + RESTART_GRACE_MS)))

    def waits_for_host(self, record: ServiceRecord, replica: Allocation) -> bool:
        """Return whether `replica` may still run where nothing can stop it, and so must not be replaced."""
        spec = record.spec
        is_out_of_reach = replica.node in self.hosts_up or (replica.node, spec.runtime) in self.runtime_outages
        if not (is_out_of_reach and is_lone_worker(spec) and _outlives_daemon(spec)):
            return False
        # A replica that writes data runs elsewhere only once that data has been taken over. A takeover stops all of
        # the project's replicas, and their output stays held until they are killed.
        is_taken_over = spec.fails_over and replica.desired is DesiredStatus.STOPPED
        return not (pinned_volumes(spec) or is_taken_over)

    def is_lost(self, record: ServiceRecord, one: Allocation) -> bool:
        """Return whether an allocation is lost."""
        at_ms = self.lost_at_ms(record, one)
        return at_ms is not None and self.now_ms >= at_ms

    def stranded_at_ms(self, record: ServiceRecord, one: Allocation) -> WallMs | None:
        """Return when an allocation is given up because its node's runtime is down, or None if it will not be."""
        if not self.runtime_outages:
            return None
        spec = (record.find(one.revision) or record.current).spec
        since, after_s = self.runtime_outages.get((one.node, spec.runtime)), record.spec.disconnect.replace_after_s
        if since is None or after_s is None or spec.is_job or spec.is_global or spec.singleton or written_volumes(spec):
            return None
        if self.waits_for_host(record, one):
            return None
        return WallMs(since + max(RESTART_GRACE_MS, math.ceil(after_s * 1000)))

    def is_stranded(self, record: ServiceRecord, one: Allocation) -> bool:
        """Return whether an allocation's runtime has been down for too long."""
        at_ms = self.stranded_at_ms(record, one)
        return at_ms is not None and self.now_ms >= at_ms

    def is_evicted(self, record: ServiceRecord, one: Allocation) -> bool:
        """Return whether an allocation must leave its live node for a reason that no revision changes."""
        site = self.sites.get(one.node)
        return site is not None and (
            site.is_draining or self.is_stranded(record, one) or self._has_failed_gpu(record, one)
        )

    def drain_deadline_ms(self, one: Allocation) -> WallMs | None:
        """Return the drain deadline that applies to an allocation, if any."""
        site = self.sites.get(one.node)
        if site is None or not site.is_draining or site.record is None or site.record.drain is None:
            return None
        return site.record.drain.deadline_at_ms

    def move_reason(self, record: ServiceRecord, one: Allocation) -> str:
        """Return why an allocation must leave its live node, or an empty string."""
        site = self.sites.get(one.node)
        if site is None:
            return ""
        if site.is_draining:
            return "the node is draining"
        if self._has_failed_gpu(record, one):
            return "its GPU has failed"
        if self.is_stranded(record, one):
            return site.facts.refusal or "the node's runtime is down"
        return misplacement(record.spec, site) or ("another node suits it better" if one.moves_to is not None else "")

    def _has_failed_gpu(self, record: ServiceRecord, one: Allocation) -> bool:
        failed = self.sites[one.node].facts.failed_gpus
        return not record.spec.is_job and any(gpu in failed for gpu in one.gpus)

    def classify(self, record: ServiceRecord, one: Allocation, *, may_go: Callable[[], bool]) -> PlacementStatus:
        """Classify `one`. `may_go` returns whether a stop-first allocation can be replaced elsewhere."""
        if one.node in self.away:
            return PlacementStatus.LOST if self.is_lost(record, one) else PlacementStatus.SILENT
        if not self.move_reason(record, one):
            return PlacementStatus.THERE
        if one.desired is DesiredStatus.STOPPED and self.is_stranded(record, one):
            return PlacementStatus.LOST
        at_ms = self.drain_deadline_ms(one)
        if at_ms is not None and self.now_ms >= at_ms:
            return PlacementStatus.OUSTED
        if record.spec.is_job or not (self._has_failed_gpu(record, one) or may_go()):
            return PlacementStatus.THERE
        return PlacementStatus.LEAVING

    def wake_times(self, record: ServiceRecord, allocations: Iterator[Allocation]) -> Iterator[WallMs]:
        """Yield the future times at which an allocation's classification changes."""
        for one in allocations:
            for at_ms in (self.lost_at_ms(record, one), self.stranded_at_ms(record, one), self.drain_deadline_ms(one)):
                if at_ms is not None and at_ms > self.now_ms:
                    yield at_ms


def is_lone_worker(spec: ServiceSpec) -> bool:
    """Return whether the service has one replica that no client waits for, such as a scheduler or a queue's consumer.

    Beside a second replica it would do its work twice. A user who asks for start-first, or for a staged rollout,
    accepts that.
    """
    deploy = spec.deploy
    is_overlap_wanted = deploy.allows_overlap or deploy.strategy is not DeployStrategy.ROLLING
    is_single = spec.replicas == 1 and not (spec.is_job or spec.is_global)
    return is_single and not (spec.ports or spec.routes or is_overlap_wanted)


def _outlives_daemon(spec: ServiceSpec) -> bool:
    return spec.runtime is RuntimeKind.DOCKER and spec.singleton is None


def unreachable_nodes(state: ClusterState, beliefs: ObservedState, leads_since_ms: WallMs) -> dict[NodeId, WallMs]:
    """Return the unreachable cluster nodes and the time since which each has been silent."""
    unheard = WallMs(leads_since_ms + UNHEARD_MS)
    silent = state.nodes.keys() - beliefs.nodes.keys()
    return {node: beliefs.departed.get(node, unheard) for node in sorted(silent)}


class ReachableStatuses:
    """A status lookup that hides stale statuses from unreachable nodes."""

    def __init__(self, statuses: Mapping[AllocationId, AllocationStatus], away: Mapping[NodeId, WallMs]) -> None:
        self._statuses = statuses
        self._away = away

    def get(self, name: AllocationId) -> AllocationStatus | None:
        """Return the status, unless it is non-terminal and its node is unreachable."""
        status = self._statuses.get(name)
        if status is None or (status.node in self._away and status.phase not in TERMINAL_PHASES):
            return None
        return status
