"""Top layer of the Raft machine: dispatches events and finishes each step."""

from typing import assert_never

from consensus.raft.effects import Effect
from consensus.raft.events import (
    EntriesLearned,
    Event,
    MembershipProposed,
    MessageReceived,
    MessagesReceived,
    OutlineLearned,
    PeerUnreachable,
    Proposed,
    ProposedMany,
    ReadRequested,
    Restarted,
    SaveFailed,
    SnapshotLearned,
    SnapshotTaken,
    Stalled,
    Tick,
    TransferRequested,
)
from consensus.raft.feed_catchup import FeedCatchup
from consensus.raft.machine_base import NO_TIMER, Role
from consensus.raft.messages import (
    AppendEntries,
    AppendReply,
    EpochNotice,
    ForwardProposals,
    ForwardRead,
    ForwardReadReply,
    ForwardReply,
    Heartbeat,
    HeartbeatReply,
    InstallSnapshot,
    Message,
    PreVote,
    PreVoteReply,
    RequestVote,
    SnapshotReply,
    TimeoutNow,
    VoteReply,
)
from consensus.raft.quorum import VoteResult
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant

_FEW = 100
"""Per-entry invariants are checked only for logs up to this length."""
_FromLeader = AppendEntries | Heartbeat | InstallSnapshot
_Request = AppendEntries | Heartbeat | InstallSnapshot | ForwardProposals | ForwardRead


def _concerns_passive_node(message: Message) -> bool:
    """A passive node forwards requests, and reports its log to restarted nodes."""
    is_query = isinstance(message, PreVote) and message.restart is not None
    return is_query or isinstance(message, ForwardReply | ForwardReadReply)


class RaftMachine(FeedCatchup):
    """One node of a Raft group; see the package docstring for the rules."""

    def deadline(self) -> Instant | None:
        """Return when the next Tick is due, or None if no timer is running."""
        first = min(self._elect_at, self._heartbeat_at, self._survey_at)
        forwarded = self._forwarded.next_deadline()
        if forwarded is not None:
            first = min(first, forwarded)
        return None if first == NO_TIMER else first

    def can_wait(self, sender: NodeId, message: Message) -> bool:
        """Return whether `message` can be deferred and delivered with the next event.

        This holds for heartbeat replies from up-to-date peers, which is nearly all that an idle leader receives. It
        needs them only at the next heartbeat, so it does not have to wake up for each.
        """
        if not isinstance(message, HeartbeatReply) or (message.epoch, message.term) != (self.epoch, self.term):
            return False
        progress = self._progress.get(sender)
        is_even = progress is not None and progress.match_index == self.last_index
        return is_even and not self._reads.count and self._transfer_to is None

    def step(self, event: Event, now: Instant) -> list[Effect]:
        """Handle `event` and return the effects to perform, in order; see `collect_write`."""
        if isinstance(event, SaveFailed):
            self._now = now
            self._on_save_failed(event.detail)
            return self._finish()
        self._begin(now)
        if not self._has_started:
            self._start()
        self._handle(event)
        self._advance_survey()
        if (deferred := self._take_deferred()) is not None:
            self._on_message(*deferred)
        if self.is_leader:
            self._lead()
        self._sync_election_timer()
        return self._finish()

    def _start(self) -> None:
        """Run on the first step. A sole voter does not wait for an election timeout."""
        self._has_started = True
        if self.membership.voters != (self.node,):
            self._restart_election_timer()

    def _handle(self, event: Event) -> None:  # noqa: C901, PLR0912 - one case per kind of event
        match event:
            case MessageReceived():
                self._on_message(event.sender, event.message)
            case MessagesReceived():
                self._on_messages(event.messages)
            case ProposedMany() | Proposed():
                self._on_proposals(event.proposals if isinstance(event, ProposedMany) else (event,))
            case Tick():
                self._on_tick()
            case Stalled():
                self._on_stalled(event.duration_s)
            case Restarted():
                self._on_restarted(event.nodes)
            case ReadRequested():
                self._on_read(event.read_id)
            case SnapshotTaken():
                self._on_snapshot_taken(event)
            case MembershipProposed():
                self._on_membership_proposed(event)
            case TransferRequested():
                self._on_transfer_requested(event)
            case PeerUnreachable():
                self._on_peer_unreachable(event.node)
            case EntriesLearned() | SnapshotLearned():
                self._on_learned(event)
            case OutlineLearned():
                self._on_outline_learned(event)
            case SaveFailed():
                raise AssertionError("SaveFailed is handled in step()")
            case _:
                assert_never(event)

    def _on_tick(self) -> None:
        if self._now >= self._heartbeat_at:
            self._on_heartbeat_timeout()
        if self._now >= self._elect_at:
            self._on_election_timeout()
        self._abandon_forwarded(self._now)

    def _on_messages(self, messages: tuple[MessageReceived, ...]) -> None:
        """Handle a batch of messages in one step, and so in one write.

        Messages after a completed snapshot are dropped, because a write stores entries before the snapshot. The leader
        resends them.
        """
        for one in messages:
            if self._restored is not None:
                return
            self._on_message(one.sender, one.message)

    def _on_message(self, sender: NodeId, message: Message) -> None:
        """Check the epoch and term before dispatching (§3.3)."""
        if self._is_passive and not _concerns_passive_node(message):
            return
        if self._is_outranked or sender == self.node or not self._check_epoch(sender, message):
            return
        if self._handle_outline(sender, message) or self._handle_recovery(sender, message):
            return
        # These two do not automatically advance the term.
        if isinstance(message, PreVote):
            self._on_pre_vote(sender, message)
            return
        if isinstance(message, RequestVote):
            self._on_request_vote(sender, message)
            return
        if message.term > self.term:
            self._become_follower(message.term, None)
        elif message.term < self.term and not isinstance(message, PreVoteReply):
            self._reject_stale_term(sender, message)
            return
        progress = self._progress.get(sender)
        # A passive node forwards requests too, so they do not show that a member works.
        if progress is not None and not isinstance(message, ForwardProposals | ForwardRead):
            progress.contact_at = self._now
        self._dispatch(sender, message)

    def _dispatch(self, sender: NodeId, message: Message) -> None:
        """Dispatch a message of the current term."""
        match message:
            case AppendEntries() | Heartbeat() | InstallSnapshot():
                if self._follow(sender):
                    self._on_leader_message(sender, message)
            case AppendReply():
                self._on_append_reply(sender, message)
            case HeartbeatReply():
                self._on_heartbeat_reply(sender, message)
            case SnapshotReply():
                self._on_snapshot_reply(sender, message)
            case VoteReply() | PreVoteReply():
                self._on_ballot(sender, message)
            case TimeoutNow():
                self._on_timeout_now(sender, message)
            case ForwardProposals() | ForwardReply() | ForwardRead() | ForwardReadReply():
                self._on_forwarded(sender, message)
            case PreVote() | RequestVote() | EpochNotice():
                pass  # handled in _on_message
            case _:
                assert_never(message)

    def _on_leader_message(self, sender: NodeId, message: _FromLeader) -> None:
        match message:
            case AppendEntries():
                self._on_append_entries(sender, message)
            case Heartbeat():
                self._on_heartbeat(sender, message)
            case InstallSnapshot():
                self._on_install_snapshot(sender, message)
            case _:
                assert_never(message)

    def _on_ballot(self, sender: NodeId, message: VoteReply | PreVoteReply) -> None:
        if isinstance(message, VoteReply):
            self._on_vote_reply(sender, message)
        else:
            self._on_pre_vote_reply(sender, message)

    def _on_forwarded(
        self, sender: NodeId, message: ForwardProposals | ForwardReply | ForwardRead | ForwardReadReply
    ) -> None:
        match message:
            case ForwardProposals():
                self._on_forward_proposals(sender, message)
            case ForwardReply():
                self._on_forward_reply(message)
            case ForwardRead():
                self._on_forward_read(sender, message)
            case ForwardReadReply():
                self._on_forward_read_reply(message)
            case _:
                assert_never(message)

    def _reject_stale_term(self, sender: NodeId, message: Message) -> None:
        """Report the current term to a sender in an earlier one (§3.3). Stale replies are dropped."""
        if isinstance(message, _Request):
            reply = AppendReply(term=self.term, epoch=self.epoch, is_accepted=False, index=self._log.base_index)
            self._send_late(sender, reply)

    def _check_epoch(self, sender: NodeId, message: Message) -> bool:
        """Return whether the message belongs to this log's epoch.

        Terms of different epochs are not comparable: after a forced recovery the group continues from one log, and the
        other logs have diverged.
        """
        if message.epoch == self.epoch:
            return True
        if message.epoch < self.epoch:
            if not isinstance(message, EpochNotice):
                self._send_late(sender, EpochNotice(term=self.term, epoch=self.epoch))
            return False
        if self._is_blank:
            self._adopt_epoch(message.epoch)
            return True
        self._outrank(message.epoch)
        return False

    def check_invariants(self) -> None:
        """Assert the invariants that hold between steps."""
        log = self._log
        log.check_invariants()
        if log.tail_entries < _FEW:
            log.check_bytes()
        assert log.last_term <= self.term, f"log has an entry of term {log.last_term} in term {self.term}"
        assert log.snapshot_index <= self._applied_index <= self._commit_index <= log.last_index, (
            f"snapshot {log.snapshot_index}, applied {self._applied_index}, "
            f"commit {self._commit_index} and last {log.last_index} are out of order"
        )
        term, commit_index = self._checked
        assert self.term >= term, f"term decreased from {term} to {self.term}"
        assert self._commit_index >= commit_index, f"commit index decreased from {commit_index} to {self._commit_index}"
        self._checked = (self.term, self._commit_index)
        if log.snapshot_index:
            assert self._snapshot is not None, "log is compacted but has no snapshot"
            assert self._snapshot.meta.last_index == log.snapshot_index, "snapshot index does not match the log"
        self._partial.check_invariants()
        self._check_role()

    def _check_role(self) -> None:
        assert self._role is Role.FOLLOWER or not self._is_passive, f"passive node is a {self._role.value}"
        match self._role:
            case Role.LEADER:
                self._check_leader()
            case Role.CANDIDATE:
                assert self._hard_state.voted_for == self.node, "candidate did not vote for itself"
                assert self._tally.verdict is VoteResult.PENDING, f"still a candidate after {self._tally.verdict}"
            case Role.PRE_CANDIDATE:
                assert self._tally.verdict is not VoteResult.WON, "still a pre-candidate after winning the pre-vote"
            case Role.FOLLOWER:
                assert self._leader != self.node, "follower is its own leader"
            case _:
                assert_never(self._role)
        if self._role is Role.LEADER:
            return
        assert not self._progress, "non-leader tracks peer progress"
        assert not self._reads.count, "non-leader has pending reads"
        assert self._heartbeat_at == NO_TIMER, "non-leader has a heartbeat timer"
        if self._role is not Role.FOLLOWER:
            assert self._may_campaign, "non-voter is campaigning"
            assert self._leader is None, f"campaigning while following {self._leader}"
        if self._may_campaign:
            assert self._elect_at != NO_TIMER, "voter has no election timer"

    def _check_leader(self) -> None:
        log = self._log
        assert self._leader == self.node, f"leader records {self._leader} as the leader"
        assert self._hard_state.voted_for == self.node, "leader did not vote for itself"
        assert log.last_term == self.term, "leader has no entry of its term"
        assert self._elect_at == NO_TIMER, "leader has an election timer"
        assert not self._forwarded.count, "leader has forwarded requests"
        members = self.membership.members
        for peer in members:
            assert peer == self.node or peer in self._progress, f"member {peer} has no progress record"
        for peer, progress in self._progress.items():
            progress.check_invariants(self.last_index, self.config)
            assert (progress.departs_at is None) == (peer in members), (
                f"departure time of {peer} contradicts the membership"
            )
        assert (self._heartbeat_at == NO_TIMER) == (not self._progress), "heartbeat timer contradicts the peer list"
        if self.last_index - self._commit_index < _FEW:
            uncommitted = log.slice(LogIndex(self._commit_index + 1), self.last_index)
            assert self._uncommitted_bytes == sum(len(entry.payload) for entry in uncommitted), "uncommitted bytes"
        if self.membership.members == (self.node,):
            assert self._commit_index == self.last_index, "sole voter has uncommitted entries"
