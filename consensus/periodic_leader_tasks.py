"""Periodic leader tasks: expire leases, and raise the schema version once all nodes support it. No I/O."""

import math
from typing import Final

from consensus.raft import RaftMachine
from consensus.state.cluster import ClusterState
from consensus.state.commands import Command, ExpireLeases, RaiseSchema
from consensus.state.handlers.leases import DRIFT, TTL_MS_MIN, LeaseClock, expirable
from consensus.state.schema import raisable_schema
from orca.model.ids import RequestId, StateRevision, Term
from orca.model.units import Instant, WallMs
from orca.timing.clock_rng_ids import IdSource

ACTOR: Final = "leader"
PAUSE_S: Final = 1.0
"""Minimum interval between commands, so that a rejected one cannot flood the log."""
SCAN_INTERVAL_S: Final = TTL_MS_MIN / 1000
"""Scan interval for new leases. No TTL is shorter, so no expiry is noticed late."""


class LeaderTasks:
    """Produces one command at a time; call `next_command` again after `ended`.

    The leader calls it and `due_at` on every loop iteration, so leases are scanned only when the earliest known one may
    have expired, or `SCAN_INTERVAL_S` after new ones may have been added.
    """

    def __init__(self, ids: IdSource) -> None:
        self._ids = ids
        self._term: Term | None = None
        self._clock: LeaseClock | None = None
        self._is_in_flight = False
        self._not_before = -math.inf
        self._seen = StateRevision(-1)
        self._scanned_at = -math.inf
        self._soonest = math.inf

    def follow(self, raft: RaftMachine, state: ClusterState, now: Instant) -> None:
        """Start or stop according to whether this node is the leader.

        The lease clock resumes from the value in the log, so it starts only once an entry of this term is applied.
        Until then the previous leader's last commands may be missing.
        """
        if not raft.is_leader:
            self._term = self._clock = None
        elif self._term != raft.term and raft.term_of(raft.applied_index) == raft.term:
            self._term, self._clock = raft.term, LeaseClock(state.clock_ms, now)
            self._is_in_flight = False
            self._seen, self._scanned_at, self._soonest = StateRevision(-1), -math.inf, math.inf

    def lease_time_ms(self, now: Instant) -> int | None:
        """Return the lease clock for lease commands, or None unless this node is an established leader."""
        return None if self._clock is None else self._clock.read_ms(now)

    def next_command(self, state: ClusterState, now: Instant, now_ms: WallMs) -> Command | None:
        """Return the command to propose now, if any."""
        if self._clock is None or self._is_in_flight or now < self._not_before:
            return None
        command = self._expiry(state, now, now_ms) or self._raise_schema(state, now_ms)
        self._is_in_flight = command is not None
        return command

    def _expiry(self, state: ClusterState, now: Instant, now_ms: WallMs) -> Command | None:
        if self._clock is None or now < self._next_scan_at(state):
            return None
        clock_ms = self._clock.read_ms(now)
        ends_ms = (lease.expires_clock_ms + int(lease.ttl_ms * DRIFT) for lease in state.leases.values())
        self._seen, self._scanned_at = state.revision, now
        self._soonest = now + (min(ends_ms) - clock_ms) / 1000
        over = expirable(state, clock_ms)
        return ExpireLeases(leases=over, clock_ms=clock_ms, at_ms=now_ms) if over else None

    def _raise_schema(self, state: ClusterState, now_ms: WallMs) -> Command | None:
        schema = raisable_schema(state)
        if schema is None:
            return None
        return RaiseSchema(to=schema, request_id=RequestId(self._ids.fresh()), actor=ACTOR, at_ms=now_ms)

    def _next_scan_at(self, state: ClusterState) -> float:
        if not state.leases:
            return math.inf
        return self._soonest if state.revision == self._seen else min(self._soonest, self._scanned_at + SCAN_INTERVAL_S)

    def ended(self, now: Instant) -> None:
        """Record that the last command settled, whatever its outcome."""
        self._is_in_flight = False
        self._not_before = now + PAUSE_S

    def due_at(self, state: ClusterState) -> float:
        """Return when a lease may next expire, or infinity if there is none or no command can be proposed."""
        if self._clock is None or self._is_in_flight:
            return math.inf
        return max(self._not_before, self._next_scan_at(state))
