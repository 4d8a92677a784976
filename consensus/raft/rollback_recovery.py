"""Recover from a disk that went back in time, such as a restored snapshot of a virtual machine. Not in the thesis.

Such a node has forgotten votes and acknowledgements that others rely on, and its disk does not show it. Every start
therefore has three phases:

1. The node asks the other voters for their terms and logs, and takes no other part. A leader that is asked forgets what
   the node has acknowledged. The phase ends when all voters have responded, or a quorum with its leader has.
2. Each forgotten promise was made to one of those peers. So the node ignores earlier terms, abstains in the highest,
   and votes as if it had the most up-to-date of their logs. It does not campaign.
3. Once its own log is as up to date, it is an ordinary node.

A group must also restart while a voter is dead. A node therefore trusts its disk `restart_wait_s` after enough voters
for a quorum have responded, unless one of them remembers a promise that the disk lacks. In that case it waits for the
missing voters, because they may be the only ones that have a committed entry.

A snapshot that includes memory resumes without a start. The node notices it when the leader's heartbeat refers to an
entry that it lacks, and then goes through the same phases.

A snapshot from when the node was the only voter lets it lead at once if no other node responds. If a leader of the
grown group then contacts it, its log has diverged, and it is *outranked* as after a forced quorum.

`divergence` deals with the restores that go unnoticed here. It comes first wherever both nodes send outlines.
"""

from typing import Final

from consensus.raft.effects import Outranked
from consensus.raft.election import Elections
from consensus.raft.machine_base import NO_TIMER
from consensus.raft.messages import (
    AppendEntries,
    AppendReply,
    ForwardReadReply,
    ForwardReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    LogReport,
    Message,
    PreVote,
    PreVoteReply,
    RequestVote,
    RestartQuery,
    VoteReply,
)
from consensus.raft.peer_progress import Progress
from consensus.raft.restart_survey import LogEnd, RestartSurvey
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant

OBSERVERS_MAX: Final = 6
"""The number of other nodes that a sole voter asks."""
_QUERY_TERM: Final = Term(0)
"""The term of a PreVote that carries a query."""


class RollbackRecovery(Elections):
    """The machine layer that keeps a node from acting on promises that it has forgotten."""

    @property
    def is_recovering(self) -> bool:
        """Whether this node has yet to confirm that its log has everything that it promised."""
        return self._survey is not None

    @property
    def is_surveying(self) -> bool:
        """Whether this node is waiting for the responses of its peers."""
        return self._survey is not None and not self._survey.is_complete and not self._is_dormant(self._survey)

    @property
    def reported_commit_index(self) -> LogIndex:
        """The highest commit index that a peer reported after this node started."""
        return self._reported_commit_index

    def rolled_back(self) -> list[NodeId]:
        """Return the nodes, possibly including this one, that are known to have lost data and have not caught up."""
        own = [self.node] if self._survey is not None and self._survey.is_rolled_back else []
        return [*own, *self._rolled_back_peers]

    # The restarted node.

    def _on_restarted(self, nodes: tuple[NodeId, ...]) -> None:
        self._become_follower(self.term, None)
        query = RestartQuery(query_id=int(self._rng.random() * 2**53), term=self.term, last_index=self.last_index)
        self._sole_voter_since = self.term if self._is_sole_voter else None
        observers = [node for node in nodes if node != self.node] if self.membership.voters == (self.node,) else []
        if observers or self.membership.voters != (self.node,):
            self._survey = RestartSurvey(self.node, query, tuple(observers[:OBSERVERS_MAX]))
            self._survey_at = self._now

    @property
    def _is_sole_voter(self) -> bool:
        return all(group.voters == (self.node,) for group in self._log.memberships_since(self._commit_index))

    def _is_dormant(self, survey: RestartSurvey) -> bool:
        """A node outside the group asks only once the group contacts it, so that large clusters spare their voters."""
        is_member = any(self.node in group.members for group in self._log.memberships_since(self._commit_index))
        return not is_member and not survey.has_contacts

    def _advance_survey(self) -> None:
        """Run at the end of each step: repeat the query when it is due, and move on to the next phase."""
        if self._sole_voter_since is not None and not self._is_sole_voter:
            self._sole_voter_since = None
        survey = self._survey
        if survey is None or self._is_outranked or self._is_passive or self._is_dormant(survey):
            self._survey_at = NO_TIMER
            return
        missing = [] if survey.is_complete else survey.evaluate(self._log_end, self.membership.voters, self._now)
        if survey.term > self.term:
            self._become_follower(survey.term, None)
        self._abstains_through = max(self._abstains_through, survey.term)
        # Only saved state ends the recovery, because this step may yet be rolled back.
        is_saved = (
            self._hard_state == self._mark.hard_state and self._log.saved_index(self._mark.log) == self.last_index
        )
        needed_index = self._reported_commit_index
        has_caught_up = survey.is_complete and self._log_end >= survey.log_end and self.last_index >= needed_index
        if is_saved and self._restored is None and (has_caught_up or self._may_trust_disk(survey)):
            self._end_survey(survey)
        elif self._now >= self._survey_at or self._survey_at == NO_TIMER:
            self._survey_at = Instant(self._now + self.config.heartbeat_s)
            for peer in missing:
                self._send_query(peer, survey)

    def _may_trust_disk(self, survey: RestartSurvey) -> bool:
        since = survey.quorum_responded_at
        return not survey.is_rolled_back and since is not None and self._now >= since + self.config.restart_wait_s

    def _end_survey(self, survey: RestartSurvey) -> None:
        if survey.is_rolled_back:
            self._note(f"caught up to entry {self.last_index} after the data directory was rolled back")
        self._survey, self._survey_at = None, NO_TIMER
        if self.membership.voters == (self.node,) and self._may_campaign:
            self._elect_at = self._now

    def _send_query(self, peer: NodeId, survey: RestartSurvey) -> None:
        nothing = LogIndex(0)
        query = PreVote(term=_QUERY_TERM, epoch=self.epoch, last_index=nothing, last_term=Term(0), restart=survey.query)
        self._send_early(peer, query)

    def _on_survey_reply(self, sender: NodeId, message: PreVoteReply) -> None:
        survey, report = self._survey, message.report
        if survey is None or survey.is_complete or report is None or report.query_id != survey.query.query_id:
            return
        was_known = survey.is_rolled_back
        survey.record(sender, message.term, report)
        self._reported_commit_index = max(self._reported_commit_index, survey.commit_index)
        if survey.is_rolled_back and not was_known:
            self._note_rollback(sender)

    def _note_rollback(self, observer: NodeId) -> None:
        self._note(
            f"the data directory was rolled back: it lacks data that {observer} saw this node store; "
            "this node rejoins the quorum once it has heard from the other voters and caught up"
        )

    def _handle_recovery(self, sender: NodeId, message: Message) -> bool:
        """Handle queries and their responses. Return whether `message` is consumed or must be ignored."""
        if isinstance(message, PreVote) and message.restart is not None:
            self._on_query(sender, message.restart)
            return True
        if isinstance(message, PreVoteReply) and (message.report is not None or self._survey is not None):
            if message.for_term == _QUERY_TERM:
                self._on_survey_reply(sender, message)
            return True
        self._remember_promise(sender, message)
        if self._shows_divergence(message):
            self._outrank(self.epoch)
            return True
        if isinstance(message, Heartbeat) and self._shows_rollback(message):
            self._on_rollback_shown(sender, message)
        survey = self._survey
        if survey is None:
            return False
        if survey.is_complete or isinstance(message, ForwardReply | ForwardReadReply):
            return message.term < survey.term
        if survey.add_contact(sender):
            self._send_query(sender, survey)
        if isinstance(message, AppendEntries):
            survey.deferred = (sender, message)
        return True

    def _take_deferred(self) -> tuple[NodeId, AppendEntries] | None:
        """Return the append that arrived during the survey, once it may be handled."""
        survey = self._survey
        if survey is None or not survey.is_complete or self._restored is not None:
            return None
        deferred, survey.deferred = survey.deferred, None
        return deferred

    def _shows_divergence(self, message: Message) -> bool:
        """No other node can have won a later term, unless this node has forgotten that the group grew."""
        since = self._sole_voter_since
        if since is None or self._survey is not None or not self._is_sole_voter:
            return False
        return isinstance(message, AppendEntries | Heartbeat | InstallSnapshot) and message.term > since

    def _outrank(self, epoch: int) -> None:
        """Stop participating, because the group of `epoch` has superseded this log."""
        self._become_follower(self.term, None)
        self._is_outranked = True
        self._elect_at = NO_TIMER
        self._outranked.append(Outranked(epoch=epoch))

    def _on_rollback_shown(self, leader: NodeId, message: Heartbeat) -> None:
        if self.node not in self.rolled_back():
            self._note_rollback(leader)
        if self._survey is None or self._survey.is_complete:
            self._on_restarted((leader,))
        assert self._survey is not None, "a node that has a leader has a peer to ask"
        self._survey.is_rolled_back = True
        self._reported_commit_index = max(self._reported_commit_index, message.commit_index)

    def _shows_rollback(self, message: Heartbeat) -> bool:
        """A heartbeat's commit index never exceeds what this node has acknowledged to that leader."""
        return message.term >= self.term and message.commit_index > self.last_index

    def _is_up_to_date(self, message: PreVote | RequestVote) -> bool:
        is_behind = self._survey is not None and (message.last_term, message.last_index) < self._survey.log_end
        return not is_behind and super()._is_up_to_date(message)

    def _may_vote_for(self, candidate: NodeId) -> bool:
        return self.term > self._abstains_through and super()._may_vote_for(candidate)

    @property
    def _log_end(self) -> LogEnd:
        return LogEnd(self._log.last_term, self.last_index)

    # Its peers.

    def _remember_promise(self, sender: NodeId, message: Message) -> None:
        """Record the term and index that `message` proves to be on the sender's disk."""
        match message:
            case AppendReply(is_accepted=True):
                index = message.index
            case AppendEntries() | Heartbeat():
                index = message.commit_index
                self._rolled_back_peers.clear()  # the leader looks after them
            case AppendReply() | HeartbeatReply() | RequestVote() | VoteReply():
                index = LogIndex(0)
            case _:
                return
        promise = (message.term, index)
        self._promises[sender] = max(promise, self._promises.get(sender, promise))

    def _on_query(self, sender: NodeId, query: RestartQuery) -> None:
        stored = (query.term, query.last_index)
        has_forgotten = self._promises.get(sender, stored) > stored
        if has_forgotten:
            self._rolled_back_peers[sender] = self._commit_index
        if sender in self._progress:
            self._forget_progress(sender)
        elif self.is_leader:
            self._notify_removed(sender)
        # The uncommitted entries of a non-voter count for nothing, and may never reach the sender.
        last_index = self.last_index if self.is_voter or self.is_leader else self._commit_index
        report = LogReport(
            query_id=query.query_id,
            last_index=last_index,
            last_term=self._log.term_at(last_index) or Term(0),
            commit_index=self._commit_index,
            voters=self.membership.voters,
            is_leader=self.is_leader,
            has_forgotten=has_forgotten,
        )
        reply = PreVoteReply(term=self.term, epoch=self.epoch, for_term=_QUERY_TERM, is_granted=False, report=report)
        self._send_late(sender, reply)

    def _forget_progress(self, peer: NodeId) -> None:
        """Probe the peer's log again, so that nothing that it acknowledged earlier counts towards a commit."""
        before = self._progress[peer]
        progress = self._progress[peer] = Progress(self.last_index, self.last_index, self._now)
        progress.contact_at, progress.departs_at = before.contact_at, before.departs_at

    def _lead(self) -> None:
        super()._lead()
        for peer, needed in list(self._rolled_back_peers.items()):
            if peer not in self._progress or self._progress[peer].match_index >= needed:
                del self._rolled_back_peers[peer]
