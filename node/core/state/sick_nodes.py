"""Find the nodes that gossip has as alive, but that cannot do their work. No I/O.

A node is *sick* if it cannot exchange data with its peers in time, or cannot write to its own disk. Every node reaches
this verdict from the same facts, and needs no word from a node whose links have failed. Work can only move to a node
that is better off, so a fault that half of the nodes have makes none of them sick.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts

LINK_FAILED_S: Final = 12.0
"""How long a link has failed when a node reports it."""
UNSTEADY_S: Final = 20.0
"""A failed link is remembered through an absence of this length, and a node counts as just returned for as long."""
DISK_CHECK_S: Final = 4.0
"""How often a node looks at its disks."""


class Sickness(NamedTuple):
    """What is wrong with a node. The fault may have lasted for `unreported_s` before it appeared in any facts."""

    reason: str
    unreported_s: float = 0.0


def symptoms_of(facts: NodeFacts) -> object:
    """Return the facts whose change calls for a new verdict."""
    return facts.failed_links, facts.store_problem, facts.disk_problem


def sick_nodes(alive: Mapping[NodeId, NodeFacts], returned: Collection[NodeId] = ()) -> dict[NodeId, Sickness]:
    """Return the sick ones among the nodes that are `alive`. Gossip had lost those that have just `returned`."""
    cut_off = _cut_off_nodes(alive, returned)
    unwritable = {}
    for node, facts in alive.items():
        if facts.store_problem:
            unwritable[node] = Sickness(f"its store rejects writes: {facts.store_problem}")
        elif facts.disk_problem:
            unwritable[node] = Sickness(facts.disk_problem, DISK_CHECK_S)

    for sick in (unwritable | cut_off, cut_off):
        if 2 * len(sick) < len(alive):
            return sick
    return {}


def _cut_off_nodes(alive: Mapping[NodeId, NodeFacts], returned: Collection[NodeId]) -> dict[NodeId, Sickness]:
    """Return few nodes without which all the others reach each other.

    A failed link does not show which of its ends is at fault. So the node with the most such links is given up first,
    and among equals, one that has just returned, or else the one that is missed least.
    """
    reported: set[tuple[NodeId, NodeId]] = set()
    for node, facts in alive.items():
        # Its report may be from its absence. If the links still fail, their other ends report that too.
        if node not in returned:
            reported.update((min(node, peer), max(node, peer)) for peer in facts.failed_links if peer in alive)

    links = sorted(reported)
    cut_off = {}
    while links:
        counts = Counter(node for link in links for node in link)
        worst = min(counts, key=lambda node: (-counts[node], node not in returned, _importance(alive[node]), node))
        cut_off[worst] = Sickness(
            "its connections to other nodes fail or are too slow; see `orca doctor`", LINK_FAILED_S
        )
        links = [link for link in links if worst not in link]
    return cut_off


def _importance(facts: NodeFacts) -> tuple[bool, int, bool]:
    """Return whether a node takes work, how many projects it sends to standbys, and whether it is the leader."""
    reports = () if facts.pool is None else facts.pool.copies.values()
    owned = sum(bool(report.following or report.failures) for report in reports)
    return facts.accepts_work, owned, bool(facts.voters)
