"""Voter selection mutations: the leader's policy, or the Raft machine under it, with one rule broken."""

from typing import Any, ClassVar, Final, override

import msgspec

from consensus.raft.membership import MembershipChanges
from consensus.subgroup import Peer
from node.cluster.replication.voter_policy import VoterPolicy
from orca.model.ids import NodeId


class _Blind(VoterPolicy):
    """A policy that sees wrong values for some fields of each peer."""

    other: ClassVar[dict[str, Any]]

    def peers(self, *known: Any) -> list[Peer]:
        """Return the peers with the fields in `other` overridden."""
        return [msgspec.structs.replace(one, **self.other) for one in super().peers(*known)]


class KeepsTheDead(_Blind):
    """Never replaces a permanently dead voter."""

    other: ClassVar = {"dead_for_s": 0.0}


class IgnoresZones(_Blind):
    """Ignores zones when choosing voters."""

    other: ClassVar = {"zone": ""}


class SeatsWorkers(_Blind):
    """Promotes worker-only nodes to voters."""

    other: ClassVar = {"may_vote": True}


class NeedsEverybody(VoterPolicy):
    """Ignores requests to leave."""

    def mark_leaving(self, node: NodeId, now: object) -> None:
        """Do nothing."""


class TakesNothingBack(MembershipChanges):
    """Stays in a two-voter group whose new voter has just died."""

    @override
    def fall_back(self) -> bool:
        return False


POLICIES: Final[tuple[type[VoterPolicy], ...]] = (KeepsTheDead, IgnoresZones, SeatsWorkers, NeedsEverybody)
RAFT_PARTS: Final[tuple[type, ...]] = (TakesNothingBack,)
