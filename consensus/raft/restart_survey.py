"""A restarted node's record of what its peers know, and what it may do as a result; see `rollback_recovery`."""

from typing import NamedTuple

from consensus.raft.messages import AppendEntries, LogReport, RestartQuery
from consensus.raft.quorum import quorum_size
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant


class LogEnd(NamedTuple):
    """The last entry of a log. The greater one is more up to date (§3.6.1)."""

    last_term: Term
    last_index: LogIndex


class RestartSurvey:
    """Collects the responses to one `RestartQuery`.

    `observers` are asked in place of other voters if there are none. `term`, `log_end` and `commit_index` are the
    highest reported. `is_rolled_back` means that the loss of data is proven. `deferred` is the latest append that
    arrived meanwhile, which the leader would otherwise take two heartbeats to repeat.
    """

    def __init__(self, node: NodeId, query: RestartQuery, observers: tuple[NodeId, ...]) -> None:
        self.query = query
        self.term = query.term
        self.log_end = LogEnd(Term(0), LogIndex(0))
        self.commit_index = LogIndex(0)
        self.is_rolled_back = False
        self.is_complete = False
        self.quorum_responded_at: Instant | None = None
        self.deferred: tuple[NodeId, AppendEntries] | None = None
        self._node = node
        self._observers = observers
        self._contacts: dict[NodeId, None] = {}
        self._responded: dict[NodeId, None] = {}
        self._reported_voters: tuple[NodeId, ...] = ()
        self._leader_term: Term | None = None

    def add_contact(self, peer: NodeId) -> bool:
        """Include a peer that sent a message, which a stale membership may not list. Return whether it is new."""
        is_new = peer not in self._contacts and peer not in self._responded
        self._contacts[peer] = None
        return is_new

    @property
    def has_contacts(self) -> bool:
        """Whether any peer has sent a message."""
        return bool(self._contacts)

    def record(self, peer: NodeId, term: Term, report: LogReport) -> None:
        """Record a response."""
        self._responded[peer] = None
        self.term = max(self.term, term)
        log_end = LogEnd(report.last_term, report.last_index)
        if log_end > self.log_end:
            self.log_end, self._reported_voters = log_end, report.voters
        self.commit_index = max(self.commit_index, report.commit_index)
        if report.is_leader and term == self.term:
            self._leader_term = term
        # A sole voter stores every entry before it commits it.
        lacks_own_commits = report.voters == (self._node,) and report.commit_index > self.query.last_index
        self.is_rolled_back = self.is_rolled_back or report.has_forgotten or lacks_own_commits

    def evaluate(self, own_end: LogEnd, own_voters: tuple[NodeId, ...], now: Instant) -> list[NodeId]:
        """Decide whether enough peers have responded, and return those that have yet to."""
        voters = self._reported_voters if self.log_end > own_end and self._reported_voters else own_voters
        others = [voter for voter in voters if voter != self._node]
        needed = others or [*self._observers, *self._contacts]
        responded = sum(voter in self._responded for voter in others)
        quorum = quorum_size(len(voters))
        if self.quorum_responded_at is None and responded + (self._node in voters) >= quorum:
            self.quorum_responded_at = now
        # A leader that a quorum of others still follows knows every promise that can matter.
        has_confirmed_leader = self._leader_term == self.term and responded >= quorum
        self.is_complete = has_confirmed_leader or all(peer in self._responded for peer in needed)
        return [peer for peer in dict.fromkeys([*needed, *self._contacts]) if peer not in self._responded]
