"""Quorum arithmetic and vote counting."""

import enum
from collections.abc import Iterable, Sequence

from orca.model.ids import NodeId


def quorum_size(voters: int) -> int:
    """Return the size of a majority; any two majorities share a voter (§3.6)."""
    return voters // 2 + 1


def reached_by_quorum[N: (int, float)](values: Sequence[N]) -> N:
    """Return the highest value that a quorum has reached, given one value per voter (§3.5)."""
    return sorted(values)[(len(values) - 1) // 2]


class VoteResult(enum.Enum):
    """The result of a vote so far."""

    PENDING = "pending"
    WON = "won"
    LOST = "lost"


class VoteTally:
    """The votes of one election. Only voters count, once each."""

    def __init__(self, voters: Iterable[NodeId]) -> None:
        self._votes: dict[NodeId, bool | None] = dict.fromkeys(voters)

    def record(self, voter: NodeId, is_granted: bool) -> None:
        """Record a vote, ignoring repeats and non-voters."""
        if voter in self._votes and self._votes[voter] is None:
            self._votes[voter] = is_granted

    @property
    def verdict(self) -> VoteResult:
        """WON once a quorum has granted its vote, LOST once that is impossible."""
        votes = list(self._votes.values())
        needed = quorum_size(len(votes))
        if votes.count(True) >= needed:
            return VoteResult.WON
        return VoteResult.LOST if len(votes) - votes.count(False) < needed else VoteResult.PENDING
