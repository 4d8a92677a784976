"""One Raft replica: the Raft machine, the state built from its log, and the leader's planning. No I/O.

Both the driver and the simulator feed it events and perform its effects in list order. Saves come first, as one durable
transaction, followed by the responses and state changes that depend on them. If the save fails, the driver steps
`SaveFailed` and drops the step's other effects, so nothing is applied that is not on disk. For this reason entries are
applied by `apply_entries` when `Apply` is *performed*, not when Raft emits it.
"""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec
from msgspec.structs import replace

from consensus.log_store_interface import Entry, EntryKind, LoadedLog, Snapshot
from consensus.periodic_leader_tasks import LeaderTasks
from consensus.raft import Effect, Event, ProposalId, Proposed, RaftConfig, RaftMachine, SnapshotTaken
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.planner import AT_ONCE, Planner
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command, CommitPlan, decode_command, encode_command
from consensus.state.commands.spec_credentials import EncryptRevisions
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.ids import LogIndex, NodeId, ServiceId
from orca.model.units import Instant, WallMs
from orca.timing.clock_rng_ids import IdSource, Rng

REVIEWS_MAX: Final = 32
"""Services per plan. The node does nothing else while it plans, and these take some tens of milliseconds."""
_SNAPSHOT_SHARE: Final = 4
"""Compaction waits until the log reaches a quarter of the snapshot's size, to limit write amplification."""


class AppliedCommand(msgspec.Struct, frozen=True, kw_only=True):
    """A command from the log and its outcome."""

    index: LogIndex
    command: Command
    outcome: Outcome


class Replica:
    """One node's Raft machine and state: call `step`, and `apply_entries` for each `Apply` effect.

    The log is compacted once `log_entries_kept` entries or `log_bytes_kept` payload bytes follow the last snapshot, so
    that a few large deploys cannot fill the store.
    """

    def __init__(  # noqa: PLR0913 - two limits with defaults
        self,
        node: NodeId,
        voters: frozenset[NodeId],
        loaded: LoadedLog,
        rng: Rng,
        ids: IdSource,
        *,
        log_entries_kept: int = 5_000,
        log_bytes_kept: int = 32 * 2**20,
        changes_max: int = 2000,
    ) -> None:
        self.node = node
        self.state = ClusterState() if loaded.snapshot is None else decode_snapshot(loaded.snapshot.payload)
        self.raft = RaftMachine(node, voters, loaded, RaftConfig(), rng)
        self.planner = Planner(REVIEWS_MAX)
        self.blocked: dict[ServiceId, str] = {}
        self._ids = ids
        self._rng = rng
        self._founders = voters
        self._must_compact = False
        self._rebuilt: ClusterState | None = None
        self._rebuild_through = LogIndex(0)
        self._log_entries_kept = log_entries_kept
        self._log_bytes_kept = log_bytes_kept
        self._changes_max = changes_max
        self._next_proposal = 0
        self.clock_jump_ms: Callable[[], int] = lambda: 0
        """Returns the jump of this node's time that is still in doubt."""
        self._plan_in_flight: ProposalId | None = None
        self._duties = LeaderTasks(ids)
        self._duty_in_flight: ProposalId | None = None
        self._plan_wake_at_ms: WallMs | None = None
        self._leads_since_ms: WallMs | None = None
        self._planned_at_ms = WallMs(0)
        self._is_dirty = True

    @property
    def is_leader(self) -> bool:
        """Whether this replica may propose and plan."""
        return self.raft.is_leader

    def step(self, event: Event, now: Instant) -> list[Effect]:
        """Step the Raft machine; see `consensus.raft` for events and effects."""
        return self.raft.step(event, now)

    def deadline(self) -> Instant | None:
        """Return when the Raft machine's next `Tick` is due."""
        return self.raft.deadline()

    def propose(self, command: Command) -> Proposed:
        """Return the event that proposes `command`; its ID identifies the response."""
        jump_ms = self.clock_jump_ms()
        if jump_ms > 0:
            command = replace(command, doubted_ms=jump_ms)
        return Proposed(proposal_id=self.fresh_proposal_id(), payload=encode_command(command))

    def fresh_proposal_id(self) -> ProposalId:
        """Return a proposal ID that is unique for this replica."""
        self._next_proposal += 1
        return ProposalId(self._next_proposal)

    def apply_entries(self, entries: Iterable[Entry]) -> list[AppliedCommand]:
        """Apply committed entries in order.

        Raises PeerProtocolError at the first command that this release does not know: the replica must stop rather than
        skip a command that others apply.
        """
        if self._rebuilt is not None:
            self._rebuild(self._rebuilt, entries)
            return []
        applied = []
        before = self.state.plan_revision
        for entry in entries:
            if not entry.payload or entry.kind is not EntryKind.NORMAL:
                continue  # Raft's own no-op and membership entries
            command = decode_command(entry.payload)
            outcome = apply(self.state, entry.index, command)
            if isinstance(command, EncryptRevisions):
                self._must_compact = True  # earlier entries and the last snapshot have the plain text
            applied.append(AppliedCommand(index=entry.index, command=command, outcome=outcome))
        if self.state.plan_revision != before:
            self._is_dirty = True
        return applied

    @property
    def is_rebuilding(self) -> bool:
        """Whether `state` is still that of a discarded log, because the new one is not yet replayed."""
        return self._rebuilt is not None

    def _rebuild(self, state: ClusterState, entries: Iterable[Entry]) -> None:
        """Replay a log from its start. The node must not act on the early states, in which nothing should run."""
        last_index = LogIndex(0)
        for entry in entries:
            if entry.payload and entry.kind is EntryKind.NORMAL:
                apply(state, entry.index, decode_command(entry.payload))
            last_index = entry.index

        # The log of a forced recovery may be shorter than the discarded one.
        is_recent = last_index >= self._rebuild_through or state.epoch > self.state.epoch
        if is_recent and last_index >= max(self.raft.reported_commit_index, self.raft.commit_index):
            self._replace_state(state)

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the state with `snapshot`; raise StoreCorruptError if it is invalid."""
        self._replace_state(decode_snapshot(snapshot.payload))

    def _replace_state(self, state: ClusterState) -> None:
        self.state, self._rebuilt = state, None
        self.planner = Planner(REVIEWS_MAX)
        self._is_dirty = True

    def replace_log(self, loaded: LoadedLog, applied: LogIndex, *, must_compact: bool = False) -> None:
        """Switch to a different log, keeping the state, whose last applied entry is `applied`.

        `must_compact` requests a snapshot soon, for feed readers that have to start from one.
        """
        self._founders = frozenset()
        is_same_epoch = loaded.hard_state.epoch == self.raft.epoch
        # A blank log may be filled from its first entry. On top of the old state, that would keep discarded changes.
        self._rebuilt = None if loaded.last_index else ClusterState()
        self._rebuild_through = self.raft.reported_commit_index if is_same_epoch else self.raft.applied_index
        self.reload_log(loaded, applied)
        self._must_compact = must_compact

    def reload_log(self, loaded: LoadedLog, applied: LogIndex) -> None:
        """Restart the Raft machine from the log on disk."""
        self.raft = RaftMachine(self.node, self._founders, loaded, RaftConfig(), self._rng, applied)
        self._plan_in_flight = None
        self._is_dirty = True

    def mark_dirty(self) -> None:
        """Request a new plan because the observed state changed."""
        self._is_dirty = True

    def plan(self, beliefs: ObservedState, now_ms: WallMs) -> Proposed | None:
        """Return the scheduler's next proposal, or None if there is nothing to do.

        Only one plan is in flight at a time, because each must see the result of the previous one.
        """
        if not self.is_leader:
            self._leads_since_ms, self.blocked = None, {}
            return None
        if self._leads_since_ms is None or now_ms < self._leads_since_ms:
            self._leads_since_ms = now_ms
        if self._plan_in_flight is not None or not self.is_plan_due(now_ms):
            return None
        if self.state.schema < CommitPlan.since:
            self._is_dirty = False  # the rise of the schema asks for the next plan
            return None
        plan = self.planner.plan(
            self.state,
            beliefs,
            now_ms,
            self._ids,
            leads_since_ms=self._leads_since_ms,
            changes_max=self._changes_max,
        )
        self._is_dirty = False
        self._planned_at_ms = now_ms
        self._plan_wake_at_ms = plan.wake_at_ms
        self.blocked = plan.blocked
        if plan.command is None:
            return None
        proposal = self.propose(plan.command)
        self._plan_in_flight = proposal.proposal_id
        return proposal

    def next_leader_task(self, now: Instant, now_ms: WallMs) -> Proposed | None:
        """Return the leader's next periodic proposal, one at a time; see `consensus.periodic_leader_tasks`."""
        self._duties.follow(self.raft, self.state, now)
        command = self._duties.next_command(self.state, now, now_ms)
        if command is None:
            return None
        proposal = self.propose(command)
        self._duty_in_flight = proposal.proposal_id
        return proposal

    def leader_task_ended(self, proposal: ProposalId, now: Instant) -> None:
        """Record that `proposal` settled, which may unblock the next leader task."""
        if proposal == self._duty_in_flight:
            self._duty_in_flight = None
            self._duties.ended(now)

    def leader_task_due_at(self) -> float:
        """Return when a leader task may become due without any state change."""
        return self._duties.due_at(self.state)

    def lease_time_ms(self, now: Instant) -> int | None:
        """Return the lease clock, if this node is the leader."""
        return self._duties.lease_time_ms(now)

    def is_plan_due(self, now_ms: WallMs) -> bool:
        """Return whether anything changed since the last plan, or its wake-up time has passed."""
        if now_ms < self._planned_at_ms:  # the clock was set back, so the time to wake is too far off
            return True
        return self._is_dirty or (self._plan_wake_at_ms is not None and now_ms >= self._plan_wake_at_ms)

    def plan_ended(self, proposal: ProposalId) -> bool:
        """Record that `proposal` settled; return whether it was the plan in flight."""
        if proposal != self._plan_in_flight:
            return False
        self._plan_in_flight = None
        self._is_dirty = True
        return True

    def plan_wake_at_ms(self) -> WallMs | None:
        """Return when to plan again even if nothing changes."""
        return self._plan_wake_at_ms

    def plan_due_at_ms(self) -> WallMs | None:
        """Return when `plan` next has work to do, or None if that takes an event."""
        if not self.is_leader or self._plan_in_flight is not None:
            return None
        return AT_ONCE if self._is_dirty else self._plan_wake_at_ms

    @property
    def is_compaction_due(self) -> bool:
        """Whether the log has grown enough to be replaced by a snapshot."""
        entries, size = self.raft.tail_entries, self.raft.tail_bytes
        snapshot = self.raft.snapshot
        is_worth_it = snapshot is None or size * _SNAPSHOT_SHARE >= len(snapshot.payload)
        has_grown = (
            (entries >= self._log_entries_kept and is_worth_it)
            or entries >= self._log_entries_kept * _SNAPSHOT_SHARE
            or size >= self._log_bytes_kept
        )
        has_news = self.raft.applied_index > self.raft.snapshot_index and not self.is_rebuilding
        return (has_grown or self._must_compact) and has_news

    def compaction(self) -> Callable[[], SnapshotTaken]:
        """Freeze the current state and return a function that builds the compaction event from it.

        Call the function in a thread, because encoding a large state is slow. It raises StoreFullError for a state that
        no release could read back.
        """
        self._must_compact = False
        upto, state = self.raft.applied_index, self.state.freeze()
        return lambda: SnapshotTaken(upto=upto, payload=encode_snapshot(state))

    def check_invariants(self) -> None:
        """Raise AssertionError if the machine or the state is inconsistent."""
        self.raft.check_invariants()
        self.state.check_invariants()
