"""Decide which replicas must not start because their volume may belong to another node by now. No I/O."""

from collections.abc import Mapping
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import allocations_using
from node.core.services.permit import NO_PERMIT, Permit
from orca.model.ids import AllocationId, NodeId, StateRevision
from orca.model.volumes.views import MovePhase

_UNCONFIRMED: Final = "waiting for the cluster to confirm that this node still owns its data"
_PROMOTING: Final = "the standby of its volume is being promoted"


class OwnershipFence:
    """`served_at` is the state revision at which this node last let another one take a complete copy.

    It is stored before that copy is made, because a restarted node may replay its log to an earlier revision.
    """

    def __init__(self, node: NodeId, served_at: StateRevision) -> None:
        self._node = node
        self._served_at = served_at
        self.is_confirmed = False
        """Whether the state has been up to date at some time since the node started."""

    def restrict(self, state: ClusterState, permits: Mapping[AllocationId, Permit]) -> Mapping[AllocationId, Permit]:
        """Return `permits` with the allocations that must wait. Running containers are not affected."""
        held = {
            name: replace(permits.get(name, NO_PERMIT), must_wait=True, why=why)
            for name, why in self._reasons(state).items()
            if not permits.get(name, NO_PERMIT).is_over
        }
        return {**permits, **held} if held else permits

    def _reasons(self, state: ClusterState) -> dict[AllocationId, str]:
        switching = [
            one for one in state.volume_moves.values() if one.source == self._node and one.phase is MovePhase.SWITCHING
        ]
        found = self._hold(state, {name for one in switching if one.standby for name in one.volume_ids}, _PROMOTING)
        if self.is_confirmed:
            return found
        copied = (*switching, *(one for one in state.standbys.values() if one.source == self._node))
        doubtful = {name for one in copied for name in one.volume_ids}
        return found | self._hold(
            state, set(state.volumes) if state.revision < self._served_at else doubtful, _UNCONFIRMED
        )

    def _hold(self, state: ClusterState, volumes: set[str], why: str) -> dict[AllocationId, str]:
        return {one.id: why for one in allocations_using(state, self._node, volumes)} if volumes else {}
