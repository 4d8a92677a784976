"""Track pending proposals and reads, and deliver their results. No I/O.

A proposal settles once: rejected (it will never be applied), lost (this node cannot learn the outcome) or applied. An
accepted proposal has a log index; the entry applied at that index is the proposal only if the terms match (Raft §8).
"""

from collections.abc import Callable, Iterable, Mapping
from typing import assert_never

from consensus.log_store_interface import Entry
from consensus.raft import (
    Accepted,
    ProposalId,
    ProposalRejected,
    ReadId,
    ReadReady,
    ReadRejected,
    RejectReason,
)
from consensus.state.cluster import Outcome
from orca.errors import (
    ConflictError,
    NotAvailableError,
    NotLeaderError,
    OrcaError,
    PayloadTooLargeError,
    ProposalLostError,
    StoreFullError,
)
from orca.model.ids import LogIndex, Term


class Promise:
    """The eventual result of one proposal. `on_done` is called once, when it settles."""

    def __init__(self, on_done: Callable[[], None]) -> None:
        self.outcome: Outcome | None = None
        self.rejected: ProposalRejected | None = None
        self.is_lost = False
        self.is_committed = False
        self._on_done = on_done

    def settle(self) -> None:
        """Wake the waiter."""
        self._on_done()


class ReadPromise:
    """The eventual result of one read."""

    def __init__(self, on_done: Callable[[], None]) -> None:
        self.index: LogIndex | None = None
        self.is_rejected = False
        self._on_done = on_done

    def settle(self) -> None:
        """Wake the waiter."""
        self._on_done()


class PendingRequests:
    """The pending requests of one replica.

    Proposals without a waiter (the scheduler's) are tracked too: `ended` is called for every settled proposal, with its
    outcome if it has one.
    """

    def __init__(self, ended: Callable[[ProposalId, Outcome | None], None]) -> None:
        self._ended = ended
        self._promises: dict[ProposalId, Promise] = {}
        self._places: dict[LogIndex, tuple[Term, ProposalId]] = {}
        self._reads: dict[ReadId, ReadPromise] = {}
        self._next_read = 0

    def open(self, proposal: ProposalId, on_done: Callable[[], None]) -> Promise:
        """Register a waiter for `proposal`."""
        promise = self._promises[proposal] = Promise(on_done)
        return promise

    def close(self, proposal: ProposalId) -> None:
        """Unregister the waiter for `proposal`."""
        self._promises.pop(proposal, None)

    def open_read(self, on_done: Callable[[], None]) -> tuple[ReadId, ReadPromise]:
        """Register a new read."""
        self._next_read += 1
        read_id = ReadId(self._next_read)
        promise = self._reads[read_id] = ReadPromise(on_done)
        return read_id, promise

    def close_read(self, read_id: ReadId) -> None:
        """Unregister a read."""
        self._reads.pop(read_id, None)

    def accept(self, effect: Accepted, applied_index: LogIndex) -> None:
        """Record the proposal's log index. If that index is already applied, the outcome is lost."""
        if effect.index <= applied_index:
            self.lose(effect.proposal_id)
        else:
            self._places[effect.index] = (effect.term, effect.proposal_id)

    def reject(self, effect: ProposalRejected) -> None:
        """Settle a proposal as rejected."""
        self._ended(effect.proposal_id, None)
        promise = self._promises.get(effect.proposal_id)
        if promise is not None:
            promise.rejected = effect
            promise.settle()

    def lose(self, proposal: ProposalId) -> None:
        """Settle a proposal whose outcome this node cannot learn."""
        self._ended(proposal, None)
        promise = self._promises.get(proposal)
        if promise is not None:
            promise.is_lost = True
            promise.settle()

    def restore(self, upto: LogIndex) -> None:
        """Mark proposals up to `upto` as lost, because a snapshot replaced their entries."""
        for index in [index for index in self._places if index <= upto]:
            self.lose(self._places.pop(index)[1])

    def apply(self, entries: Iterable[Entry], outcomes: Mapping[LogIndex, Outcome]) -> None:
        """Settle the proposals behind the applied `entries`; only commands have outcomes."""
        if not self._places:
            return
        for entry in entries:
            place = self._places.pop(entry.index, None)
            if place is None:
                continue
            term, proposal = place
            if term != entry.term:
                self.lose(proposal)
                continue
            outcome = outcomes.get(entry.index)
            self._ended(proposal, outcome)
            promise = self._promises.get(proposal)
            if promise is not None:
                promise.outcome, promise.is_committed = outcome, True
                promise.settle()

    def read(self, effect: ReadReady | ReadRejected) -> None:
        """Settle a read as ready or rejected."""
        promise = self._reads.get(effect.read_id)
        if promise is None:
            return
        if isinstance(effect, ReadReady):
            promise.index = effect.index
        else:
            promise.is_rejected = True
        promise.settle()

    def lose_all(self) -> None:
        """Mark all pending proposals as lost, and reject all reads so that they can be retried elsewhere."""
        for _, proposal in self._places.values():
            self._ended(proposal, None)
        self._places.clear()
        for promise in self._promises.values():
            promise.is_lost = True
            promise.settle()
        for read in self._reads.values():
            read.is_rejected = True
            read.settle()

    def stop(self) -> None:
        """Wake all waiters without a result."""
        for promise in self._promises.values():
            promise.settle()
        for read in self._reads.values():
            read.settle()


def proposal_error(promise: Promise, deadline_s: float, *, is_stopped: bool) -> OrcaError | None:
    """Return the error for a proposal that was not applied, or None if it was."""
    if promise.rejected is not None:
        return rejection_error(promise.rejected)
    if promise.is_lost:
        return ProposalLostError(
            "the change was sent to a node that may no longer be the leader and may still be applied; check the "
            "current state, or retry with the same request ID"
        )
    if promise.is_committed:
        return None
    if is_stopped:
        return ProposalLostError("this node stopped before the change was confirmed; it may have been applied")
    return ProposalLostError(
        f"the change was not confirmed within {deadline_s:g} s and may still be applied; check the current "
        "state, or retry with the same request ID"
    )


def rejection_error(rejected: ProposalRejected) -> OrcaError:
    """Convert a rejection to the error raised to the caller."""
    detail = rejected.detail or rejected.reason.value
    match rejected.reason:
        case RejectReason.NOT_LEADER:
            detail = rejected.detail or "no quorum has elected one yet; `orca quorum` shows which voters respond"
            return NotLeaderError(f"this node is not the leader: {detail}")
        case RejectReason.SAVE_FAILED:
            return StoreFullError(f"failed to write the change: {detail}")
        case RejectReason.TOO_LARGE:
            return PayloadTooLargeError(f"the change is too large: {detail}")
        case RejectReason.BUSY:
            return NotAvailableError(f"the Raft group is busy: {detail}")
        case RejectReason.REFUSED:
            return ConflictError(f"invalid Raft membership change: {detail}")
        case _:
            assert_never(rejected.reason)
