"""The leader's view of each voter candidate, and their ranking."""

import enum
import math
from collections import Counter
from collections.abc import Iterable

import msgspec

from orca.model.ids import NodeId


class RaftRole(enum.Enum):
    """A node's role in the Raft group."""

    VOTER = "voter"
    LEARNER = "learner"
    NONE = "none"


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """One node of the cluster, as seen by the leader.

    `alive_for_s`: how long it has been continuously alive; 0 if it is dead.
    `dead_for_s`: how long it has been considered dead; 0 if it is alive.
    `load`: from 0 (idle) to 1 (full). `lag`: entries that it has yet to store; None if unknown.
    `has_caught_up`: it keeps up with new entries.
    `is_leaving`: it was asked to leave or to give up its duties. `may_vote`: False for a worker, which never becomes or
    stays a voter and does not count towards the group's size.
    `is_silent`: it is alive in gossip but does not respond to the leader, so it counts as dead.
    `is_dialable`: False if peers cannot connect to it. It then counts like a worker, unless it is already a voter.
    `is_fit`: False if it was recently an unresponsive member, which bars it for a while.
    `is_witness`: it only votes, and should not stay the leader. `may_lead`: False while it stops or has failed links.
    `is_cut_off`: it was given up because of its failed links, although a quorum may still hear it.
    """

    node: NodeId
    zone: str = ""
    seat: RaftRole = RaftRole.NONE
    is_alive: bool = True
    alive_for_s: float = 0.0
    dead_for_s: float = 0.0
    load: float = 0.0
    lag: int | None = None
    has_caught_up: bool = False
    is_leaving: bool = False
    may_vote: bool = True
    is_silent: bool = False
    is_fit: bool = True
    is_dialable: bool = True
    learner_for_s: float = 0.0
    is_witness: bool = False
    may_lead: bool = True
    is_cut_off: bool = False


def zones_of(peers: Iterable[Peer]) -> Counter[str]:
    """Count `peers` by zone."""
    return Counter(peer.zone for peer in peers)


def suitability(peer: Peer, zones: Counter[str]) -> tuple[int, int, int, str]:
    """Return a sort key; the smallest is the best addition to a group spread over `zones`."""
    stability = int(math.log2(1 + max(0.0, peer.alive_for_s) / 60))
    load = min(4, max(0, int(peer.load * 4)))
    return (zones[peer.zone], -stability, load, peer.node)
