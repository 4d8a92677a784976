"""The Raft machine: builds its parts, routes events and messages to them, and gives read access to their state."""

from typing import Final, assert_never

from consensus.log_store_interface import Entry, LoadedLog, Membership, Snapshot
from consensus.raft.config import RaftConfig
from consensus.raft.divergence import DivergenceChecks
from consensus.raft.effects import Effect
from consensus.raft.election import Elections
from consensus.raft.election_timer import ElectionTimer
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
from consensus.raft.follower import Follower
from consensus.raft.forwarding import Forwarding
from consensus.raft.leadership import Leadership
from consensus.raft.leadership_transfer import LeadershipTransfer
from consensus.raft.log_outline import LogOutline
from consensus.raft.membership import MembershipChanges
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
from consensus.raft.outbox import Outbox
from consensus.raft.peer_progress import PeerProgress
from consensus.raft.peers import Peers
from consensus.raft.proposals import Proposals
from consensus.raft.quorum_recovery import LogPosition
from consensus.raft.reads import Reads
from consensus.raft.replication import Replication
from consensus.raft.roles import Roles
from consensus.raft.rollback_recovery import RollbackRecovery
from consensus.raft.snapshots import Snapshots
from consensus.raft.state import FEW_ENTRIES, NEVER, NO_TIMER, RaftState, Role
from consensus.raft.transaction import Transaction
from orca.model.ids import LogIndex, NodeId, Term
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

_FromLeader = AppendEntries | Heartbeat | InstallSnapshot
_Request = AppendEntries | Heartbeat | InstallSnapshot | ForwardProposals | ForwardRead


def _concerns_passive_node(message: Message) -> bool:
    """A passive node forwards requests, and reports its log to restarted nodes."""
    is_query = isinstance(message, PreVote) and message.restart is not None
    return is_query or isinstance(message, ForwardReply | ForwardReadReply)


class RaftMachine:
    """One node of a Raft group; see the package docstring for the rules and the parts.

    `loaded` is the stored log. `voters` is the initial membership if the log has none; a node without voters waits for
    a leader to contact it. Entries up to `applied` (default: the snapshot) are not emitted again. Later entries that
    the store knows to be committed are emitted in the first step.
    """

    def __init__(
        self,
        node: NodeId,
        voters: frozenset[NodeId],
        loaded: LoadedLog,
        config: RaftConfig,
        rng: Rng,
        applied: LogIndex | None = None,
    ) -> None:
        self.node: Final = node
        self.config: Final = config
        self._has_started = False

        # Each part gets only parts that are built before it, so that calls never go in a circle.
        self._state = state = RaftState(node, voters, loaded, config, applied)
        self._outbox = outbox = Outbox(state)
        self._timer = timer = ElectionTimer(state, rng)
        self._peers = peers = Peers(state, outbox, timer)
        self._follower = Follower(state, outbox)
        self._forwarding = Forwarding(state, outbox, rng)
        self._divergence = DivergenceChecks(state, outbox)
        self._snapshots = Snapshots(state, outbox, peers)
        self._replication = Replication(state, outbox, peers, self._snapshots)
        self._reads = Reads(state, outbox, peers)
        self._transfer = transfer = LeadershipTransfer(state, outbox, peers)
        self._proposals = Proposals(state, outbox, transfer)

        on_step_down = (peers.stop_leading, transfer.cancel, self._divergence.stop_leading, self._reads.stop_leading)
        self._roles = roles = Roles(state, outbox, timer, self._forwarding, self._proposals, on_step_down)
        self._transaction = Transaction(state, outbox, peers, self._snapshots, self._divergence, roles)
        self._changes = MembershipChanges(state, outbox, peers, transfer, roles)
        self._leadership = Leadership(state, outbox, timer, peers, transfer, roles, self._changes)
        self._recovery = RollbackRecovery(state, outbox, timer, peers, roles, self._transaction, rng)
        self._elections = Elections(state, outbox, peers, roles, self._leadership, self._recovery)
        self._feed = FeedCatchup(state, self._follower, self._snapshots, roles, self._recovery)

    # Steps.

    def step(self, event: Event, now: Instant) -> list[Effect]:
        """Handle `event` and return the effects to perform, in order; see `collect_write`."""
        self._state.now = now
        if isinstance(event, SaveFailed):
            self._transaction.roll_back(event.detail)
            return self._transaction.finish()

        self._transaction.begin()
        if not self._has_started:
            self._start()
        self._handle(event)
        self._recovery.advance_survey()
        if (deferred := self._recovery.take_deferred()) is not None:
            self._on_message(*deferred)
        if self._state.is_leader:
            self._lead()
        self._roles.sync_election_timer()
        return self._transaction.finish()

    def deadline(self) -> Instant | None:
        """Return when the next Tick is due, or None if no timer is running."""
        first = min(self._timer.due_at, self._peers.heartbeat_at, self._recovery.survey_at, self._forwarding.deadline())
        return None if first == NO_TIMER else first

    def can_wait(self, sender: NodeId, message: Message) -> bool:
        """Return whether `message` can be deferred and delivered with the next event.

        This holds for heartbeat replies from up-to-date peers, which is nearly all that an idle leader receives. It
        needs them only at the next heartbeat, so it does not have to wake up for each.
        """
        state = self._state
        if not isinstance(message, HeartbeatReply) or (message.epoch, message.term) != (state.epoch, state.term):
            return False
        progress = self._peers.progress.get(sender)
        is_even = progress is not None and progress.match_index == state.log.last_index
        return is_even and not self._reads.has_pending and self._transfer.target is None

    def become_passive(self) -> None:
        """Stop voting, campaigning and acknowledging for good, so that saves need no longer be performed.

        Pending requests get no response. Only a new machine, built from the stored log, takes part again.
        """
        self._roles.become_passive()

    def _start(self) -> None:
        """Run on the first step. A sole voter does not wait for an election timeout."""
        self._has_started = True
        if self._state.log.membership.voters != (self._state.node,):
            self._timer.restart()

    def _lead(self) -> None:
        """Run on the leader at the end of each step."""
        self._replication.replicate(self._transaction.saved_index)
        self._reads.advance()
        self._changes.leave_when_removed()
        self._transfer.advance()
        self._recovery.forget_recovered_peers()

    # Events.

    def _handle(self, event: Event) -> None:  # noqa: C901, PLR0912 - one case per kind of event
        is_leader = self._state.is_leader
        match event:
            case MessageReceived():
                self._on_message(event.sender, event.message)
            case MessagesReceived():
                self._on_messages(event.messages)
            case ProposedMany() | Proposed():
                proposals = event.proposals if isinstance(event, ProposedMany) else (event,)
                (self._proposals if is_leader else self._forwarding).on_proposals(proposals)
            case Tick():
                self._on_tick()
            case Stalled():
                (self._leadership if is_leader else self._timer).on_stalled(event.duration_s)
            case Restarted():
                self._recovery.on_restarted(event.nodes)
            case ReadRequested():
                (self._reads if is_leader else self._forwarding).on_read(event.read_id)
            case SnapshotTaken():
                self._snapshots.on_snapshot_taken(event)
            case MembershipProposed():
                self._changes.on_membership_proposed(event)
            case TransferRequested():
                self._transfer.on_transfer_requested(event)
            case PeerUnreachable():
                self._replication.on_peer_unreachable(event.node)
                if event.node == self._state.leader:
                    self._forwarding.abandon()
            case EntriesLearned() | SnapshotLearned():
                self._feed.on_learned(event)
            case OutlineLearned():
                self._divergence.on_outline_learned(event)
            case SaveFailed():
                raise AssertionError("SaveFailed is handled in step()")
            case _:
                assert_never(event)

    def _on_tick(self) -> None:
        now = self._state.now
        if now >= self._peers.heartbeat_at:
            self._leadership.on_heartbeat_timeout()
        if now >= self._timer.due_at:
            self._elections.on_election_timeout()
        self._forwarding.abandon(until=now)

    # Messages.

    def _on_messages(self, messages: tuple[MessageReceived, ...]) -> None:
        """Handle a batch of messages in one step, and so in one write.

        Messages after a completed snapshot are dropped, because a write stores entries before the snapshot. The leader
        resends them.
        """
        for one in messages:
            if self._outbox.restored is not None:
                return
            self._on_message(one.sender, one.message)

    def _on_message(self, sender: NodeId, message: Message) -> None:
        """Check the epoch and term before dispatching (§3.3)."""
        state = self._state
        if state.is_passive and not _concerns_passive_node(message):
            return
        if state.is_outranked or sender == state.node or not self._check_epoch(sender, message):
            return
        if self._divergence.intercept(sender, message) or self._recovery.intercept(sender, message):
            return
        # These two do not automatically advance the term.
        if isinstance(message, PreVote):
            self._elections.on_pre_vote(sender, message)
            return
        if isinstance(message, RequestVote):
            self._elections.on_request_vote(sender, message)
            return
        if message.term > state.term:
            self._roles.become_follower(message.term, None)
        elif message.term < state.term and not isinstance(message, PreVoteReply):
            self._reject_stale_term(sender, message)
            return
        # A passive node forwards requests too, so they do not show that a member works.
        if not isinstance(message, ForwardProposals | ForwardRead):
            self._peers.record_contact(sender)
        self._dispatch(sender, message)

    def _dispatch(self, sender: NodeId, message: Message) -> None:  # noqa: C901, PLR0912 - one case per kind of message
        """Dispatch a message of the current term."""
        if isinstance(message, _FromLeader) and not self._roles.follow(sender):
            return
        match message:
            case AppendEntries():
                self._follower.on_append_entries(sender, message)
            case Heartbeat():
                self._follower.on_heartbeat(sender, message)
            case AppendReply():
                self._replication.on_append_reply(sender, message)
            case HeartbeatReply():
                self._replication.on_heartbeat_reply(sender, message)
            case InstallSnapshot():
                self._snapshots.on_install_snapshot(sender, message)
            case SnapshotReply():
                self._snapshots.on_snapshot_reply(sender, message)
            case PreVoteReply():
                self._elections.on_pre_vote_reply(sender, message)
            case VoteReply():
                self._elections.on_vote_reply(sender, message)
            case TimeoutNow():
                self._elections.on_timeout_now(sender)
            case ForwardProposals():
                self._proposals.on_forward_proposals(sender, message)
            case ForwardReply():
                self._forwarding.on_forward_reply(message)
            case ForwardRead():
                self._reads.on_forward_read(sender, message)
            case ForwardReadReply():
                self._forwarding.on_forward_read_reply(message)
            case PreVote() | RequestVote() | EpochNotice():
                pass  # handled in _on_message
            case _:
                assert_never(message)

    def _reject_stale_term(self, sender: NodeId, message: Message) -> None:
        """Report the current term to a sender in an earlier one (§3.3). Stale replies are dropped."""
        state = self._state
        if isinstance(message, _Request):
            reply = AppendReply(term=state.term, epoch=state.epoch, is_accepted=False, index=state.log.base_index)
            self._outbox.send_late(sender, reply)

    def _check_epoch(self, sender: NodeId, message: Message) -> bool:
        """Return whether the message belongs to this log's epoch.

        Terms of different epochs are not comparable: after a forced recovery the group continues from one log, and the
        other logs have diverged.
        """
        epoch = self._state.epoch
        if message.epoch == epoch:
            return True
        if message.epoch < epoch and not isinstance(message, EpochNotice):
            self._outbox.send_late(sender, EpochNotice(term=self._state.term, epoch=epoch))
        return self._roles.accept_epoch(message.epoch)

    # Read access.

    @property
    def term(self) -> Term:
        """The latest term that this node has seen."""
        return self._state.hard_state.term

    @property
    def epoch(self) -> int:
        """The incarnation of the Raft group; increases when a new quorum is forced."""
        return self._state.hard_state.epoch

    @property
    def role(self) -> Role:
        """The node's current role."""
        return self._state.role

    @property
    def is_leader(self) -> bool:
        """Whether this node considers itself the leader."""
        return self._state.role is Role.LEADER

    @property
    def leader(self) -> NodeId | None:
        """The leader, as far as this node knows."""
        return self._state.leader

    @property
    def leader_contact_at(self) -> Instant | None:
        """The time of the last contact with a leader: now on the leader itself, None if there was none."""
        state = self._state
        if state.is_leader:
            return state.now
        return None if state.leader_contact_at == NEVER else state.leader_contact_at

    @property
    def membership(self) -> Membership:
        """The latest membership in the log, committed or not (§4.1)."""
        return self._state.log.membership

    @property
    def is_voter(self) -> bool:
        """Whether this node is a voter."""
        return self._state.is_voter

    @property
    def is_outranked(self) -> bool:
        """Whether this node has seen a higher epoch and stopped participating."""
        return self._state.is_outranked

    @property
    def is_passive(self) -> bool:
        """Whether this node only follows the feed and forwards requests; see `become_passive`."""
        return self._state.is_passive

    @property
    def is_in_doubt(self) -> bool:
        """Whether this node still leads only because its own stall may explain the silence of a quorum."""
        return self._leadership.is_in_doubt

    def progress(self) -> tuple[PeerProgress, ...]:
        """Return the replication progress of each peer, sorted; empty unless this node is the leader."""
        return self._peers.report()

    # Read access to the log.

    @property
    def commit_index(self) -> LogIndex:
        """The last entry known to be committed."""
        return self._state.commit_index

    @property
    def applied_index(self) -> LogIndex:
        """The last entry emitted in an `Apply` effect."""
        return self._state.applied_index

    @property
    def last_index(self) -> LogIndex:
        """The index of the last entry."""
        return self._state.log.last_index

    @property
    def position(self) -> LogPosition:
        """The position of the end of this node's log."""
        return LogPosition(self._state.epoch, self._state.log.last_term, self._state.log.last_index)

    @property
    def snapshot(self) -> Snapshot | None:
        """The latest snapshot."""
        return self._state.snapshot

    @property
    def snapshot_index(self) -> LogIndex:
        """The last entry that the snapshot covers, or 0 if there is none."""
        return self._state.log.snapshot_index

    @property
    def tail_entries(self) -> int:
        """The number of entries after the snapshot."""
        return self._state.log.tail_entries

    @property
    def tail_bytes(self) -> int:
        """The total payload size of the entries after the snapshot."""
        return self._state.log.tail_bytes

    def term_of(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`, or None if it is absent. Index 0 has term 0 before compaction."""
        return self._state.log.term_at(index)

    def committed(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive, which must be committed and present."""
        assert last <= self._state.commit_index, f"entry {last} is after commit index {self._state.commit_index}"
        return self._state.log.slice(first, last)

    # Read access to what is known of restored disks.

    @property
    def is_recovering(self) -> bool:
        """Whether this node has yet to confirm that its log has everything that it promised."""
        return self._state.survey is not None

    @property
    def is_surveying(self) -> bool:
        """Whether this node is waiting for the responses of its peers."""
        return self._recovery.is_surveying

    @property
    def reported_commit_index(self) -> LogIndex:
        """The highest commit index that a peer reported after this node started."""
        return self._recovery.reported_commit_index

    def rolled_back(self) -> list[NodeId]:
        """Return the nodes, possibly including this one, that are known to have lost data and have not caught up."""
        return self._recovery.rolled_back()

    @property
    def outline(self) -> LogOutline:
        """The outline of this node's log."""
        return self._state.outline

    @property
    def contradicted_by(self) -> NodeId | None:
        """A node of another history, which this leader has to outrank. None on any other node."""
        return self._divergence.contradicted_by

    def is_contradicted_by(self, other: LogOutline) -> bool:
        """Return whether `other`, a log of this epoch, is proved to be of another history."""
        return self._divergence.is_contradicted_by(other)

    # Invariants.

    def check_invariants(self) -> None:
        """Assert the invariants that hold between steps: those of each part, and then those that span parts."""
        self._state.check_invariants()
        self._snapshots.check_invariants()
        self._elections.check_invariants()
        self._peers.check_invariants()
        if self._state.is_leader:
            self._check_leader()
        else:
            self._check_non_leader()

    def _check_non_leader(self) -> None:
        state = self._state
        assert not self._reads.has_pending, "non-leader has pending reads"
        if state.role is Role.FOLLOWER:
            assert state.leader != state.node, "follower is its own leader"
        else:
            assert not state.is_passive, f"passive node is a {state.role.value}"
            assert state.may_campaign, "non-voter is campaigning"
            assert state.leader is None, f"campaigning while following {state.leader}"
        if state.may_campaign:
            assert self._timer.due_at != NO_TIMER, "voter has no election timer"

    def _check_leader(self) -> None:
        state, log = self._state, self._state.log
        assert not state.is_passive, "passive node is a leader"
        assert state.leader == state.node, f"leader records {state.leader} as the leader"
        assert state.hard_state.voted_for == state.node, "leader did not vote for itself"
        assert log.last_term == state.term, "leader has no entry of its term"
        assert self._timer.due_at == NO_TIMER, "leader has an election timer"
        assert self._forwarding.deadline() == NO_TIMER, "leader has forwarded requests"
        if log.last_index - state.commit_index < FEW_ENTRIES:
            uncommitted = log.slice(LogIndex(state.commit_index + 1), log.last_index)
            assert state.uncommitted_bytes == sum(len(entry.payload) for entry in uncommitted), "uncommitted bytes"
        if log.membership.members == (state.node,):
            assert state.commit_index == log.last_index, "sole voter has uncommitted entries"
