"""The volumes of a project that fails over, as replicated data. `consensus.failover` has its rules."""

from collections.abc import Collection

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.interface import ReplicatedData, StandbyCopy
from consensus.state.records.failover import FailoverGroup
from orca.model.ids import NodeId


class ProjectVolumes(ReplicatedData):
    """The volumes in the pool of one project."""

    def __init__(self, state: ClusterState, group: FailoverGroup) -> None:
        self._state, self._group = state, group
        self.volumes, self.owner = group.volume_ids, group.owner

    def standbys(self) -> list[StandbyCopy]:
        """Return the other members. Only the copy of a guarantor is known to be complete."""
        nodes = self._state.nodes
        return [
            StandbyCopy(node, nodes[node].name if node in nodes else node, is_complete=node in self._group.guarantors)
            for node in self._group.standbys
        ]

    def has_every_write(self, nodes: Collection[NodeId]) -> bool:
        """Return whether `nodes` include the owner, or all guarantors."""
        return self.owner in nodes or (self._group.is_protected and all(one in nodes for one in self._group.guarantors))

    def takeover_command(self, volume: str) -> str:
        """Return the forced switchover, which applies to all volumes."""
        del volume
        return f"orca switchover {self._group.project} --to NODE --accept-loss"
