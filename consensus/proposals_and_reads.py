"""The callers' API of a running replica: proposals and reads, each with exactly one response."""

from collections import deque
from collections.abc import Callable, Sequence

import trio

from consensus.pending_requests import PendingRequests, Promise, proposal_error
from consensus.raft import Event, MembershipChange, MembershipProposed, Proposed, ReadRequested
from consensus.replica import Replica
from consensus.scheduler.observed_state import ObservedState
from consensus.state.cluster import Outcome
from consensus.state.commands import Command
from consensus.state.schema import check_proposable
from orca.errors import NotAvailableError, NotLeaderError, OrcaError, ProposalLostError
from orca.model.ids import AllocationId, LogIndex

PROPOSALS_MAX = 1024
QUEUED_EVENTS_MAX = 4096
"""Queue limit for events other than proposals and messages. Excess events are rejected, or dropped and resent."""


def _full() -> NotAvailableError:
    return NotAvailableError(f"{PROPOSALS_MAX} changes are already waiting for this node's disk; try again later")


def _too_busy() -> NotAvailableError:
    return NotAvailableError(f"{QUEUED_EVENTS_MAX} requests are already queued on this node; try again later")


class RequestDriver:
    """The caller-facing half of the driver. `ReplicaDriver.run` serves its requests."""

    _observed_state: Callable[[], ObservedState]

    def __init__(self, replica: Replica, answers: PendingRequests) -> None:
        self._replica = replica
        self._pending = answers
        self._performed_index = replica.raft.applied_index
        self._applied = trio.Event()
        self._wake = trio.Event()
        self._events: deque[Event] = deque()
        self._proposals: deque[Proposed] = deque()
        self._is_stopped = False
        self._outage = ""
        self._stored_allocations: frozenset[AllocationId] = frozenset()
        """This node's allocations when the outage began."""

    @property
    def outage(self) -> str:
        """The store error that keeps this replica from voting; empty if there is none."""
        return self._outage

    @property
    def unstored_allocations(self) -> frozenset[AllocationId]:
        """The allocations that this node was given during an outage, and that a restart would make it forget."""
        return self._own_allocations() - self._stored_allocations if self._outage else frozenset()

    def _own_allocations(self) -> frozenset[AllocationId]:
        return frozenset(self._replica.state.allocation_table.of_node(self._replica.node))

    @property
    def _is_unavailable(self) -> bool:
        """Without a store, requests can still be forwarded to a leader."""
        return bool(self._outage) and self._replica.raft.leader is None

    @property
    def applied_index(self) -> LogIndex:
        """The last log entry applied to the state."""
        return self._performed_index

    async def wait_applied(self, index: LogIndex) -> None:
        """Wait until entry `index` is applied."""
        while self._performed_index < index:
            applied = self._applied
            await applied.wait()

    def _enqueue(self, event: Event) -> bool:
        has_room = len(self._events) < QUEUED_EVENTS_MAX
        if has_room:
            self._events.append(event)
            self._wake.set()
        return has_room

    async def propose(self, command: Command, *, deadline_s: float = 30.0) -> Outcome:
        """Commit and apply `command`, and return its outcome, which may be an error.

        Raises NotLeaderError, NotAvailableError, StoreFullError or PayloadTooLargeError if it will certainly never be
        applied, and ProposalLostError if the outcome is unknown after `deadline_s`.
        """
        (end,) = await self.propose_all((command,), deadline_s=deadline_s)
        if isinstance(end, OrcaError):
            raise end
        return end

    async def propose_all(self, commands: Sequence[Command], *, deadline_s: float = 30.0) -> list[Outcome | OrcaError]:
        """Propose `commands` in order and return, for each, what `propose` would return or raise.

        Waits for the slowest, and is much cheaper than a task per command. Raises NotAvailableError, proposing nothing,
        if any node runs a release that does not support one of them.
        """
        for command in commands:
            check_proposable(self._replica.state, command)
        if self._is_stopped:
            return [NotAvailableError("this node is shutting down and no longer accepts changes")] * len(commands)
        if self._is_unavailable:
            return [self._outage_error()] * len(commands)
        room = PROPOSALS_MAX - len(self._proposals)
        proposals = [self._replica.propose(command) for command in commands[:room]]
        done, left = trio.Event(), len(proposals)

        def settle() -> None:
            nonlocal left
            left -= 1
            if not left:
                done.set()

        promises = [self._pending.open(proposal.proposal_id, settle) for proposal in proposals]
        try:
            self._proposals += proposals
            self._wake.set()
            if proposals:
                with trio.move_on_after(deadline_s):
                    await done.wait()
        finally:
            for proposal in proposals:
                self._pending.close(proposal.proposal_id)
        return [self._result_of(promise, deadline_s) for promise in promises] + [_full()] * (
            len(commands) - len(proposals)
        )

    def _outage_error(self) -> NotAvailableError:
        return NotAvailableError(f"this node is temporarily unavailable: {self._outage}", hint="try another node")

    def _with_lost_quorum(self, error: OrcaError) -> OrcaError:
        """Return `error`, or one of its kind that names the lost voters if too few are left to elect a leader."""
        voters = self._replica.raft.membership.voters
        alive = self._observed_state().nodes
        lost = [voter for voter in voters if voter != self._replica.node and voter not in alive]
        if not lost or len(voters) - len(lost) > len(voters) // 2:
            return error

        nodes = self._replica.state.nodes
        names = ", ".join(sorted(nodes[voter].name if voter in nodes else voter for voter in lost))
        message = f"no quorum: this node cannot reach {len(lost)} of the {len(voters)} voters ({names})"
        return type(error)(
            message if error.is_definite else f"{message}; {error.message}",
            hint="bring a voter back; only if they are gone for good, see `orca quorum recover --help`",
        )

    def _result_of(self, promise: Promise, deadline_s: float) -> Outcome | OrcaError:
        failure = proposal_error(promise, deadline_s, is_stopped=self._is_stopped)
        if isinstance(failure, NotLeaderError | ProposalLostError):
            return self._with_lost_quorum(failure)
        if failure is not None:
            return failure
        if promise.outcome is None:
            return ProposalLostError(
                "this node was rebuilding its state and missed the result; check the current state"
            )
        return promise.outcome

    async def change_membership(self, change: MembershipChange, *, deadline_s: float = 30.0) -> None:
        """Make a single-node membership change and wait until it commits.

        Raises the same errors as `propose`, and ConflictError for an invalid change.
        """
        if self._outage:
            raise self._outage_error()
        proposal_id = self._replica.fresh_proposal_id()
        done = trio.Event()
        promise = self._pending.open(proposal_id, done.set)
        try:
            if not self._enqueue(MembershipProposed(proposal_id=proposal_id, change=change)):
                raise _too_busy()
            with trio.move_on_after(deadline_s):
                await done.wait()
        finally:
            self._pending.close(proposal_id)
        failure = proposal_error(promise, deadline_s, is_stopped=self._is_stopped)
        if failure is not None:
            raise failure

    async def read_barrier(self, *, deadline_s: float = 5.0) -> LogIndex:
        """Wait until the local state includes everything that was committed before this call (§6.4).

        Raises NotLeaderError if no leader is known, and NotAvailableError if none responds in time.
        """
        if self._is_unavailable:
            raise self._outage_error()
        done = trio.Event()
        read_id, promise = self._pending.open_read(done.set)
        try:
            if not self._enqueue(ReadRequested(read_id=read_id)):
                raise _too_busy()
            with trio.move_on_after(deadline_s):
                await done.wait()
                while promise.index is not None:
                    if self.applied_index >= promise.index:
                        return promise.index
                    applied = self._applied
                    await applied.wait()
        finally:
            self._pending.close_read(read_id)
        if promise.is_rejected:
            raise self._with_lost_quorum(
                NotLeaderError("no leader is available to confirm the read; see `orca quorum`")
            )
        raise NotAvailableError(f"no quorum confirmed the read within {deadline_s:g} s")
