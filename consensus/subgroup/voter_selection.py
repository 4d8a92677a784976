"""Choose the next Raft membership change, with its reason."""

import enum
from collections.abc import Sequence
from typing import Final

import msgspec

from consensus.raft.quorum import quorum_size
from consensus.subgroup.candidates import Peer, RaftRole, suitability, zones_of
from orca.model.ids import NodeId

_SIZES: Final = ((25, 7), (7, 5), (3, 3))
VOTERS_MAX: Final = 7
"""More than seven voters slow down writes without covering any failure that operators plan for."""


class SubgroupConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Voter selection settings.

    `wanted` is the number of voters, or None to follow the cluster's size. `replace_after_s` is how long a voter is
    dead before it is replaced: outlasting a reboot avoids copying the state, while a shorter time narrows the window in
    which another failure breaks quorum. `settle_s` is how long all members must be alive before voters are moved
    between zones. `pair_wait_s` is how long a caught-up learner waits for a second one, to skip an even group size.
    """

    wanted: int | None = None
    replace_after_s: float = 60.0
    settle_s: float = 600.0
    pair_wait_s: float = 30.0

    def __post_init__(self) -> None:
        if self.wanted is not None and not (1 <= self.wanted <= VOTERS_MAX and self.wanted % 2):
            raise ValueError(f"invalid voter count {self.wanted}: must be an odd number from 1 to {VOTERS_MAX}")


class ChangeKind(enum.Enum):
    """The kind of membership change."""

    ADD_LEARNER = "add_learner"
    PROMOTE = "promote"
    REMOVE = "remove"
    HAND_OVER = "hand_over"
    """Transfer leadership to the named node, so that this leader can be removed, or because it should not lead."""


class Change(msgspec.Struct, frozen=True, kw_only=True):
    """One membership change, and the reason that `orca quorum` shows for it."""

    kind: ChangeKind
    node: NodeId
    reason: str


def target_size(nodes: int, wanted: int | None = None) -> int:
    """Return the number of voters for a cluster of `nodes`: always odd, and never more than `nodes`."""
    size = wanted if wanted is not None else next((size for least, size in _SIZES if nodes >= least), 1)
    while size > max(1, nodes):
        size -= 2
    return size


def next_change(peers: Sequence[Peer], leader: NodeId, config: SubgroupConfig) -> Change | None:
    """Return the change to make now, or None if none is needed or possible.

    `peers` are all nodes of the cluster, including the leader.
    """
    return _VoterSelector(peers, leader, config).make()


class _VoterSelector:
    """The rules from the package docstring, in order."""

    def __init__(self, peers: Sequence[Peer], leader: NodeId, config: SubgroupConfig) -> None:
        ordered = sorted(peers, key=lambda peer: peer.node)
        self._leader = leader
        self._config = config
        self._voters = [peer for peer in ordered if peer.seat is RaftRole.VOTER]
        self._learners = [peer for peer in ordered if peer.seat is RaftRole.LEARNER]
        idle = [peer for peer in ordered if peer.seat is RaftRole.NONE and peer.is_alive]
        self._others = [peer for peer in idle if peer.is_fit and _is_eligible(peer)]
        self._target = target_size(sum(map(_is_eligible, ordered)), config.wanted)
        self._lasting = [peer for peer in self._voters if not self._must_go(peer)]

    def make(self) -> Change | None:
        """Return the change from the first rule that applies."""
        rules = (self._drop_learner, self._promote, self._shrink, self._fill, self._spread, self._relieve_leader)
        return next((change for rule in rules if (change := rule()) is not None), None)

    def _must_go(self, peer: Peer) -> bool:
        return not _is_eligible(peer) or (not peer.is_alive and peer.dead_for_s >= self._config.replace_after_s)

    def _needed(self) -> int:
        """Return the number of vacancies once departing voters are gone."""
        return self._target - len(self._lasting)

    def _drop_learner(self) -> Change | None:
        for peer in self._learners:
            if not peer.is_alive:
                return Change(kind=ChangeKind.REMOVE, node=peer.node, reason="it died before it was promoted")
            if not _is_eligible(peer):
                return Change(kind=ChangeKind.REMOVE, node=peer.node, reason=_removal_reason(peer))
        needed = max(self._needed(), 1 if self._swap() is not None else 0)
        if len(self._learners) > needed:
            worst = max(self._learners, key=lambda peer: suitability(peer, zones_of(self._lasting)))
            return Change(kind=ChangeKind.REMOVE, node=worst.node, reason="it is no longer needed as a voter")
        return None

    def _promote(self) -> Change | None:
        ready = [peer for peer in self._learners if peer.has_caught_up]
        if not ready:
            return None
        if self._would_pause_at_even(ready):
            return None
        zones = zones_of(self._lasting)
        best = min(ready, key=lambda peer: suitability(peer, zones))
        leaving = [peer for peer in self._voters if self._must_go(peer)]
        reason = f"replaces {leaving[0].node}" if leaving else self._selection_reason(best)
        return Change(kind=ChangeKind.PROMOTE, node=best.node, reason=reason)

    def _would_pause_at_even(self, ready: list[Peer]) -> bool:
        """Return whether promoting now would leave the group at an even size for long."""
        is_growing = len(self._voters) == len(self._lasting) and self._needed() >= 2
        waits = all(peer.learner_for_s < self._config.pair_wait_s for peer in ready)
        return is_growing and len(self._voters) % 2 == 1 and len(ready) < 2 and waits

    def _shrink(self) -> Change | None:
        """Rule 3. A departing voter is removed only once it is replaced, or if it cannot be."""
        gone = [peer for peer in self._voters if self._must_go(peer)]
        surplus = len(self._voters) - self._target
        is_filled = surplus > 0 and len(self._lasting) >= self._target
        if gone and (is_filled or (not self._can_fill() and (surplus > 0 or self._is_better_without(gone)))):
            dead_first = sorted(gone, key=lambda peer: (peer.is_alive, peer.node == self._leader, peer.node))
            return self._remove(dead_first[0], _removal_reason(dead_first[0]))
        if surplus > 0 and len(self._lasting) > self._target:
            return self._remove(self._least_suitable(), f"{self._target} voters are enough")
        return None

    def _is_better_without(self, gone: list[Peer]) -> bool:
        """Rule 5: return whether to remove voters that cannot be replaced."""
        living = sum(peer.is_alive for peer in self._voters)
        lasting = sum(peer.is_alive for peer in self._lasting)
        return any(peer.is_leaving for peer in gone) or (
            lasting - quorum_size(len(self._lasting)) > living - quorum_size(len(self._voters))
        )

    def _can_fill(self) -> bool:
        return bool(self._others or self._learners)

    def _least_suitable(self) -> Peer:
        """Return the voter to remove: dead first, then from the most crowded zone, then the youngest; leader last."""

        def cost(peer: Peer) -> tuple[bool, bool, bool, tuple[int, int, int, str]]:
            rest = zones_of(other for other in self._lasting if other.node != peer.node)
            # A sole voter always leads, so it should not be a witness. Among several, a witness is as good as any.
            return (
                not peer.is_alive,
                peer.is_witness and self._target == 1,
                peer.node != self._leader,
                suitability(peer, rest),
            )

        return max(self._lasting, key=cost)

    def _remove(self, peer: Peer, reason: str) -> Change | None:
        rest = [one for one in self._voters if one.node != peer.node]
        alive = [one for one in rest if one.is_alive]
        if not rest or len(alive) < quorum_size(len(rest)):
            return None
        if peer.node != self._leader:
            return Change(kind=ChangeKind.REMOVE, node=peer.node, reason=reason)
        heir = min((one for one in alive if _is_eligible(one)), key=self._transferee_key, default=None)
        if heir is None:
            return None
        return Change(
            kind=ChangeKind.HAND_OVER, node=heir.node, reason=f"{peer.node} is stepping down as a voter: {reason}"
        )

    @staticmethod
    def _transferee_key(peer: Peer) -> tuple[int, str]:
        return (peer.lag if peer.lag is not None else 2**62, peer.node)

    def _fill(self) -> Change | None:
        if len(self._learners) >= self._needed() or not self._others:
            return None
        zones = zones_of([*self._lasting, *self._learners])
        best = min(self._others, key=lambda peer: suitability(peer, zones))
        gone = [peer for peer in self._voters if self._must_go(peer)]
        reason = self._selection_reason(best)
        if gone:
            reason += f"; {gone[0].node}: {_removal_reason(gone[0])}"
        return Change(kind=ChangeKind.ADD_LEARNER, node=best.node, reason=reason)

    def _swap(self) -> tuple[Peer, Peer] | None:
        """Return a voter in a crowded zone and a candidate in an empty one, once all members are stable."""
        everybody = [*self._voters, *self._learners]
        is_settled = all(peer.is_alive and peer.alive_for_s >= self._config.settle_s for peer in everybody)
        if not is_settled or self._needed() > 0:
            return None
        zones = zones_of(self._voters)
        candidates = [
            peer
            for peer in [*self._learners, *self._others]
            if not zones[peer.zone] and peer.alive_for_s >= self._config.settle_s
        ]
        crowded = [peer for peer in self._voters if zones[peer.zone] > 1 and peer.node != self._leader]
        if not candidates or not crowded:
            return None
        comes = min(candidates, key=lambda peer: suitability(peer, zones))
        goes = max(crowded, key=lambda peer: (zones[peer.zone], suitability(peer, zones)))
        return goes, comes

    def _spread(self) -> Change | None:
        swap = self._swap()
        if swap is None or self._learners or len(self._voters) > self._target:
            return None
        goes, comes = swap
        reason = f"zone {comes.zone!r} has no voter, and {goes.zone!r} has several"
        return Change(kind=ChangeKind.ADD_LEARNER, node=comes.node, reason=reason)

    def _relieve_leader(self) -> Change | None:
        """Rule 8: return a handover if the leader is a witness or cut off, and another voter can take it."""
        leader = next((peer for peer in self._voters if peer.node == self._leader), None)
        if leader is None or not (leader.is_witness or leader.is_cut_off):
            return None

        others = [peer for peer in self._lasting if peer is not leader and peer.is_alive and peer.is_fit]
        ready = [peer for peer in others if peer.may_lead and peer.has_caught_up]
        if leader.is_cut_off:
            # Its work moves to nodes that may not reach it, and those need the leader to take over its volumes.
            reason = "some nodes cannot reach the leader"
        else:
            # It may be small or far away, and the leader runs the scheduler.
            reason = "the leader is a witness"
            ready = [peer for peer in ready if not peer.is_witness]

        heir = min(ready, key=lambda peer: (peer.is_witness, self._transferee_key(peer)), default=None)
        return None if heir is None else Change(kind=ChangeKind.HAND_OVER, node=heir.node, reason=reason)

    def _selection_reason(self, peer: Peer) -> str:
        parts = []
        if peer.zone and not zones_of(self._lasting)[peer.zone]:
            parts.append(f"first in zone {peer.zone!r}")
        parts.append(f"up {_span(peer.alive_for_s)}")
        parts.append(f"load {peer.load:.0%}")
        return ", ".join(parts)


def _is_eligible(peer: Peer) -> bool:
    return peer.may_vote and not peer.is_leaving and (peer.is_dialable or peer.seat is RaftRole.VOTER)


def _removal_reason(peer: Peer) -> str:
    """Return why `peer` cannot remain a member."""
    if peer.is_silent:
        return f"it is alive but has not responded to the leader for {_span(peer.dead_for_s)}"
    if not peer.is_alive:
        return f"it has been dead for {_span(peer.dead_for_s)}"
    if peer.is_leaving:
        return "it is leaving"
    return "peers cannot connect to it" if peer.may_vote else "it is a worker, which does not vote"


def _span(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} s"
    if seconds < 7200:
        return f"{seconds / 60:.0f} min"
    return f"{seconds / 3600:.0f} h"
