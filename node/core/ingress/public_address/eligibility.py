"""Rank the nodes to which clients can be sent. No I/O."""

import enum
from collections.abc import Mapping
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.nodes.ingress_facts import IngressFacts


class Rank(enum.IntEnum):
    """Clients go to the nodes of the lowest rank that any has, since an impaired ingress is better than none."""

    HEALTHY = 0
    RECOVERING = 1
    DRAINING = 2
    IMPAIRED = 3
    STOPPING = 4


class Candidate(NamedTuple):
    """A live node that accepts clients."""

    rank: Rank
    facts: IngressFacts

    def addresses(self, *, allow_private: bool) -> tuple[str, ...]:
        """Return its addresses for a zone."""
        return self.facts.addresses or (self.facts.private_addresses if allow_private else ())


def candidates(state: ClusterState, nodes: Mapping[NodeId, NodeFacts]) -> dict[NodeId, Candidate]:
    """Return the members among the live `nodes` whose ingress listens. Clients never go to a witness."""
    found = {}
    for node, record in state.nodes.items():
        facts = nodes[node].ingress if node in nodes else None
        if facts is None or facts.listen_problem or nodes[node].is_witness:
            continue
        if facts.is_stopping:
            rank = Rank.STOPPING
        elif facts.route_problem or not nodes[node].accepts_work:
            rank = Rank.IMPAIRED
        else:
            rank = Rank.DRAINING if record.availability is NodeAvailability.DRAINING else Rank.HEALTHY
        found[node] = Candidate(rank, facts)
    return found


def floating_candidates(found: Mapping[NodeId, Candidate], address: str) -> list[NodeId]:
    """Return the nodes that are best suited to hold a floating IP."""
    ranks = {
        node: (address in one.facts.floating_problems, one.rank)
        for node, one in found.items()
        if address in one.facts.floating
    }
    best = min(ranks.values(), default=None)
    return sorted(node for node, rank in ranks.items() if rank == best)
