"""The reconciler's allocations, and the time and effects of the current step."""

from typing import Any

import msgspec

from node.workloads.reconciler.events_and_effects import (
    Action,
    Effect,
    RecordEvent,
    RunAction,
    StartProbes,
    StatusChanged,
    StatusDropped,
    StopProbes,
)
from node.workloads.reconciler.replica_state import AllocationState
from node.workloads.reconciler.start_limiter import StartLimiter
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId
from orca.model.replicas.allocation import Endpoint, Phase
from orca.model.units import Instant, WallMs

ORPHAN_STOP_TIMEOUT_S = 10.0
LONG_RUN_S = 10.0
SHUTDOWN_WAIT_S = 3.0
"""Time before a clean exit after a long run counts as final.

A host that shuts down can signal containers behind the engine's back, moments before it stops the agent.
"""


class ReplicaTable:
    """The table of allocations. Every externally visible change goes through it."""

    def __init__(self, starts_max: int) -> None:
        self.limiter = StartLimiter(starts_max)
        self.allocations: dict[AllocationId, AllocationState] = {}
        self.now = Instant(0.0)
        self.wall = WallMs(0)
        self.step = 0
        self.effects: list[Effect] = []

    def begin(self, now: Instant, wall: WallMs) -> None:
        """Start a new step."""
        self.now, self.wall, self.effects = now, wall, []
        self.step += 1

    def run_action(self, replica: AllocationState, action: Action) -> None:
        """Issue `action` for an allocation that has none in flight."""
        assert replica.action is None, f"{replica.name}: {action} issued while {replica.action} is in flight"
        self.limiter.began(action)
        replica.action = action
        replica.next_try_at = None
        timeout_s = ORPHAN_STOP_TIMEOUT_S
        if replica.assignment is not None:
            spec = replica.assignment.spec
            timeout_s = spec.drain_timeout_s if action is Action.DRAIN else spec.stop_timeout_s
            if action is Action.EXPLAIN_EXIT:
                is_brief = replica.launched_at is not None and self.now - replica.launched_at < LONG_RUN_S
                timeout_s = 0.0 if is_brief else SHUTDOWN_WAIT_S
            if replica.is_permit_revoked and spec.singleton is not None:
                timeout_s = min(timeout_s, spec.singleton.stop_s)
        self.effects.append(
            RunAction(
                allocation=replica.id,
                kind=replica.kind,
                action=action,
                assignment=replica.assignment,
                timeout_s=timeout_s,
            )
        )

    def start_probes(self, replica: AllocationState, endpoints: tuple[Endpoint, ...]) -> None:
        """Start probing the allocation."""
        assert replica.assignment is not None, f"{replica.id}: an orphan is not probed"
        self.stop_probes(replica)
        replica.has_probes = True
        self.effects.append(StartProbes(allocation=replica.id, spec=replica.assignment.spec, endpoints=endpoints))

    def stop_probes(self, replica: AllocationState) -> None:
        """Stop probing the allocation, if it is probed."""
        if replica.has_probes:
            replica.has_probes = False
            self.effects.append(StopProbes(allocation=replica.id))

    def publish(self, replica: AllocationState) -> None:
        """Publish the allocation's current status."""
        assert replica.status is not None, f"{replica.id}: an orphan has no status"
        self.effects.append(StatusChanged(status=replica.status))

    def drop(self, replica: AllocationState) -> None:
        """Turn an allocation that left the cluster state into an orphan."""
        replica.assignment = None
        replica.status = None
        replica.next_try_at = None
        self.effects.append(StatusDropped(allocation=replica.id))

    def record_event(
        self,
        replica: AllocationState,
        kind: EventKind,
        message: str,
        severity: Severity = Severity.INFO,
        exit_code: int | None = None,
        *,
        is_out_of_memory: bool = False,
        reason: str = "",
    ) -> None:
        """Record an event about the allocation."""
        self.effects.append(
            RecordEvent(
                kind=kind,
                message=message,
                assignment=replica.assignment,
                severity=severity,
                exit_code=exit_code,
                is_out_of_memory=is_out_of_memory,
                reason=reason,
            )
        )

    def report(self, replica: AllocationState, **changes: Any) -> None:
        """Apply `changes` to the allocation's status and publish it if it changed."""
        if replica.status is None:
            return
        changed = msgspec.structs.replace(replica.status, **changes)
        if changed.health is not None and (changed.is_ready or not replica.has_probes):
            changed = msgspec.structs.replace(changed, health=None)
        if changed.is_stopped_by_docker and changed.phase is not Phase.PENDING:
            changed = msgspec.structs.replace(changed, is_stopped_by_docker=False)
        if changed == replica.status and replica.status.version > 0:
            return
        moved = changed.phase is not replica.status.phase or changed.is_ready is not replica.status.is_ready
        replica.status = msgspec.structs.replace(
            changed,
            version=replica.status.version + 1,
            since_ms=self.wall if moved else replica.status.since_ms,
        )
        self.publish(replica)
