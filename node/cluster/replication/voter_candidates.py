"""Combine what is known about each node into the input of voter selection. No I/O."""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final

from consensus.log_store_interface import Membership
from consensus.raft import PeerProgress
from consensus.state.cluster import ClusterState
from consensus.state.records.nodes import NodeRecord
from consensus.subgroup import Peer, RaftRole
from node.cluster.membership.gossip_node_types import GossipNode
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts
from orca.model.nodes.members import MemberState
from orca.model.replicas.allocation import DesiredStatus

REPLICAS_PER_CORE: Final = 8.0
"""Replicas per core at which voter selection considers a node fully loaded."""
_LEAVING = frozenset({MemberState.LEAVING, MemberState.LEFT})


def seat_of(node: NodeId, membership: Membership) -> RaftRole:
    """Return the node's role in the Raft group."""
    if node in membership.voters:
        return RaftRole.VOTER
    return RaftRole.LEARNER if node in membership.learners else RaftRole.NONE


def may_vote(record: NodeRecord | None) -> bool:
    """Return whether a node may become a voter: it must be an admitted member, not a worker."""
    return record is not None and record.role is NodeRole.MEMBER


def make_peers(  # noqa: PLR0913 - one argument per source of node data
    nodes: Mapping[NodeId, NodeRecord],
    seen: Mapping[NodeId, GossipNode],
    membership: Membership,
    progress: Mapping[NodeId, PeerProgress],
    *,
    own: NodeId,
    unseen_for_s: float,
    loads: Mapping[NodeId, float],
    learner_for_s: Mapping[NodeId, float],
    excused: Collection[NodeId] = (),
    silent_for_s: Mapping[NodeId, float] | None = None,
    unfit: Collection[NodeId] = (),
    undialable: Collection[NodeId] = (),
) -> list[Peer]:
    """Return all nodes of the cluster as seen by the leader.

    Only admitted members in `nodes` are eligible. `excused` nodes are about to leave, and `unfit` ones are temporarily
    ineligible. A node unknown to gossip counts as dead for `unseen_for_s`, the time this leader has been watching. A
    group member in `silent_for_s` counts as dead regardless of gossip.
    """
    peers = []
    for node in sorted({*nodes, *membership.members}):
        sight = seen.get(node)
        is_alive = node == own or (sight is not None and sight.is_alive)
        age_s = unseen_for_s if sight is None else sight.state_age_s
        silent_s = 0.0 if silent_for_s is None else silent_for_s.get(node, 0.0)
        is_silent = is_alive and silent_s > 0
        if is_silent:
            is_alive, age_s = False, silent_s
        one, record = progress.get(node), nodes.get(node)
        peers.append(
            Peer(
                node=node,
                zone="" if sight is None else sight.zone,
                seat=seat_of(node, membership),
                is_alive=is_alive,
                alive_for_s=age_s if is_alive else 0.0,
                dead_for_s=0.0 if is_alive else age_s,
                load=loads.get(node, 0.0),
                lag=0 if node == own else (None if one is None else one.lag),
                has_caught_up=node == own or (one is not None and one.has_caught_up),
                is_leaving=(sight is not None and sight.state in _LEAVING) or record is None or node in excused,
                may_vote=may_vote(record),
                is_witness=record is not None and record.is_witness,
                is_silent=is_silent,
                is_fit=node not in unfit,
                is_dialable=node not in undialable,
                learner_for_s=learner_for_s.get(node, 0.0),
            )
        )
    return peers


def loads_of(state: ClusterState, facts: Mapping[NodeId, NodeFacts]) -> dict[NodeId, float]:
    """Return each node's load from 0 to 1, based on its replicas per core."""
    replicas = Counter(one.node for one in state.allocations.values() if one.desired is DesiredStatus.RUNNING)
    cores = {node: max(1.0, one.cpu_milli / 1000) for node, one in facts.items()}
    return {node: min(1.0, count / (REPLICAS_PER_CORE * cores.get(node, 1.0))) for node, count in replicas.items()}
