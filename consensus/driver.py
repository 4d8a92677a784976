"""Run a `Replica` on trio: perform its effects in order and respond to proposers.

One task owns the replica. Proposals and messages that arrive during a disk write are batched into the next steps, so
they share one sync. The driver never waits for local readers: it publishes applied commands through a synchronous
callback. Messages that do not depend on the local disk are sent before the write starts.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import assert_never

import trio
from msgspec.structs import replace

from consensus.commit_index_sync import LEADERLESS_START_S, CommitAnnouncements, PersistedCommitIndex, is_ready_to_start
from consensus.driver_interfaces import Listener, LogReplacement, NullTransport, Offload, Transport
from consensus.log_backfill import backfill_writes
from consensus.log_store_interface import LoadedLog, LogWrite, apply_write
from consensus.pending_requests import PendingRequests
from consensus.proposals_and_reads import RequestDriver
from consensus.raft import (
    Accepted,
    Apply,
    Effect,
    EntriesLearned,
    Event,
    LeaderChanged,
    LogMessage,
    MembershipChanged,
    Message,
    MessageReceived,
    MessagesReceived,
    Outranked,
    PeerUnreachable,
    ProposalId,
    ProposalLost,
    ProposalRejected,
    Proposed,
    ProposedMany,
    RaftMachine,
    ReadReady,
    ReadRejected,
    RestoreSnapshot,
    SaveFailed,
    SendMessage,
    SnapshotLearned,
    SnapshotTaken,
    Tick,
    TransferRequested,
    blank_write,
    collect_write,
    recovery_write,
)
from consensus.raft.effects import Contradicted
from consensus.raft.events import OutlineLearned, Restarted, Stalled
from consensus.recent_stalls import STALL_S, RecentStalls
from consensus.replica import Replica
from consensus.scheduler.context import SchedulingContext, build_context
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable
from consensus.state.cluster import ClusterState, Outcome
from consensus.verdict.driver import VerdictDriver
from orca.errors import ConflictError, OrcaError, StoreCorruptError, StoreFullError, StoreStalledError
from orca.model.ids import LogIndex, NodeId, ServiceId
from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Clock

BATCH_MAX = 1024
"""Proposals per write. Covers the whole queue, because a write costs the same for one proposal as for a hundred."""
RETRY_S = 1.0
RELOAD_BACKOFF = Backoff(first_s=RETRY_S, max_s=4.0)
"""The pause between attempts to use a failed disk."""
_HEARTBEAT_GRACE_S = 0.05
_LONG_PLAN_S = 0.005
_FAILED = (StoreCorruptError, StoreStalledError)
MESSAGES_MAX = 4096
"""Queue limit for peer messages that wait for the local disk. The oldest are dropped, and Raft resends them."""


class ReplicaDriver(RequestDriver):
    """The trio driver of one replica.

    `write` persists one `LogWrite` and raises StoreFullError if nothing was written. A failed write starts an *outage*:
    the machine turns passive, so it acknowledges nothing, and keeps what the feed delivers in memory. The outage ends
    when `load`, which fails while the disk is full, returns the stored log and the rest has been added to it. A sole
    voter with a full disk has no one to follow, so it only rejects the write. Without `load`, other store errors end
    `run`, and a new quorum cannot be forced.

    `offload` runs slow calls off the event loop. `beliefs` returns the current observed state. Without a `transport`
    the replica must be the only voter. `publish_blocked` shares why services wait while this node leads, and
    `blocked_of` returns what another node has shared.
    """

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        replica: Replica,
        clock: Clock,
        *,
        write: Callable[[LogWrite], Awaitable[None]],
        beliefs: Callable[[], ObservedState],
        listener: Listener,
        load: Callable[[], LoadedLog] | None = None,
        transport: Transport | None = None,
        offload: Offload = trio.to_thread.run_sync,
        publish_blocked: Callable[[dict[ServiceId, str]], None] = lambda _blocked: None,
        blocked_of: Callable[[NodeId], dict[ServiceId, str] | None] = lambda _node: None,
    ) -> None:
        super().__init__(replica, PendingRequests(self._on_proposal_settled))
        self._clock = clock
        self._write = write
        self._observed_state = beliefs
        self._listener = listener
        self._offload = offload
        self._load = load
        self._publish_blocked = publish_blocked
        self._published_blocked: dict[ServiceId, str] = {}
        self._blocked_of = blocked_of
        self._log_replacement: LogReplacement | None = None
        self._commits = PersistedCommitIndex(replica.raft.commit_index, clock.now())
        self._announcements = CommitAnnouncements()
        self._transport = transport or NullTransport()
        self._inbox: deque[MessageReceived] = deque()
        self._is_inbox_due = False
        self.dropped_messages = 0
        self.verdicts = VerdictDriver(self.situation)
        self._pause_until = clock.now()
        self._stalls = RecentStalls()
        self._turn_due_at = math.inf
        self._is_compacting = False
        self._reloading = trio.CancelScope()
        self._reloaded: LoadedLog | None = None

    @property
    def state(self) -> ClusterState:
        """The applied state. Callers must not modify it."""
        return self._replica.state

    @property
    def is_leader(self) -> bool:
        """Whether this node is the leader."""
        return self._replica.is_leader

    @property
    def leader(self) -> NodeId | None:
        """The leader, as far as this node knows."""
        return self._replica.raft.leader

    @property
    def blocked(self) -> dict[ServiceId, str]:
        """The reason each blocked service is waiting, according to the leader's last plan."""
        if self.is_leader:
            return self._replica.blocked
        return {} if self.leader is None else self._blocked_of(self.leader) or {}

    def lease_time_ms(self) -> int | None:
        """Return the lease clock for lease commands, or None unless this node is an established leader."""
        return self._replica.lease_time_ms(self._clock.now())

    def fleet(self) -> NodeTable:
        """Return the current reservations on each node, for previews. Do not plan while using the result."""
        fleet = self._replica.planner.fleet
        fleet.refresh(self.state, self._observed_state())
        return fleet

    def situation(self) -> SchedulingContext:
        """Return the inputs that the planner would use now."""
        fleet, now_ms = self.fleet(), self._clock.wall()
        return build_context(self.state, self._observed_state(), now_ms, now_ms, fleet)

    @property
    def raft(self) -> RaftMachine:
        """The Raft machine, for inspection only."""
        return self._replica.raft

    def receive(self, sender: NodeId, message: Message) -> None:
        """Enqueue a message from a peer without blocking."""
        if len(self._inbox) >= MESSAGES_MAX:
            self._inbox.popleft()
            self.dropped_messages += 1
        self._inbox.append(MessageReceived(sender=sender, message=message))
        if not self._replica.raft.can_wait(sender, message):
            self._is_inbox_due = True
            self._turn_due_at = min(self._turn_due_at, self._clock.now())
            self._wake.set()

    def learn(self, event: EntriesLearned | SnapshotLearned | OutlineLearned) -> None:
        """Enqueue committed data from the feed, or the outline of a peer's log, without blocking."""
        self._enqueue(event)

    def unreachable(self, peer: NodeId) -> None:
        """Report that messages to `peer` were lost, without blocking."""
        self._enqueue(PeerUnreachable(node=peer))

    def transfer_leadership(self, to: NodeId | None = None) -> None:
        """Request a leadership transfer, if this node is the leader, without blocking."""
        self._enqueue(TransferRequested(to=to))

    async def force_new_quorum(self, epoch: int) -> None:
        """Make this node the only voter of `epoch`, keeping its log, after quorum is permanently lost.

        Raises StoreFullError, in which case nothing changed.
        """
        raft = self._replica.raft
        await self._request_log_replacement(lambda: recovery_write(raft.node, raft.term, raft.position, epoch))

    async def start_blank(self, forget: Callable[[], None], epoch: int) -> None:
        """Continue with an empty log and wait for the Raft group of `epoch`.

        `forget` archives and then empties the store. The state is kept until a peer's state replaces it, so local
        workloads keep running.
        """

        def make_write() -> LogWrite:
            forget()
            return blank_write(epoch)

        await self._request_log_replacement(make_write, is_blank=True)

    async def _request_log_replacement(self, make_write: Callable[[], LogWrite], *, is_blank: bool = False) -> None:
        assert self._load is not None, "cannot replace the log without a `load` function"
        if self._log_replacement is not None:
            raise ConflictError("this node's log is already being replaced")
        ended = trio.Event()
        life = self._log_replacement = LogReplacement(make_write, ended.set, is_blank=is_blank)
        self._wake.set()
        await ended.wait()
        if life.error is not None:
            raise life.error

    async def _replace_log(self) -> None:
        assert self._log_replacement is not None, "no log replacement was requested"
        assert self._load is not None, "cannot replace the log without a `load` function"
        life = self._log_replacement
        if self._outage:
            life.error, self._log_replacement = StoreFullError(self._outage), None
            life.end()
            return
        try:
            with trio.CancelScope(shield=True):
                await self._write(await self._offload(life.make_write))
                loaded = await self._offload(self._load)
        except StoreFullError as error:
            life.error = error
            self._listener.store_refused(error.message)
            return
        except _FAILED as error:
            life.error = error
            raise
        finally:
            self._log_replacement = None
            life.end()
        self._performed_index = LogIndex(0) if life.is_blank else self._performed_index
        self._pending.restore(loaded.last_index)
        self._replica.replace_log(loaded, self._performed_index, must_compact=not life.is_blank)
        if life.is_blank:  # a restored node may have voted in the new epoch before
            await self._survey_peers()
        self._listener.group_changed()

    def observed_state_changed(self) -> None:
        """Schedule a new plan because the observed state changed."""
        self._replica.mark_dirty()
        self._wake.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run until cancelled; call `started()` once the log is applied.

        Startup waits while the store rejects writes: entries after the snapshot are not known to be committed, and a
        node must not act on the older state. Raises PeerProtocolError on a command that this release does not know.
        """
        try:
            await self._step(MessagesReceived(messages=()))  # applies the stored commits, which list the nodes
            await self._survey_peers()
            await self._step(Tick())
            give_up_at = self._clock.now() + LEADERLESS_START_S
            while not is_ready_to_start(self._replica.raft, self._clock.now(), give_up_at):
                await self._wait(give_up_at if self._clock.now() < give_up_at else self._clock.now() + RETRY_S)
                await self._turn_or_load()
            task_status.started()
            while True:
                await self._wait()
                await self._turn_or_load()
        finally:
            self._is_stopped = True
            self._reloading.cancel()
            self._pending.stop()

    async def _survey_peers(self) -> None:
        await self._step(Restarted(nodes=tuple(sorted(self.state.nodes))))

    async def _wait(self, until: float = math.inf) -> None:
        deadline = min(
            until,
            self._replica.deadline() or math.inf,
            self._commits.due_at(self._replica.raft.commit_index),
            self._announcements.due_at,
            max(self._pause_until, self._replica.leader_task_due_at()),
        )
        timeout_s = max(0.0, deadline - self._clock.now())
        pause_s = self._pause_until - self._clock.now()
        wake_at_ms = self._replica.plan_due_at_ms()
        if pause_s > 0:
            timeout_s = min(timeout_s, pause_s)
        elif wake_at_ms is not None:
            timeout_s = min(timeout_s, max(0.0, (wake_at_ms - self._clock.wall()) / 1000))
        if not (self._is_inbox_due or self._events or self._log_replacement or self._reloaded):
            await self._sleep(timeout_s)
        self._wake = trio.Event()

    async def _sleep(self, timeout_s: float) -> None:
        """Wait to be woken, for at most `timeout_s`, and record how late the event loop resumes this task."""
        raft = self._replica.raft
        if raft.is_voter and not raft.is_leader:
            # Only a timer reveals a stall that leaves heartbeats unread. It never expires while they arrive on time.
            timeout_s = min(timeout_s, raft.config.heartbeat_s + _HEARTBEAT_GRACE_S)

        self._turn_due_at = self._clock.now() + timeout_s
        with trio.move_on_after(timeout_s):
            await self._wake.wait()

        now = self._clock.now()
        self._stalls.record_wakeup(now - self._turn_due_at, now)

    async def _turn_or_load(self) -> None:
        try:
            await self._turn()
        except _FAILED as error:
            self._listener.store_refused(error.message)
            self._begin_outage(error)
        self._transport.flush()
        if self._replica.blocked != self._published_blocked:
            self._published_blocked = self._replica.blocked
            self._publish_blocked(self._published_blocked)

    def _begin_outage(self, failure: OrcaError) -> None:
        if self._load is None:
            raise failure
        if not self._outage:
            self._stored_allocations = self._own_allocations()
        self._outage = failure.message
        self._replica.raft.become_passive()
        self._lose_requests()
        self._listener.group_changed()
        self._start_reload()

    def _lose_requests(self) -> None:
        self._proposals.clear()
        self._pending.lose_all()

    def _start_reload(self) -> None:
        """Use a separate task, so that a disk that hangs does not hold up the feed."""
        self._reloading = trio.CancelScope()
        trio.lowlevel.spawn_system_task(self._reload, self._reloading)

    async def _reload(self, scope: trio.CancelScope) -> None:
        pause_s = RELOAD_BACKOFF.first_s
        with scope:
            while self._reloaded is None:
                await trio.sleep(pause_s)
                pause_s = RELOAD_BACKOFF.after_s(pause_s)
                with suppress(OrcaError):
                    self._reloaded = await self._offload(self._load)
            self._wake.set()

    async def _end_outage(self, stored: LoadedLog) -> None:
        """Store what was learned meanwhile, then restart the machine from exactly what is on disk."""
        self._reloaded = None
        try:
            for write in backfill_writes(stored, self._replica.raft):
                with trio.CancelScope(shield=True):
                    await self._write(write)
                stored = apply_write(stored, write)
        except (StoreFullError, *_FAILED):
            self._start_reload()
            return
        if stored.snapshot is not None and stored.snapshot_index > self._performed_index:
            self._perform(RestoreSnapshot(snapshot=stored.snapshot))  # the failed write reached the disk after all
        self._events = deque(one for one in self._events if isinstance(one, EntriesLearned | SnapshotLearned))
        self._lose_requests()
        was_recovering = self._replica.raft.is_recovering
        self._replica.reload_log(stored, self._performed_index)
        self._outage = ""
        if was_recovering:
            await self._survey_peers()
        self._listener.noted("disk recovered; resuming from the stored log")
        self._listener.applied([])
        self._listener.group_changed()

    async def _turn(self) -> None:
        if self._reloaded is not None:
            await self._end_outage(self._reloaded)
        if self._log_replacement is not None:
            await self._replace_log()
        await self._handle_inputs()
        batch = self._take_batch()
        while batch:
            await self._step(ProposedMany(proposals=tuple(batch)))
            batch = self._take_batch()
        self._send_commit_announcements()
        if self._clock.now() >= self._commits.due_at(self._replica.raft.commit_index):
            await self._save_commit()
            # Peers heard nothing during that write, so a heartbeat that is due must not wait for a plan as well.
            await self._handle_inputs()
        if self._clock.now() >= self._pause_until and self._replica.is_compaction_due and not self._is_compacting:
            self._is_compacting = True
            trio.lowlevel.spawn_system_task(self._compact, self._replica.raft, self._replica.compaction())
        if self._clock.now() >= self._pause_until:
            plan = self._plan()
            duty = self._replica.next_leader_task(self._clock.now(), self._clock.wall())
            for proposal in (plan, duty):
                if proposal is not None:
                    await self._step(proposal)
                    self._wake.set()

    async def _handle_inputs(self) -> None:
        """Handle messages before a due Tick: after a pause they may show that the leader is alive."""
        self._is_inbox_due = False
        while self._inbox:
            messages, self._is_inbox_due = tuple(self._inbox), False
            self._inbox.clear()
            await self._step(MessagesReceived(messages=messages))
        while self._events:
            await self._step(self._events.popleft())
        await self._tick_if_due()

    async def _tick_if_due(self) -> None:
        deadline = self._replica.deadline()
        if deadline is None or self._clock.now() < deadline:
            return
        stall_s = max(self._clock.now() - deadline, self._stalls.longest_s(self._clock.now()))
        if stall_s >= STALL_S:
            await self._step(Stalled(duration_s=stall_s))
        await self._step(Tick())

    async def _apply_and_yield(self, effect: Apply) -> None:
        self._transport.flush()  # peers need not wait for the local apply
        began_at = self._clock.now()
        self._perform(effect)
        # A long log is applied in batches so that other tasks can run. Their turn shows how busy the node is.
        await trio.lowlevel.cancel_shielded_checkpoint()
        now = self._clock.now()
        self._stalls.record_apply(now - began_at, now)

    def _plan(self) -> Proposed | None:
        """Plan, then leave the other tasks three times as long, or each of their steps would wait for a plan."""
        began_at = self._clock.now()
        observed = replace(self._observed_state(), clock_jump_ms=self._replica.clock_jump_ms())
        plan = self._replica.plan(observed, self._clock.wall())
        took_s = self._clock.now() - began_at
        if took_s > _LONG_PLAN_S:
            self._pause_until = Instant(self._clock.now() + min(3 * took_s, RETRY_S))
        return plan

    async def _compact(self, raft: RaftMachine, make: Callable[[], SnapshotTaken]) -> None:
        """Snapshot the state as it was when compaction started; commands are applied concurrently."""
        try:
            taken = await self._offload(make)
        except StoreFullError as error:
            self._listener.store_refused(error.message)
            self._pause()
            return
        finally:
            self._is_compacting = False
        if raft is self._replica.raft:  # discard a snapshot of a log that has been replaced
            self._enqueue(taken)

    def _take_batch(self) -> list[Proposed]:
        waiting = self._proposals
        return [waiting.popleft() for _ in range(min(len(waiting), BATCH_MAX))]

    async def _step(self, event: Event) -> None:
        effects = self._replica.step(event, self._clock.now())
        before, write, rest = collect_write(effects, self._replica.raft.commit_index)
        for message in before:
            self._send(message.to, message.message)
        full: StoreFullError | None = None
        if write is not None and not self._replica.raft.is_passive:
            self._transport.flush()
            try:
                # Shielded: the machine must learn whether an in-flight transaction reached the disk before anything
                # else happens.
                with trio.CancelScope(shield=True):
                    await self._write(write)
                self._commits.save(write.commit_index, self._clock.now())
            except StoreFullError as error:
                self._listener.store_refused(error.message)
                full = error
                # Without a pause a full disk would make the planner spin.
                self._pause()
                rest = self._replica.step(SaveFailed(detail=error.message), self._clock.now())
            except _FAILED as error:
                self._replica.step(SaveFailed(detail=error.message), self._clock.now())  # steps down
                raise
        for effect in rest:
            if isinstance(effect, Apply):
                await self._apply_and_yield(effect)
            else:
                self._perform(effect)
        if full is not None and self._needs_outage(event):
            self._begin_outage(full)
            if isinstance(event, EntriesLearned | SnapshotLearned):
                await self._step(event)  # the feed is waiting for it

    def _needs_outage(self, unsaved: Event) -> bool:
        """A disk without space for a snapshot may still take entries."""
        is_alone = self._replica.raft.membership.voters == (self._replica.node,)
        return self._load is not None and not is_alone and not isinstance(unsaved, SnapshotTaken)

    def _send(self, to: NodeId, message: Message) -> None:
        if not self._announcements.hold(to, message, self._clock.now()):
            self._transport.send(to, message)

    def _send_commit_announcements(self) -> None:
        if self._clock.now() >= self._announcements.due_at:
            for peer, word in self._announcements.take().items():
                self._transport.send(peer, word)

    async def _save_commit(self) -> None:
        """Persist the commit index on its own. A node that restarts without a leader needs it."""
        write = LogWrite(commit_index=self._replica.raft.commit_index)
        self._transport.flush()
        if not self._outage:
            with trio.CancelScope(shield=True), suppress(StoreFullError):
                await self._write(write)
        self._commits.save(write.commit_index, self._clock.now())

    def _pause(self) -> None:
        """Suspend planning and compaction for `RETRY_S`."""
        self._pause_until = Instant(self._clock.now() + RETRY_S)

    def _perform(self, effect: Effect) -> None:
        match effect:
            case SendMessage():
                self._send(effect.to, effect.message)
            case Accepted() | ProposalRejected() | ProposalLost() | ReadReady() | ReadRejected():
                self._resolve_request(effect)
            case Apply():
                self._apply(effect)
            case RestoreSnapshot():
                self._replica.restore(effect.snapshot)
                self._performed_index = effect.snapshot.meta.last_index
                self._pending.restore(self._performed_index)
                self._announce_applied()
                self._listener.restored()
            case LeaderChanged() | MembershipChanged() | Contradicted():
                self._replica.mark_dirty()
                self._wake.set()
                self._listener.group_changed()
            case Outranked(epoch=epoch):
                self._listener.outranked(epoch)
            case LogMessage():
                self._listener.noted(effect.message)
            case _:
                pass  # saves are already persisted

    def _resolve_request(self, effect: Accepted | ProposalRejected | ProposalLost | ReadReady | ReadRejected) -> None:
        match effect:
            case Accepted():
                self._pending.accept(effect, self._performed_index)
            case ProposalRejected():
                self._pending.reject(effect)
            case ProposalLost():
                self._pending.lose(effect.proposal_id)
            case ReadReady() | ReadRejected():
                self._pending.read(effect)
            case _:
                assert_never(effect)

    def _apply(self, effect: Apply) -> None:
        was_rebuilding = self._replica.is_rebuilding
        applied = self._replica.apply_entries(effect.entries)
        self._performed_index = effect.entries[-1].index
        self._pending.apply(effect.entries, {one.index: one.outcome for one in applied})
        self._announce_applied()
        self._listener.applied(applied)
        if was_rebuilding and not self._replica.is_rebuilding:
            self._listener.restored()

    def _announce_applied(self) -> None:
        self._wake.set()
        self._applied.set()
        self._applied = trio.Event()

    def _on_proposal_settled(self, proposal: ProposalId, outcome: Outcome | None) -> None:
        """Handle a settled proposal, which may unblock the next plan."""
        self._replica.leader_task_ended(proposal, self._clock.now())
        if not self._replica.plan_ended(proposal):
            return
        if outcome is None or outcome.error:
            # The same plan would fail again: do not fill the log with it.
            self._pause()
            if outcome is not None:
                self._listener.noted(f"scheduler plan rejected: {outcome.message}")
