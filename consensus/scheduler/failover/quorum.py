"""Count the voters that outlive a host. The nodes on one host fail together, so their votes do too. No I/O."""

from collections.abc import Collection, Mapping, Set

from consensus.raft.quorum import quorum_size
from consensus.scheduler.failover.obstacles import node_names
from consensus.state.cluster import ClusterState
from consensus.state.queries.witnesses import same_host
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts


class Voters:
    """The `voters` of the Raft group, among the nodes that are `alive`. Only the `working` ones can vote now."""

    def __init__(self, state: ClusterState, alive: Mapping[NodeId, NodeFacts], voters: Collection[NodeId]) -> None:
        self._state = state
        self._alive = alive
        self._voters = voters
        self.working = {node for node in voters if self._can_vote(node)}

    def keep_quorum(self, lost: Set[NodeId]) -> bool:
        """Return whether a quorum remains without the nodes `lost`."""
        return len(self.working - lost) >= quorum_size(len(self._voters))

    def survive_any_host(self) -> bool:
        """Return whether a quorum remains whichever host is lost."""
        return bool(self.working) and all(map(self.keep_quorum, self._by_host()))

    def fix(self) -> str:
        """Return how to make the quorum survive any host."""
        members = [node for node, record in self._state.nodes.items() if record.role is NodeRole.MEMBER]
        if len(members) < 3:
            return "add nodes with `orca nodes add` until three can vote; the third can be a small one with `--witness`"

        crowded = max(self._by_host(), key=len, default=frozenset())
        if len(crowded) > 1:
            names = node_names(self._state, sorted(crowded))
            return f"{names} vote from the same host; replace all but one of them with nodes on other hosts"

        broken = [node for node in members if not self._can_vote(node)]
        undialable = [node for node in members if node in self._alive and self._alive[node].dial_problem]
        if broken or undialable:
            return f"repair or replace {node_names(self._state, broken or undialable)}"
        return "let three nodes vote; see `orca quorum`"

    def _can_vote(self, node: NodeId) -> bool:
        return node in self._state.nodes and node in self._alive and not self._alive[node].store_problem

    def _by_host(self) -> list[frozenset[NodeId]]:
        return [same_host(self._state, node, self.working) for node in sorted(self.working)]
