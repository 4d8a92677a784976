"""Acquire, renew and release this node's leases, and decide how long singletons may run. No I/O."""

from collections.abc import Mapping
from typing import Final, assert_never

import msgspec

from consensus.state.commands import LeaseRef
from consensus.state.handlers.leases import holder_ttl_s
from node.core.services.permit import Permit
from orca.model.ids import AllocationId, LeaseEpoch, LeaseName
from orca.model.units import Instant, format_duration

STOP_MARGIN_S: Final = 1.0
"""Margin between the end of the stop timeout and lease expiry, for commands in flight."""
KILL_MARGIN_S: Final = 0.5
"""The watchdog kills a container this long before its lease expires."""
RENEWALS: Final = 5
"""Renewals per lease duration in normal operation."""
RETRY_S: Final = 1.0
HELD_RETRY_S: Final = 3.0
"""Retry interval for a lease that appears to be held by another allocation; the local state may be stale."""


class _Value(msgspec.Struct, frozen=True, kw_only=True):
    """An event or an effect."""


class Claim(_Value, frozen=True):
    """A singleton allocation on this node.

    `is_wanted`: its desired status is running. `taken_by`: the other holder of its lease, according to the local state.
    `is_guarded`: it outlives the daemon and needs the watchdog.
    """

    allocation: AllocationId
    lease: LeaseName
    lease_s: float
    stop_s: float
    is_wanted: bool = True
    taken_by: str = ""
    is_guarded: bool = True


class Tick(_Value, frozen=True):
    """The time returned by `deadline()` has been reached."""


class Observed(_Value, frozen=True):
    """All singleton allocations on this node."""

    claims: tuple[Claim, ...]


class Ended(_Value, frozen=True):
    """A stopped allocation's instance is gone."""

    allocation: AllocationId


class Acquired(_Value, frozen=True):
    """Result of `Acquire`: the lease was granted."""

    allocation: AllocationId
    epoch: LeaseEpoch


class Refused(_Value, frozen=True):
    """Result of `Acquire`: not granted. `is_held`: another allocation definitely holds it."""

    allocation: AllocationId
    reason: str
    is_held: bool = False


class Renewed(_Value, frozen=True):
    """Result of `Renew`: the renewed leases. Any requested lease that is missing is lost."""

    kept: tuple[LeaseRef, ...]


class RenewFailed(_Value, frozen=True):
    """Result of `Renew`: no response."""

    reason: str


class Released(_Value, frozen=True):
    """Result of `Release`. `is_done` is False if the leader could not be reached."""

    allocation: AllocationId
    is_done: bool = True


type Event = Tick | Observed | Ended | Acquired | Refused | Renewed | RenewFailed | Released


class Extend(_Value, frozen=True):
    """Set the time by which `allocation` must be dead. Executed before the permit is issued."""

    allocation: AllocationId
    until: Instant


class Forget(_Value, frozen=True):
    """Delete the deadline of an allocation that no longer runs."""

    allocation: AllocationId


class Acquire(_Value, frozen=True):
    """Request the lease from the leader; exactly one result follows."""

    claim: Claim


class Renew(_Value, frozen=True):
    """Ask the leader to renew these leases; exactly one result follows."""

    leases: tuple[LeaseRef, ...]


class Release(_Value, frozen=True):
    """Release the lease; exactly one result follows."""

    allocation: AllocationId
    lease: LeaseRef


type Effect = Extend | Forget | Acquire | Renew | Release


class _Holding(msgspec.Struct, kw_only=True):
    """One allocation's lease. It must be dead by `until`, which may be set without an epoch after a restart."""

    claim: Claim
    epoch: LeaseEpoch | None = None
    until: Instant | None = None
    asked_at: Instant | None = None
    try_at: Instant
    is_asking: bool = False
    is_lost: bool = False
    has_ended: bool = False
    why: str = ""

    @property
    def ref(self) -> LeaseRef | None:
        """The lease that is held, if any."""
        return None if self.epoch is None else LeaseRef(lease=self.claim.lease, epoch=self.epoch)

    @property
    def stop_at(self) -> Instant | None:
        """The time at which it must begin to stop."""
        if self.until is None or self.is_lost or self.has_ended:
            return None
        return _stop_at(self.claim, self.until, is_resumed=self.epoch is None)


def _stop_at(claim: Claim, until: Instant, *, is_resumed: bool) -> Instant:
    # A container from an earlier daemon is usually about to be adopted, so let it run as long as possible.
    grace_s = 0.0 if is_resumed else min(claim.stop_s, claim.lease_s / 3)
    return Instant(until - STOP_MARGIN_S - grace_s)


class LeaseMachine:
    """The lease state machine. No I/O. `resumed` has the deadlines of allocations from an earlier daemon."""

    def __init__(self, resumed: Mapping[AllocationId, Instant]) -> None:
        self._resumed = dict(resumed)
        self._held: dict[AllocationId, _Holding] = {}
        self._renewing: tuple[AllocationId, ...] = ()
        self._renew_at: Instant | None = None
        self._effects: list[Effect] = []

    def permit(self, allocation: AllocationId) -> Permit:
        """Return the current permit of a singleton allocation."""
        one = self._held.get(allocation)
        if one is None:
            return Permit()
        if one.is_lost:
            return Permit(is_over=True, why=one.why)
        return Permit(fence=one.epoch, may_stay=one.until is not None, why=one.why)

    def step(self, event: Event, now: Instant) -> list[Effect]:
        """Handle `event` and return the effects, which must be executed in order."""
        self._effects = []
        match event:
            case Tick():
                pass
            case Observed(claims=claims):
                self._on_observed(claims, now)
            case Ended(allocation=allocation):
                if allocation in self._held:
                    self._on_ended(self._held[allocation], now)
            case Acquired():
                self._on_acquired(event)
            case Refused():
                self._on_refused(event, now)
            case Renewed(kept=kept):
                self._on_renewed(kept)
            case RenewFailed():
                self._on_renew_failed(event, now)
            case Released():
                self._on_released(event, now)
            case _:
                assert_never(event)
        self._expire(now)
        self._send_requests(now)
        self._renew(now)
        return self._effects

    def deadline(self) -> Instant | None:
        """Return when the next `Tick` is due."""
        times = [one.stop_at for one in self._held.values()]
        times += [one.try_at for one in self._held.values() if self._needs_request(one)]
        if not self._renewing and any(self._is_renewed(one) for one in self._held.values()):
            times.append(self._renew_at)
        return min((at for at in times if at is not None), default=None)

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        for name, one in self._held.items():
            assert one.epoch is None or one.until is not None, f"{name} holds a lease without a deadline"
            assert not (one.is_asking and one.epoch is not None and not one.has_ended), (
                f"{name} requests a lease that it holds"
            )

    # --------------------------------------------------------------------- desired state

    def _on_observed(self, claims: tuple[Claim, ...], now: Instant) -> None:
        placed = {claim.allocation: claim for claim in claims}
        for name, claim in placed.items():
            one = self._held.get(name)
            if one is None:
                until = self._resumed.pop(name, None)
                if until is not None and now >= _stop_at(claim, until, is_resumed=True):
                    until = None  # it must be dead by now, so treat it as never started
                self._held[name] = _Holding(claim=claim, try_at=now, until=until)
                continue
            if one.claim.taken_by and not claim.taken_by:
                one.try_at = now
            one.claim = claim
        for name in [name for name in self._held if name not in placed]:
            one = self._held[name]
            if one.until is None:
                one.has_ended = True
            elif not one.has_ended:
                # No further status will be reported for it; the watchdog enforces the deadline.
                one.is_lost, one.why = True, one.why or "it is no longer in the cluster state"
            is_done = one.has_ended and one.epoch is None
            if not one.is_asking and (is_done or (one.until is not None and now >= one.until)):
                del self._held[name]

    def _on_ended(self, one: _Holding, now: Instant) -> None:
        if one.has_ended:
            return
        one.has_ended, one.try_at = True, now
        one.until = None if one.epoch is None else one.until
        self._effects.append(Forget(allocation=one.claim.allocation))

    def _expire(self, now: Instant) -> None:
        for one in self._held.values():
            at = one.stop_at
            if at is not None and now >= at:
                why = f": {one.why}" if one.why else ""
                self._lose(one, f"its lease of {format_duration(one.claim.lease_s)} could not be renewed{why}")

    def _lose(self, one: _Holding, why: str) -> None:
        one.is_lost, one.why = True, why

    # -------------------------------------------------------------------- acquiring and releasing

    def _needs_request(self, one: _Holding) -> bool:
        """Return whether it needs to acquire or release a lease."""
        if one.is_asking:
            return False
        if one.has_ended:
            return one.epoch is not None
        return one.epoch is None and not one.is_lost and one.claim.is_wanted

    def _send_requests(self, now: Instant) -> None:
        for one in self._held.values():
            if not self._needs_request(one) or now < one.try_at:
                continue
            one.is_asking, one.asked_at = True, now
            if one.ref is not None:
                self._effects.append(Release(allocation=one.claim.allocation, lease=one.ref))
            elif one.claim.taken_by and one.until is None and not one.why:
                # Skip the request: a state change reports the release, and `HELD_RETRY_S` is the fallback.
                one.is_asking, one.asked_at = False, None
                one.why = f"waiting for its lease: {one.claim.taken_by} holds it"
                one.try_at = Instant(now + HELD_RETRY_S)
            else:
                self._effects.append(Acquire(claim=one.claim))

    def _on_acquired(self, event: Acquired) -> None:
        one = self._held.get(event.allocation)
        if one is None:
            return
        assert one.asked_at is not None, "no request was sent"
        one.is_asking = False
        one.epoch, one.until = event.epoch, self._end_of(one, one.asked_at)
        if one.has_ended:
            return
        if not one.is_lost:
            one.why = ""
            self._extend(one)
            self._plan_renewal()

    def _on_refused(self, event: Refused, now: Instant) -> None:
        one = self._held.get(event.allocation)
        if one is None:
            return
        one.is_asking = False
        one.try_at = Instant(now + (HELD_RETRY_S if event.is_held else RETRY_S))
        if one.is_lost or one.has_ended:
            return
        if event.is_held and one.until is not None:
            self._lose(one, f"another replica has its lease: {event.reason}")
        else:
            one.why = f"waiting for its lease: {event.reason}"

    def _on_released(self, event: Released, now: Instant) -> None:
        one = self._held.get(event.allocation)
        if one is None:
            return
        one.is_asking = False
        one.try_at = Instant(now + RETRY_S)
        if event.is_done or (one.until is not None and now >= one.until):
            one.epoch = one.until = None

    # -------------------------------------------------------------------------------- renewing

    def _is_renewed(self, one: _Holding) -> bool:
        return one.epoch is not None and not (one.is_lost or one.has_ended)

    def _plan_renewal(self) -> None:
        """Schedule the next renewal a fifth of the shortest lease after the oldest request."""
        held = [one for one in self._held.values() if self._is_renewed(one)]
        if held and not self._renewing:
            oldest = min(one.asked_at for one in held if one.asked_at is not None)
            self._renew_at = Instant(oldest + min(one.claim.lease_s for one in held) / RENEWALS)

    def _renew(self, now: Instant) -> None:
        held = [one for one in self._held.values() if self._is_renewed(one)]
        if self._renewing or not held or self._renew_at is None or now < self._renew_at:
            return
        for one in held:
            one.asked_at = now
        self._renewing = tuple(one.claim.allocation for one in held)
        self._effects.append(Renew(leases=tuple(one.ref for one in held if one.ref is not None)))

    def _on_renewed(self, kept: tuple[LeaseRef, ...]) -> None:
        asked, self._renewing, self._renew_at = self._renewing, (), None
        going_on = frozenset(kept)
        for name in asked:
            one = self._held.get(name)
            if one is None or not self._is_renewed(one) or one.asked_at is None:
                continue
            if one.ref not in going_on:
                self._lose(one, "it no longer holds its lease")
                continue
            one.until, one.why = self._end_of(one, one.asked_at), ""
            self._extend(one)
        self._plan_renewal()

    def _on_renew_failed(self, event: RenewFailed, now: Instant) -> None:
        asked, self._renewing = self._renewing, ()
        self._renew_at = Instant(now + RETRY_S)
        for name in asked:
            if (one := self._held.get(name)) is not None and not one.is_lost:
                one.why = event.reason

    def _end_of(self, one: _Holding, asked_at: Instant) -> Instant:
        return Instant(asked_at + holder_ttl_s(round(one.claim.lease_s * 1000)))

    def _extend(self, one: _Holding) -> None:
        assert one.until is not None, "a held lease has a deadline"
        until = Instant(one.until - KILL_MARGIN_S)
        self._effects.append(Extend(allocation=one.claim.allocation, until=until))
