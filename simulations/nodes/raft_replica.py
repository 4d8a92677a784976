"""Run the real `Replica` on a faulty disk and network, as `consensus.driver` does."""

from collections.abc import Callable, Sequence
from typing import Final, Protocol

from consensus.commit_index_sync import CommitAnnouncements, PersistedCommitIndex
from consensus.driver_interfaces import Listener
from consensus.log_store_interface import Entry, LoadedLog, LogWrite, Snapshot
from consensus.pending_requests import PendingRequests, Promise, proposal_error
from consensus.raft import (
    Accepted,
    Effect,
    EntriesLearned,
    Event,
    LeaderChanged,
    LogMessage,
    MembershipChanged,
    Message,
    ProposalId,
    ProposalLost,
    ProposalRejected,
    RaftMachine,
    ReadReady,
    ReadRejected,
    ReadRequested,
    SnapshotLearned,
    collect_write,
)
from consensus.replica import Replica
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import Command, decode_command
from consensus.state.schema import check_proposable
from orca.errors import OrcaError, StoreFullError
from orca.model.ids import LogIndex, NodeId
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import IdSource
from simulations.checker_base import CheckerSet
from simulations.network import Network
from simulations.raft_host import RaftHost, Tuning
from simulations.world import RandomStream, Timer, World

DEADLINE_S: Final = 30.0
RETRY_S: Final = 1.0
COMPACTING_S: Final = 0.05
"""Mean time to encode a snapshot in a worker thread."""

End = Callable[[Outcome | OrcaError], None]


class NodeListener(Listener, Protocol):
    """The Raft replica's interface to its node."""

    def observed_state(self) -> ObservedState:
        """Return the observed state for the scheduler."""
        ...

    def wall(self) -> WallMs:
        """Return the host's wall clock time."""
        ...

    def planned(self, command: Command, observed: ObservedState) -> None:
        """Handle a plan that the leader proposes, based on the observed state."""
        ...


class NodeTuning(Tuning, kw_only=True):
    """Settings for complete nodes. `plan_s` is the duration of planning, during which no other plan starts."""

    plan_s: float = 0.02
    log_bytes_kept: int = 32 * 2**20


class ReplicaHost(RaftHost):
    """One Raft replica across restarts. `outside` is the running daemon."""

    replica_type: type[Replica] = Replica

    def __init__(
        self,
        node: NodeId,
        voters: frozenset[NodeId],
        world: World,
        network: Network[bytes],
        judge: CheckerSet,
        tuning: NodeTuning,
        ids: IdSource,
    ) -> None:
        super().__init__(node, voters, world, network, judge, tuning)
        self.outside: NodeListener | None = None
        self.on_crash: Callable[[], None] = lambda: None
        self.plans = 0
        self.applied = LogIndex(0)
        self._ids = ids
        self._node_tuning = tuning
        self._plan_after = 0.0
        self._pause_until = 0.0
        self._is_compacting = False
        self._wake_timer: Timer | None = None
        self.replica: Replica
        self._pending: PendingRequests

    # Public interface.

    @property
    def state(self) -> ClusterState:
        """The applied state. Treat it as read-only."""
        return self.replica.state

    @property
    def is_established_leader(self) -> bool:
        """Whether it is the leader and has applied an entry of its own term."""
        return self.is_leader and self.machine.term_of(self.applied) == self.machine.term

    def propose(self, command: Command, on_end: End) -> None:
        """Propose `command`. `on_end` is called once with the outcome or the error."""
        if self._machine is None:
            return
        try:
            check_proposable(self.state, command)
        except OrcaError as error:
            on_end(error)
            return
        proposal = self.replica.propose(command)
        is_told = False

        def settle() -> None:
            nonlocal is_told
            if not is_told:
                is_told = True
                self._pending.close(proposal.proposal_id)
                on_end(_end_of(promise))

        promise = self._pending.open(proposal.proposal_id, settle)
        life = self._incarnation
        self.world.after(DEADLINE_S, lambda: settle() if self._incarnation == life else None)
        self._proposals.append(proposal)
        self._work()

    def read_index(self, on_end: Callable[[LogIndex | None], None]) -> None:
        """Ask for the index that a linearizable read must wait for. `on_end` gets None if the read is rejected."""
        if self._machine is None:
            return

        def settle() -> None:
            self._pending.close_read(read_id)
            on_end(promise.index)

        read_id, promise = self._pending.open_read(settle)
        self._others.append(ReadRequested(read_id=read_id))
        self._work()

    def learn(self, event: EntriesLearned | SnapshotLearned) -> None:
        """Accept committed entries or a snapshot from another node."""
        if self._machine is not None:
            self._others.append(event)
            self._work()

    def observed_changed(self) -> None:
        """Schedule a new plan after the observed state changed."""
        if self._machine is not None:
            self.replica.mark_dirty()
            if self.is_leader:
                self._wake_at(self._plan_after)

    # Lifecycle.

    def _fresh_id(self) -> int:
        return self.replica.fresh_proposal_id()

    def _make_machine(self, loaded: LoadedLog, rng: RandomStream) -> RaftMachine:
        tuning = self._node_tuning
        self.replica = self.replica_type(
            self.node,
            self.voters,
            loaded,
            rng,
            self._ids,
            log_entries_kept=tuning.log_entries_kept,
            log_bytes_kept=tuning.log_bytes_kept,
        )
        self._pending = PendingRequests(self._ended)
        self.applied = self.replica.raft.applied_index
        self._commits = PersistedCommitIndex(self.replica.raft.commit_index, self.local_now())
        self._commit_notifications = CommitAnnouncements()
        self._plan_after = self._pause_until = self.world.now
        self._is_compacting = False
        return self.replica.raft

    def _crashed(self) -> None:
        self.on_crash()

    def _digest(self) -> int:
        return 0  # states are compared after convergence instead

    # Turns.

    def _own_event(self) -> Event | None:
        """Do the driver's end-of-turn work: compaction, planning and leader tasks."""
        now = self.world.now
        if self.local_now() >= self._commits.due_at(self.machine.commit_index):
            self._save_commit()
        if now < self._pause_until:
            self._wake_at(self._pause_until)
            return None
        if self.replica.is_compaction_due and not self._is_compacting:
            self._compact()
        return self._plan() or self.replica.next_leader_task(self.local_now(), self._wall())

    def _plan(self) -> Event | None:
        if self.outside is None:
            return None
        if not self.is_leader:
            return self.replica.plan(ObservedState(), self._wall())  # resets its leadership start time
        now = self.world.now
        if now < self._plan_after:
            self._wake_at(self._plan_after)
            return None
        if self.replica.is_plan_due(self._wall()):
            self.plans += 1
            self._plan_after = now + self._node_tuning.plan_s
        observed = self.outside.observed_state()
        proposal = self.replica.plan(observed, self._wall())
        if proposal is not None:
            self.outside.planned(decode_command(proposal.payload), observed)
        wake_at_ms = self.replica.plan_wake_at_ms()
        if wake_at_ms is not None:
            self._wake_at(now + max(0.0, (wake_at_ms - self._wall()) / 1000) + 0.001)
        return proposal

    def _wall(self) -> WallMs:
        return WallMs(0) if self.outside is None else self.outside.wall()

    def _wake_at(self, when: float) -> None:
        if self._wake_timer is not None:
            if self.world.now < self._wake_timer.when <= when:
                return
            self._wake_timer.cancel()
        life = self._incarnation
        self._wake_timer = self.world.at(when, lambda: self._work() if self._incarnation == life else None)

    def _set_timer(self) -> None:
        super()._set_timer()
        duty_at = max(self._pause_until, self.clock.world(self.replica.leader_task_due_at()))
        due_at = min(duty_at, self.clock.world(self._commits.due_at(self.machine.commit_index)))
        if due_at < float("inf"):
            self._wake_at(due_at + 1e-6)

    def _compact(self) -> None:
        self._is_compacting = True
        make, life = self.replica.compaction(), self._incarnation

        def done() -> None:
            if self._incarnation == life:
                self._is_compacting = False
                self.counts.snapshots_taken += 1
                self._others.append(make())
                self._work()

        self.world.after(self._rng.pause_s(COMPACTING_S), done)

    def _save_commit(self) -> None:
        """Persist the commit index when no other write carries it."""
        write = LogWrite(commit_index=self.machine.commit_index)
        self._commits.save(write.commit_index, self.local_now())
        try:
            self.disk.stage(write)
        except StoreFullError:
            return
        self.disk.sync()

    # Effects.

    def _perform(self, effects: Sequence[Effect]) -> None:
        _, write, _ = collect_write(effects, self.machine.commit_index)
        refused = self.counts.saves_failed
        super()._perform(effects)
        if self.counts.saves_failed > refused:
            self._pause_until = self.world.now + RETRY_S
            if self.outside is not None:
                self.outside.store_refused("no space left on the simulated disk")
        elif write is not None:
            self._commits.save(write.commit_index, self.local_now())

    def _send(self, to: NodeId, message: Message) -> None:
        if self._commit_notifications.hold(to, message, self.local_now()):
            self.world.at(self.clock.world(self._commit_notifications.due_at), self._send_commit_notifications)
        else:
            super()._send(to, message)

    def _send_commit_notifications(self) -> None:
        if (
            self._machine is not None
            and self._resume_at is None
            and self.local_now() >= self._commit_notifications.due_at - 1e-9
        ):
            for peer, word in self._commit_notifications.take().items():
                super()._send(peer, word)

    def _apply(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            self.checkers.applied(self.node, self.machine.term, entry, 0)
        applied = self.replica.apply_entries(entries)
        self.applied = entries[-1].index
        self._pending.apply(entries, {one.index: one.outcome for one in applied})
        if self.outside is not None:
            self.outside.applied(applied)

    def _restore(self, snapshot: Snapshot) -> None:
        self.counts.snapshots_restored += 1
        self.replica.restore(snapshot)
        self.applied = snapshot.meta.last_index
        self._pending.restore(self.applied)
        self.checkers.restored(self.node, self.applied, 0)
        if self.outside is not None:
            self.outside.restored()

    def _notify(self, effect: Effect) -> None:
        match effect:
            case Accepted():
                self._pending.accept(effect, self.applied)
            case ProposalRejected():
                self._pending.reject(effect)
            case ProposalLost():
                self._pending.lose(effect.proposal_id)
            case ReadReady() | ReadRejected():
                self._pending.read(effect)
            case LeaderChanged() | MembershipChanged():
                self.world.note(f"{self.node}: {effect}")
                self.replica.mark_dirty()
                if self.outside is not None:
                    self.outside.group_changed()
            case LogMessage():
                self.world.note(f"{self.node} notes {effect.message}")
            case _:
                raise AssertionError(f"{effect} has no place here")

    def _ended(self, proposal: ProposalId, outcome: Outcome | None) -> None:
        self.replica.leader_task_ended(proposal, self.local_now())
        if self.replica.plan_ended(proposal) and (outcome is None or outcome.error):
            self._pause_until = self.world.now + RETRY_S
            self.world.note(f"a plan of {self.node} came to nothing: {outcome}")


def _end_of(promise: Promise) -> Outcome | OrcaError:
    failure = proposal_error(promise, DEADLINE_S, is_stopped=False)
    if failure is not None:
        return failure
    assert promise.outcome is not None, "a command that was applied has an outcome"
    return promise.outcome
