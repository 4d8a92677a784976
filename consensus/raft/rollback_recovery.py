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

from consensus.raft.election_timer import ElectionTimer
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
from consensus.raft.outbox import Outbox
from consensus.raft.peers import Peers
from consensus.raft.restart_survey import LogEnd, RestartSurvey
from consensus.raft.roles import Roles
from consensus.raft.state import NO_TIMER, RaftState
from consensus.raft.transaction import Transaction
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

OBSERVERS_MAX: Final = 6
"""The number of other nodes that a sole voter asks."""
_QUERY_TERM: Final = Term(0)
"""The term of a PreVote that carries a query."""


class RollbackRecovery:
    """Keeps a node from acting on promises that it has forgotten, and tells restarted peers of theirs.

    Owns `survey_at`, when the query is next due, and the record of promises. Reads the term, the log and whether the
    `Transaction` has saved them. Changes the survey, the role through `Roles`, and a restarted peer's record through
    `Peers`. Expires the election timer of a sole voter that has recovered.
    """

    def __init__(
        self,
        state: RaftState,
        outbox: Outbox,
        timer: ElectionTimer,
        peers: Peers,
        roles: Roles,
        transaction: Transaction,
        rng: Rng,
    ) -> None:
        self._state = state
        self._outbox = outbox
        self._timer = timer
        self._peers = peers
        self._roles = roles
        self._transaction = transaction
        self._rng = rng
        self.survey_at = NO_TIMER
        self.reported_commit_index = LogIndex(0)
        self._abstains_through = Term(0)
        self._sole_voter_since: Term | None = None
        # The highest (term, index) that each peer has shown to be on its disk.
        self._promises: dict[NodeId, tuple[Term, LogIndex]] = {}
        self._rolled_back_peers: dict[NodeId, LogIndex] = {}

    @property
    def is_surveying(self) -> bool:
        """Whether this node is waiting for the responses of its peers."""
        survey = self._state.survey
        return survey is not None and not survey.is_complete and not self._is_dormant(survey)

    @property
    def must_abstain(self) -> bool:
        """Whether this node may have voted in the current term, and forgotten it."""
        return self._state.term <= self._abstains_through

    @property
    def log_end_for_voting(self) -> LogEnd:
        """The end of the log that a candidate must match: this node's, or a later one that it may have had."""
        survey = self._state.survey
        return self._log_end if survey is None else max(self._log_end, survey.log_end)

    def rolled_back(self) -> list[NodeId]:
        """Return the nodes, possibly including this one, that are known to have lost data and have not caught up."""
        own = [self._state.node] if self._state.survey is not None and self._state.survey.is_rolled_back else []
        return [*own, *self._rolled_back_peers]

    # The restarted node.

    def on_restarted(self, nodes: tuple[NodeId, ...]) -> None:
        """Start a survey, unless this node is the only voter and knows of no other node."""
        state = self._state
        self._roles.become_follower(state.term, None)
        query = RestartQuery(query_id=int(self._rng.random() * 2**53), term=state.term, last_index=state.log.last_index)
        self._sole_voter_since = state.term if self._is_sole_voter else None
        is_alone = state.log.membership.voters == (state.node,)
        observers = [node for node in nodes if node != state.node] if is_alone else []
        if observers or not is_alone:
            state.survey = RestartSurvey(state.node, query, tuple(observers[:OBSERVERS_MAX]))
            self.survey_at = state.now

    @property
    def _is_sole_voter(self) -> bool:
        state = self._state
        return all(group.voters == (state.node,) for group in state.log.memberships_since(state.commit_index))

    def _is_dormant(self, survey: RestartSurvey) -> bool:
        """A node outside the group asks only once the group contacts it, so that large clusters spare their voters."""
        state = self._state
        is_member = any(state.node in group.members for group in state.log.memberships_since(state.commit_index))
        return not is_member and not survey.has_contacts

    def advance_survey(self) -> None:
        """Run at the end of each step: repeat the query when it is due, and move on to the next phase."""
        state = self._state
        if self._sole_voter_since is not None and not self._is_sole_voter:
            self._sole_voter_since = None
        survey = state.survey
        if survey is None or state.is_outranked or state.is_passive or self._is_dormant(survey):
            self.survey_at = NO_TIMER
            return
        missing = [] if survey.is_complete else survey.evaluate(self._log_end, state.log.membership.voters, state.now)
        self._roles.reach_term(survey.term)
        self._abstains_through = max(self._abstains_through, survey.term)
        needed_index = self.reported_commit_index
        has_caught_up = survey.is_complete and self._log_end >= survey.log_end and state.log.last_index >= needed_index
        # Only saved state ends the recovery, because this step may yet be rolled back.
        if self._transaction.is_saved and (has_caught_up or self._may_trust_disk(survey)):
            self._end_survey(survey)
        elif state.now >= self.survey_at or self.survey_at == NO_TIMER:
            self.survey_at = Instant(state.now + state.config.heartbeat_s)
            for peer in missing:
                self._send_query(peer, survey)

    def _may_trust_disk(self, survey: RestartSurvey) -> bool:
        state = self._state
        since = survey.quorum_responded_at
        return not survey.is_rolled_back and since is not None and state.now >= since + state.config.restart_wait_s

    def _end_survey(self, survey: RestartSurvey) -> None:
        state = self._state
        if survey.is_rolled_back:
            self._outbox.note(f"caught up to entry {state.log.last_index} after the data directory was rolled back")
        state.survey = None
        self.survey_at = NO_TIMER
        if state.log.membership.voters == (state.node,) and state.may_campaign:
            self._timer.expire()

    def _send_query(self, peer: NodeId, survey: RestartSurvey) -> None:
        state = self._state
        nothing = LogIndex(0)
        query = PreVote(
            term=_QUERY_TERM, epoch=state.epoch, last_index=nothing, last_term=Term(0), restart=survey.query
        )
        self._outbox.send_early(peer, query)

    def _on_survey_reply(self, sender: NodeId, message: PreVoteReply) -> None:
        survey, report = self._state.survey, message.report
        if survey is None or survey.is_complete or report is None or report.query_id != survey.query.query_id:
            return
        was_known = survey.is_rolled_back
        survey.record(sender, message.term, report)
        self.reported_commit_index = max(self.reported_commit_index, survey.commit_index)
        if survey.is_rolled_back and not was_known:
            self._note_rollback(sender)

    def _note_rollback(self, observer: NodeId) -> None:
        self._outbox.note(
            f"the data directory was rolled back: it lacks data that {observer} saw this node store; "
            "this node rejoins the quorum once it has heard from the other voters and caught up"
        )

    def intercept(self, sender: NodeId, message: Message) -> bool:
        """Handle queries and their responses. Return whether `message` is consumed or must be ignored."""
        if isinstance(message, PreVote) and message.restart is not None:
            self._on_query(sender, message.restart)
            return True
        if isinstance(message, PreVoteReply) and (message.report is not None or self._state.survey is not None):
            if message.for_term == _QUERY_TERM:
                self._on_survey_reply(sender, message)
            return True
        self._remember_promise(sender, message)
        if self._shows_divergence(message):
            self._roles.outrank(self._state.epoch)
            return True
        if isinstance(message, Heartbeat) and self._shows_rollback(message):
            self._on_rollback_shown(sender, message)
        survey = self._state.survey
        if survey is None:
            return False
        if survey.is_complete or isinstance(message, ForwardReply | ForwardReadReply):
            return message.term < survey.term
        if survey.add_contact(sender):
            self._send_query(sender, survey)
        if isinstance(message, AppendEntries):
            survey.deferred = (sender, message)
        return True

    def take_deferred(self) -> tuple[NodeId, AppendEntries] | None:
        """Return the append that arrived during the survey, once it may be handled."""
        survey = self._state.survey
        if survey is None or not survey.is_complete or self._outbox.restored is not None:
            return None
        deferred, survey.deferred = survey.deferred, None
        return deferred

    def _shows_divergence(self, message: Message) -> bool:
        """No other node can have won a later term, unless this node has forgotten that the group grew."""
        since = self._sole_voter_since
        if since is None or self._state.survey is not None or not self._is_sole_voter:
            return False
        return isinstance(message, AppendEntries | Heartbeat | InstallSnapshot) and message.term > since

    def on_contradicted(self, source_commit_index: LogIndex) -> None:
        """Stop participating, because the group's only voter has another history, up to `source_commit_index`."""
        self.reported_commit_index = source_commit_index
        self._roles.outrank(self._state.epoch)

    def _on_rollback_shown(self, leader: NodeId, message: Heartbeat) -> None:
        state = self._state
        if state.node not in self.rolled_back():
            self._note_rollback(leader)
        if state.survey is None or state.survey.is_complete:
            self.on_restarted((leader,))
        assert state.survey is not None, "a node that has a leader has a peer to ask"
        state.survey.is_rolled_back = True
        self.reported_commit_index = max(self.reported_commit_index, message.commit_index)

    def _shows_rollback(self, message: Heartbeat) -> bool:
        """A heartbeat's commit index never exceeds what this node has acknowledged to that leader."""
        return message.term >= self._state.term and message.commit_index > self._state.log.last_index

    @property
    def _log_end(self) -> LogEnd:
        return LogEnd(self._state.log.last_term, self._state.log.last_index)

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
        state = self._state
        stored = (query.term, query.last_index)
        has_forgotten = self._promises.get(sender, stored) > stored
        if has_forgotten:
            self._rolled_back_peers[sender] = state.commit_index
        if sender in self._peers.progress:
            self._peers.forget_progress(sender)
        elif state.is_leader:
            self._peers.notify_removed(sender)
        # The uncommitted entries of a non-voter count for nothing, and may never reach the sender.
        last_index = state.log.last_index if state.is_voter or state.is_leader else state.commit_index
        report = LogReport(
            query_id=query.query_id,
            last_index=last_index,
            last_term=state.log.term_at(last_index) or Term(0),
            commit_index=state.commit_index,
            voters=state.log.membership.voters,
            is_leader=state.is_leader,
            has_forgotten=has_forgotten,
        )
        reply = PreVoteReply(term=state.term, epoch=state.epoch, for_term=_QUERY_TERM, is_granted=False, report=report)
        self._outbox.send_late(sender, reply)

    def forget_recovered_peers(self) -> None:
        """Stop reporting the peers that have caught up with this leader, or have left."""
        for peer, needed in list(self._rolled_back_peers.items()):
            if peer not in self._peers.progress or self._peers.progress[peer].match_index >= needed:
                del self._rolled_back_peers[peer]
