"""Leases: one holder at a time, a fencing token per grant, and a clock that cannot jump.

The *lease clock* (`clock_ms`) is not wall time. Only the leader reads it (`LeaseClock`): it resumes from
`ClusterState.clock_ms` and advances with the leader's monotonic clock. The leader stamps it on every lease command,
including forwarded ones, and `apply` keeps the maximum. Therefore:

- a wall clock change on any node does not affect leases;
- a new leader's clock is never ahead of the old leader's, so a leader change can extend a lease but not shorten it.

Expiry is explicit. Once `expires_clock_ms` plus the `DRIFT` margin has passed, the leader proposes `ExpireLeases`. A
renewal that commits first makes that a no-op. A holder must stop `holder_ttl_s` after the moment *before* it sent its
last acknowledged request, on its own monotonic clock, which is always earlier.

A grant's *epoch* is its fencing token. It combines the cluster's epoch with the granting command's index, so it exceeds
every earlier token of any lease (leases: Gray and Cheriton 1989; the token is the sequencer in Burrows' Chubby, §2.4).
"""

from typing import Final, assert_never

from consensus.state.cluster import ClusterState
from consensus.state.commands import AcquireLease, ExpireLeases, LeaseCommand, LeaseRef, ReleaseLeases, RenewLeases
from consensus.state.handlers.results_and_validation import (
    NOTHING,
    TIME_MS_MAX,
    CommandRejected,
    HandlerResult,
    check_capacity,
    check_text,
    touch,
)
from consensus.state.records.leases import LeaseRecord
from orca.model.ids import LeaseEpoch, StateRevision
from orca.model.units import Instant

LEASES_MAX: Final = 10_000
TTL_MS_MIN: Final = 1_000
TTL_MS_MAX: Final = 86_400_000
DRIFT: Final = 0.05
"""A generous bound on the rate difference between two hosts' monotonic clocks."""
INDEX_BITS: Final = 40


class LeaseClock:
    """The leader's lease clock, created from the applied state when it takes over."""

    def __init__(self, applied_clock_ms: int, now: Instant) -> None:
        self._started_ms = applied_clock_ms
        self._started_at = now

    def read_ms(self, now: Instant) -> int:
        """Return the lease clock at `now`, for stamping a command."""
        return self._started_ms + max(0, int((now - self._started_at) * 1000))


def holder_ttl_s(ttl_ms: int) -> float:
    """Return how long a holder may act, on its own clock, after sending a request that was granted."""
    return ttl_ms / 1000 * (1 - DRIFT)


def expirable(state: ClusterState, clock_ms: int) -> tuple[LeaseRef, ...]:
    """Return the leases that the leader may expire at `clock_ms`."""
    return tuple(
        LeaseRef(lease=lease.name, epoch=lease.epoch) for lease in state.leases.values() if _is_expired(lease, clock_ms)
    )


def _is_expired(lease: LeaseRecord, clock_ms: int) -> bool:
    return clock_ms >= lease.expires_clock_ms + int(lease.ttl_ms * DRIFT)


def apply_lease(state: ClusterState, at: StateRevision, command: LeaseCommand) -> HandlerResult:
    """Apply a lease command."""
    if not isinstance(command, ReleaseLeases) and not 0 <= command.clock_ms <= TIME_MS_MAX:
        raise CommandRejected("invalid_request", f"invalid lease clock {command.clock_ms}")
    match command:
        case AcquireLease():
            return _acquire(state, at, command)
        case RenewLeases():
            return _renew(state, command)
        case ReleaseLeases():
            return _release(state, at, command)
        case ExpireLeases():
            return _expire(state, at, command)
        case _:
            assert_never(command)


def _advance(state: ClusterState, clock_ms: int) -> int:
    state.clock_ms = max(state.clock_ms, clock_ms)
    return state.clock_ms


def _acquire(state: ClusterState, at: StateRevision, command: AcquireLease) -> HandlerResult:
    check_text("the lease's name", command.lease)
    check_text("the lease's holder", command.holder)
    if command.node not in state.nodes:
        raise CommandRejected("forbidden", f"cannot grant a lease: {command.node} is not a node of this cluster")
    if not TTL_MS_MIN <= command.ttl_ms <= TTL_MS_MAX:
        raise CommandRejected(
            "invalid_request", f"invalid lease TTL {command.ttl_ms} ms: must be {TTL_MS_MIN} to {TTL_MS_MAX} ms"
        )
    held = state.leases.get(command.lease)
    is_same = held is not None and (held.node, held.holder) == (command.node, command.holder)
    if held is not None and not is_same:
        left_ms = max(0, held.expires_clock_ms - max(state.clock_ms, command.clock_ms))
        raise CommandRejected(
            "conflict",
            f"{held.holder} on {held.node} holds the lease {held.name} for another {left_ms / 1000:.1f} s unless "
            "it renews or releases it; try again then",
        )
    if held is None:
        check_capacity("leases", len(state.leases), LEASES_MAX, "release some")
    lease = LeaseRecord(
        name=command.lease,
        epoch=LeaseEpoch((state.epoch << INDEX_BITS) + at) if held is None else held.epoch,
        node=command.node,
        holder=command.holder,
        ttl_ms=command.ttl_ms,
        renewed_clock_ms=_advance(state, command.clock_ms),
    )
    state.leases[lease.name] = lease
    if held is None:
        touch(state, at)
    return HandlerResult(leases=(lease,))


def _held(state: ClusterState, ref: LeaseRef) -> LeaseRecord | None:
    lease = state.leases.get(ref.lease)
    return lease if lease is not None and lease.epoch == ref.epoch else None


def _renew(state: ClusterState, command: RenewLeases) -> HandlerResult:
    if command.node not in state.nodes:
        raise CommandRejected("forbidden", f"cannot renew leases: {command.node} is not a node of this cluster")
    clock_ms = _advance(state, command.clock_ms)
    kept: list[LeaseRecord] = []
    for ref in dict.fromkeys(command.leases):
        lease = _held(state, ref)
        if lease is None or lease.node != command.node:
            continue
        lease = LeaseRecord(
            name=lease.name,
            epoch=lease.epoch,
            node=lease.node,
            holder=lease.holder,
            ttl_ms=lease.ttl_ms,
            renewed_clock_ms=clock_ms,
        )
        state.leases[lease.name] = lease
        kept.append(lease)
    return HandlerResult(leases=tuple(kept))


def _release(state: ClusterState, at: StateRevision, command: ReleaseLeases) -> HandlerResult:
    for ref in command.leases:
        lease = _held(state, ref)
        if lease is not None and lease.node == command.node:
            del state.leases[lease.name]
            touch(state, at)
    return NOTHING


def _expire(state: ClusterState, at: StateRevision, command: ExpireLeases) -> HandlerResult:
    # Compare with the command's own clock: the maximum may come from a renewal just before it.
    _advance(state, command.clock_ms)
    for ref in command.leases:
        lease = _held(state, ref)
        if lease is not None and _is_expired(lease, command.clock_ms):
            del state.leases[lease.name]
            touch(state, at)
    return NOTHING
