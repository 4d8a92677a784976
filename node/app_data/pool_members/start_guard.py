"""Decide which replicas may use the volumes in the pool. No I/O; shared with the simulator."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.status import suspended_services
from consensus.state.queries.volumes.groups import allocations_using
from consensus.state.records.failover import UNATTACHED, FailoverGroup
from node.core.services.permit import NO_PERMIT, Permit
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, split_service_id
from orca.model.replicas.allocation import DesiredStatus
from orca.model.volumes.storage import local_volumes

ISOLATION_S: Final = 20.0
"""A worker whose broker stops with it often uses up its grace period too, which is 10 s by default."""
_ISOLATED: Final = Permit(
    is_over=True, why="its node reaches neither a standby nor the quorum, so another may have taken over"
)
_OVER_BUDGET: Final = Permit(is_over=True, why="its preview has used up its space; see `orca status`")
_SUSPENDED: Final = "it is suspended during an update; see `orca updates`"
_UNSTORED: Final = "its node cannot store the cluster's state; see `orca doctor`"


class MountedVolumes(NamedTuple):
    """The volumes of `group` that are in their places, with the data of `epoch`."""

    group: str
    epoch: int
    volumes: frozenset[str]


def must_stop_writers(group: FailoverGroup, standby_silence_s: float, quorum_silence_s: float) -> bool:
    """Return whether an owner should assume that it has been replaced.

    No confirmed write depends on this. It keeps the project's workers from running on two nodes for long.
    """
    # The entry that lets an owner go on alone also drops its guarantors. Until then, one of them could take over.
    may_be_replaced = bool(group.guarantors) and group.holds_responses
    return may_be_replaced and min(standby_silence_s, quorum_silence_s) >= ISOLATION_S


def hold_back_unstored(
    state: ClusterState, permits: Mapping[AllocationId, Permit], unstored: Iterable[AllocationId]
) -> Mapping[AllocationId, Permit]:
    """Return `permits`, in which those of the `unstored` allocations wait whose project fails over.

    A node with a full disk follows the state in memory, so a restart can take it back to before a takeover. It would
    then connect a replica of the new epoch to the former owner's database, and the new owner would confirm writes that
    it does not have. A stored allocation is safe, because Raft stores the commit index with each entry.
    """
    restricted = dict(permits)
    for allocation in sorted(unstored):
        group = state.failover.get(state.spec_of(state.allocations[allocation]).project)
        permit = permits.get(allocation, NO_PERMIT)
        if group is not None and group.holds_responses and not permit.is_over:
            restricted[allocation] = replace(permit, must_wait=True, why=_UNSTORED)
    return restricted


class StartGuard:
    """Holds back or stops this node's replicas. The driver keeps `mounted`, `isolated` and `over_budget` current."""

    def __init__(self, node: NodeId) -> None:
        self._node = node
        self.mounted: dict[ProjectName, MountedVolumes] = {}
        self.isolated: set[ProjectName] = set()
        self.over_budget: dict[ProjectName, tuple[AllocationId, ...]] = {}
        """The previews whose replicas must wait, each with those that still run and must stop."""
        self._stopped: dict[AllocationId, Permit] = {}

    def restrict(self, state: ClusterState, permits: Mapping[AllocationId, Permit]) -> Mapping[AllocationId, Permit]:
        """Return `permits` with the allocations that must wait, and those that must stop for good."""
        if not state.failover:
            return permits
        restricted = dict(permits)
        self._stopped = {name: permit for name, permit in self._stopped.items() if name in state.allocations}

        for group in state.failover.values():
            for allocation in allocations_using(state, self._node, group.volume_ids | group.closed_ids):
                spec = state.spec_of(allocation)
                if group.project in self.isolated and not spec.is_job:
                    self._stopped[allocation.id] = _ISOLATED
                elif allocation.id in self.over_budget.get(group.project, ()):
                    self._stopped[allocation.id] = _OVER_BUDGET

                permit = permits.get(allocation.id, NO_PERMIT)
                if allocation.id in self._stopped:
                    restricted[allocation.id] = self._stopped[allocation.id]
                elif not permit.is_over:
                    volumes = {volume.id for volume in local_volumes(spec, allocation.slot)}
                    reason = self._reason(state, group, volumes)
                    if reason:
                        restricted[allocation.id] = replace(permit, must_wait=True, why=reason)

        for service in suspended_services(state):
            for allocation in state.allocations_of(service):
                permit = restricted.get(allocation.id, NO_PERMIT)
                if allocation.node == self._node and not permit.is_over:
                    restricted[allocation.id] = replace(permit, must_wait=True, is_suspended=True, why=_SUSPENDED)
        return restricted

    def is_replaced(self, state: ClusterState, service: ServiceId, replica: AllocationId) -> bool:
        """Return whether a replica on this node is of a project that fails over, and that goes on without it."""
        project = split_service_id(service)[0]
        group = state.failover.get(project)
        if group is None or not group.holds_responses:
            return False
        if group.owner == self._node:
            # Nothing could start in the place of the owner's replicas, so they serve for as long as they can.
            return project in self.isolated
        allocation = state.allocations.get(replica)
        return allocation is None or allocation.desired is DesiredStatus.STOPPED

    def _reason(self, state: ClusterState, group: FailoverGroup, volumes: set[str]) -> str:
        """Return why a replica that mounts `volumes` must wait; empty if it may start."""
        if group.is_switching_over or group.owner != self._node:
            return "its volumes are moving to another node"
        if volumes & group.closed_ids:
            is_removal = group.change is not None and group.change.is_removal
            direction = "out of" if is_removal else "into"
            return f"its volumes are moving {direction} the failover pool"
        if group.project in self.over_budget:
            return _OVER_BUDGET.why

        # Before the mount, a replica would write to the directory beneath it, which no snapshot has.
        if not self._are_mounted(state, group, volumes & group.volume_ids):
            return "waiting for its volumes to be mounted from the failover pool"
        return _ISOLATED.why if group.project in self.isolated else ""

    def _are_mounted(self, state: ClusterState, group: FailoverGroup, volumes: set[str]) -> bool:
        """Return whether `volumes` are in their places with the data of the present epoch, and the state knows it."""
        mounted = self.mounted.get(group.project)
        if mounted is None or mounted.group != group.id or mounted.epoch != group.epoch:
            return False
        records = [state.volumes[name] for name in sorted(volumes) if name in state.volumes]
        are_recorded = all(record.fingerprint(self._node) != UNATTACHED for record in records)
        return are_recorded and mounted.volumes.issuperset(volumes)
