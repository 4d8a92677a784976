"""Run the lease state machine on trio."""

import math
import operator
from collections.abc import Callable, Mapping
from typing import Final

import structlog
import trio

from consensus.state.cluster import ClusterState
from node.core.services.permit import Permit
from node.workloads.singletons.lease_claims_and_commands import claims_of
from node.workloads.singletons.lease_machine import (
    KILL_MARGIN_S,
    RENEWALS,
    Acquire,
    Acquired,
    Claim,
    Ended,
    Event,
    Extend,
    Forget,
    LeaseMachine,
    Observed,
    Refused,
    Release,
    Released,
    Renew,
    Renewed,
    RenewFailed,
    Tick,
)
from node.workloads.singletons.lease_rpc import LeaseRpc
from node.workloads.singletons.messages import LeaseGiven, LeasesDone, LeasesHeld, LeasesKept, LeaseWanted
from node.workloads.singletons.watchdog_deadlines import Deadlines
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import AllocationId, NodeId
from orca.model.replicas.allocation import Allocation, AllocationStatus, Phase
from orca.model.units import Instant

_log = structlog.get_logger("orca.singletons")
SLEEP_MAX_S: Final = 1.0
"""Longest sleep, because timers fire late after a host suspend."""
REQUEST_TIMEOUT_S: Final = 3.0


class Singletons:
    """Holds the leases of this node's singletons.

    `clock` must include suspend time. `changed` is called when a permit changes, but never from within `permits`.
    """

    def __init__(
        self,
        node: NodeId,
        clock: Callable[[], Instant],
        rpc: LeaseRpc,
        deadlines: Deadlines,
        *,
        changed: Callable[[], None],
    ) -> None:
        self._node = node
        self._clock = clock
        self.rpc = rpc
        self._deadlines = deadlines
        self._changed = changed
        resumed = {name: Instant(at + KILL_MARGIN_S) for name, at in deadlines.load().items()}
        self._machine = LeaseMachine(resumed)
        self._guarded: dict[AllocationId, None] = {}
        self._noted: dict[AllocationId, None] = {}
        self._permits: Mapping[AllocationId, Permit] = {}
        self._claims: tuple[Claim, ...] = ()
        self._mine: list[Allocation] = []
        self._singletons: list[Allocation] = []
        self._requests: list[Acquire | Renew | Release] = []
        self._in_flight: list[Acquire | Renew | Release] = []
        self._wake = trio.Event()

    # ------------------------------------------------------------------- synchronous calls

    def permits(self, state: ClusterState) -> Mapping[AllocationId, Permit]:
        """Return the permits of this node's singleton allocations; the others need none."""
        mine = list(state.allocation_table.of_node(self._node).values())
        if len(mine) != len(self._mine) or not all(map(operator.is_, mine, self._mine, strict=True)):
            self._mine = mine
            self._singletons = [one for one in mine if state.spec_of(one).singleton is not None]
        self._claims = claims_of(state, self._singletons)
        self._guarded = {one.allocation: None for one in self._claims if one.is_guarded}
        if self._claims or self._permits:
            self._step(Observed(claims=self._claims))
        self._permits = self._current_permits()
        return self._permits

    def on_status(self, status: AllocationStatus) -> None:
        """Handle a status from the reconciler. A stopped allocation is gone from its runtime."""
        if status.allocation in self._permits and status.phase is Phase.STOPPED:
            self._step(Ended(allocation=status.allocation))

    def _current_permits(self) -> dict[AllocationId, Permit]:
        return {one.allocation: self._permit(one.allocation) for one in self._claims}

    def _permit(self, allocation: AllocationId) -> Permit:
        found = self._machine.permit(allocation)
        if found.fence is None or allocation not in self._guarded or allocation in self._noted:
            return found
        return Permit(may_stay=found.may_stay, why="cannot write its lease deadline on this node")

    def _step(self, event: Event) -> None:
        effects = self._machine.step(event, self._clock())
        # Queue the requests first, so that a failing effect cannot lose them.
        self._requests += [one for one in effects if not isinstance(one, Extend | Forget)]
        self._wake.set()
        for effect in effects:
            if isinstance(effect, Extend | Forget):
                self._perform(effect)

    def _perform(self, effect: Extend | Forget) -> None:
        match effect:
            case Extend(allocation=allocation, until=until):
                if allocation in self._guarded:
                    self._write_deadline(allocation, until)
            case Forget(allocation=allocation):
                self._deadlines.forget(allocation)
                self._noted.pop(allocation, None)

    def _write_deadline(self, allocation: AllocationId, until: Instant) -> None:
        """Write a deadline. On failure the replica cannot start; if it runs, the earlier deadline applies."""
        try:
            self._deadlines.extend(allocation, until)
        except NotAvailableError as error:
            _log.error("failed to write lease deadline", allocation=allocation, reason=error.message)
        else:
            self._noted[allocation] = None

    # ------------------------------------------------------------------------------ on trio

    async def run(self) -> None:
        """Maintain leases until cancelled. The watchdog then kills their containers unless a new daemon takes over."""
        while self._in_flight:  # left by a crashed run: the machine waits for their results
            self._handle(_failed(self._in_flight.pop(), "the request was interrupted by an internal error"))
        async with trio.open_nursery() as nursery:
            while True:
                self._handle(Tick())
                self._wake = trio.Event()
                orders, self._requests = self._requests, []
                self._in_flight += orders
                for order in orders:
                    nursery.start_soon(self._send, order)
                deadline = self._machine.deadline()
                left_s = math.inf if deadline is None else min(SLEEP_MAX_S, max(0.0, deadline - self._clock()))
                with trio.move_on_after(left_s):
                    await self._wake.wait()

    def _handle(self, event: Event) -> None:
        self._step(event)
        if self._current_permits() != self._permits:
            self._changed()

    async def _send(self, order: Acquire | Renew | Release) -> None:
        try:
            match order:
                case Acquire(claim=claim):
                    answer: Event = await self._acquire(claim)
                case Renew():
                    answer = await self._renew(order)
                case Release():
                    answer = await self._release(order)
        except Exception:  # noqa: BLE001 - see below
            # Without a result, the machine would never request the lease again.
            _log.exception("lease request failed unexpectedly")
            answer = _failed(order, "internal error; see the node's log")
        self._in_flight.remove(order)
        self._handle(answer)

    async def _acquire(self, claim: Claim) -> Event:
        try:
            if claim.is_guarded:
                await trio.to_thread.run_sync(self._deadlines.ensure_watchdog)
            given = await self.rpc.call(
                LeaseWanted(allocation=claim.allocation), LeaseGiven, timeout_s=REQUEST_TIMEOUT_S
            )
        except (OrcaError, trio.TooSlowError) as error:
            is_held = isinstance(error, ConflictError)
            return Refused(allocation=claim.allocation, reason=_describe_error(error), is_held=is_held)
        return Acquired(allocation=claim.allocation, epoch=given.epoch)

    async def _renew(self, order: Renew) -> Event:
        shortest_s = min((one.lease_s for one in self._claims), default=REQUEST_TIMEOUT_S)
        try:
            if self._guarded:
                await trio.to_thread.run_sync(self._deadlines.ensure_watchdog)
            timeout_s = min(REQUEST_TIMEOUT_S, shortest_s / RENEWALS)
            kept = await self.rpc.call(LeasesHeld(leases=order.leases), LeasesKept, timeout_s=timeout_s)
        except (OrcaError, trio.TooSlowError) as error:
            return RenewFailed(reason=_describe_error(error))
        return Renewed(kept=kept.leases)

    async def _release(self, order: Release) -> Event:
        try:
            await self.rpc.call(LeasesDone(leases=(order.lease,)), LeasesKept, timeout_s=REQUEST_TIMEOUT_S)
        except OrcaError, trio.TooSlowError:
            return Released(allocation=order.allocation, is_done=False)
        return Released(allocation=order.allocation)


def _describe_error(error: BaseException) -> str:
    return (error.message if isinstance(error, OrcaError) else "") or "the leader did not respond in time"


def _failed(order: Acquire | Renew | Release, reason: str) -> Event:
    match order:
        case Acquire(claim=claim):
            return Refused(allocation=claim.allocation, reason=reason)
        case Renew():
            return RenewFailed(reason=reason)
        case Release(allocation=allocation):
            return Released(allocation=allocation, is_done=False)
