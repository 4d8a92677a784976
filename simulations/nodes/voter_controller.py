"""Maintain the voter set on the leader, as `node.cluster.replication.voter_controller` does."""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.subgroup import SubgroupConfig
from node.cluster.membership.gossip_node_types import GossipNode
from node.cluster.replication.voter_candidates import loads_of
from node.cluster.replication.voter_policy import VoterPolicy, membership_change_of
from node.core.state.observed_state import ObservedTable
from orca.model.ids import NodeId
from simulations.nodes.process_lifetime import ProcessLifetime
from simulations.nodes.raft_replica import ReplicaHost

INTERVAL_S: Final = 1.0


class VoterController:
    """Checks the Raft group once per second while this node is the leader."""

    def __init__(
        self,
        life: ProcessLifetime,
        replica: ReplicaHost,
        observed: ObservedTable,
        seen: Callable[[], Mapping[NodeId, GossipNode]],
    ) -> None:
        self._lifetime = life
        self._replica = replica
        self._observed = observed
        self._seen = seen
        self._policy = VoterPolicy(replica.node, SubgroupConfig(), life.world.now)

    def start(self) -> None:
        """Start the periodic check."""
        self._lifetime.every(INTERVAL_S, self._check)

    def _check(self) -> None:
        if self._policy.track_leadership(is_leader=self._replica.is_leader, now=self._lifetime.world.now):
            self._change_group()

    def _change_group(self) -> None:
        replica, now = self._replica, self._lifetime.world.now
        loads = loads_of(replica.state, self._observed.nodes)
        machine = replica.machine
        peers = self._policy.peers(
            replica.state.nodes, self._seen(), machine.membership, machine.progress(), loads, now
        )
        change = self._policy.relief_of_blind_leader(peers, machine.progress(), now) or self._policy.next_change(peers)
        if change is None:
            return
        asked = membership_change_of(change)
        if asked is None:
            replica.transfer(change.node)
        else:
            replica.change(asked)
        self._policy.applied(change, now)
