"""Decide which replicas may use the volumes of a project that fails over. No I/O; shared with the simulator."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.failover_records import UNATTACHED, FailoverGroup
from consensus.state.volume_groups import allocations_using
from node.core.permit import NO_PERMIT, Permit
from orca.model.ids import AllocationId, NodeId, ProjectName
from orca.model.storage import local_volumes

ISOLATION_S: Final = 30.0
_ISOLATED: Final = Permit(
    is_over=True, why="its node reaches neither a standby nor the quorum, so another may have taken over"
)
_OVER_BUDGET: Final = Permit(is_over=True, why="its copy of the project has used up its space; see `orca status`")


class MountedVolumes(NamedTuple):
    """The volumes of `group` that are in their places, with the data of `epoch`."""

    group: str
    epoch: int
    volumes: frozenset[str]


def must_stop_writers(group: FailoverGroup, standby_silence_s: float, quorum_silence_s: float) -> bool:
    """Return whether an owner should assume that it has been replaced. No confirmed write depends on this."""
    may_be_replaced = bool(group.witnesses) and group.settings.needs_standby
    return may_be_replaced and min(standby_silence_s, quorum_silence_s) >= ISOLATION_S


class StartGate:
    """The members keep `mounted`, `isolated` and `over_budget` current."""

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
        held = dict(permits)
        self._stopped = {name: permit for name, permit in self._stopped.items() if name in state.allocations}
        for group in state.failover.values():
            for allocation in allocations_using(state, self._node, group.volume_ids | group.closed_ids):
                spec, permit = state.spec_of(allocation), permits.get(allocation.id, NO_PERMIT)
                if group.project in self.isolated and not spec.is_job:
                    self._stopped[allocation.id] = _ISOLATED
                elif allocation.id in self.over_budget.get(group.project, ()):
                    self._stopped[allocation.id] = _OVER_BUDGET
                volumes = {volume.id for volume in local_volumes(spec, allocation.slot)}
                if allocation.id in self._stopped:
                    held[allocation.id] = self._stopped[allocation.id]
                elif not permit.is_over and (why := self._reason(state, group, volumes)):
                    held[allocation.id] = replace(permit, must_wait=True, why=why)
        return held

    def _reason(self, state: ClusterState, group: FailoverGroup, volumes: set[str]) -> str:
        if group.is_switching_over or group.owner != self._node:
            return "its volumes are moving to another node"
        if volumes & group.closed_ids:
            is_removal = group.change is not None and group.change.is_removal
            return f"its volumes are moving {'out of' if is_removal else 'into'} the failover pool"
        if group.project in self.over_budget:
            return _OVER_BUDGET.why
        mounted, pooled = self.mounted.get(group.project), sorted(volumes & group.volume_ids)
        is_current = mounted is not None and (mounted.group, mounted.epoch) == (group.id, group.epoch)
        is_recorded = all(name not in state.volumes or _is_recorded(state, name, self._node) for name in pooled)
        if mounted is not None and is_current and is_recorded and mounted.volumes.issuperset(pooled):
            return _ISOLATED.why if group.project in self.isolated else ""
        return "waiting for its volumes to be mounted from the failover pool"


def _is_recorded(state: ClusterState, volume: str, node: NodeId) -> bool:
    return state.volumes[volume].fingerprint(node) != UNATTACHED
