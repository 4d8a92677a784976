"""State machine that follows a rollout through successive `ServiceView`s. No I/O.

    machine = Rollout(goals)
    step = machine.observe(services)      # once per update
    step.verdict                          # None while still waiting

The cluster decides whether a rollout completed or failed. This machine reads that result, detects when someone else
changed or removed the service, and records which replicas were unhealthy and which revision still serves.
"""

import enum
import math
from collections.abc import Iterable
from typing import Final

import msgspec

from orca.model.deploys.requests import ChangeAction, ServiceChange
from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.replicas.allocation import TERMINAL_PHASES, DesiredStatus, Phase, PrepareProgress
from orca.model.services.views import AllocationView, RolloutState, ServiceView

RECOVERY_S: Final = 5.0
"""Time that a service must stay up, after crashing in a completed rollout, to count as healthy."""


class GoalKind(enum.Enum):
    """State to wait for."""

    HEALTHY = "healthy"
    STOPPED = "stopped"
    GONE = "gone"


class Goal(msgspec.Struct, frozen=True, kw_only=True):
    """Wait until `service` is in state `kind`. `revision` is the one that the change created.

    `committed` is the state revision of a deploy. A view from then on that lacks its effect shows a later change.
    """

    service: ServiceId
    kind: GoalKind
    revision: SpecRevision = SpecRevision(0)
    committed: int = 0


class ReplicaChanged(msgspec.Struct, frozen=True, kw_only=True):
    """A replica's state changed since the last update."""

    service: ServiceId
    slot: int
    allocation: AllocationId
    revision: SpecRevision
    phase: Phase
    is_ready: bool
    reason: str = ""
    restarts: int = 0
    progress: PrepareProgress | None = None
    is_stop_overdue: bool = False


class ServiceFailure(msgspec.Struct, frozen=True, kw_only=True):
    """Reason why a service did not reach its goal.

    `unhealthy` lists the new revision's unhealthy replicas. `serving` is the older revision that still serves, if any.
    """

    service: ServiceId
    revision: SpecRevision
    message: str
    unhealthy: tuple[AllocationView, ...] = ()
    serving: SpecRevision | None = None


class ServiceProgress(msgspec.Struct, frozen=True, kw_only=True):
    """Progress toward one goal. `view` is None while the service does not exist."""

    goal: Goal
    view: ServiceView | None
    is_done: bool = False
    failure: ServiceFailure | None = None
    message: str = ""

    @property
    def is_settled(self) -> bool:
        """Whether the goal was reached or has failed."""
        return self.is_done or self.failure is not None


class Verdict(msgspec.Struct, frozen=True, kw_only=True):
    """Final result of a wait. No failures means success."""

    failures: tuple[ServiceFailure, ...] = ()


class RolloutStep(msgspec.Struct, frozen=True, kw_only=True):
    """Result of one update: all goals, the replica changes, and the verdict once there is one."""

    services: tuple[ServiceProgress, ...]
    changes: tuple[ReplicaChanged, ...] = ()
    verdict: Verdict | None = None


def goals_of(changes: Iterable[ServiceChange], committed: int = 0) -> tuple[Goal, ...]:
    """Return the goals for the `changes` of a deploy."""
    return tuple(
        Goal(
            service=change.service,
            kind=GoalKind.GONE if change.action is ChangeAction.REMOVE else GoalKind.HEALTHY,
            revision=change.revision,
            committed=committed,
        )
        for change in changes
    )


class Rollout:
    """Tracks `goals` until each is reached or has failed."""

    def __init__(self, goals: tuple[Goal, ...]) -> None:
        self.goals = goals
        self._seen: dict[ServiceId, ServiceView] = {}
        self._replicas: dict[AllocationId, ReplicaChanged] = {}
        self._crashes: dict[AllocationId, AllocationView] = {}
        self._recovers_at: dict[ServiceId, float] = {}
        self._latest: tuple[ServiceProgress, ...] = tuple(ServiceProgress(goal=goal, view=None) for goal in goals)

    def observe(self, services: Iterable[ServiceView], now_s: float = 0.0, state_revision: int = 0) -> RolloutStep:
        """Process an update at time `now_s`. Services without a goal are ignored."""
        now = {service.id: service for service in services}
        for view in now.values():
            self._crashes.update({replica.id: replica for replica in view.allocations if _is_restarting(replica)})
        self._latest = tuple(
            self._confirm(self._evaluate(goal, now.get(goal.service), state_revision), now_s) for goal in self.goals
        )
        changes = self._changes(now)
        self._seen.update({goal.service: now[goal.service] for goal in self.goals if goal.service in now})
        return RolloutStep(services=self._latest, changes=changes, verdict=self._verdict())

    def deadline(self) -> float:
        """Return when to observe again even if nothing changes. May be infinite."""
        return min(self._recovers_at.values(), default=math.inf)

    def expire(self, waited: str) -> Verdict:
        """Return the verdict after a timeout of `waited`. Open goals count as failed."""
        failures = []
        for progress in self._latest:
            if progress.failure is not None:
                failures.append(progress.failure)
            elif not progress.is_done:
                why = f": {progress.message}" if progress.message else ""
                wanted = {GoalKind.HEALTHY: "healthy", GoalKind.STOPPED: "stopped", GoalKind.GONE: "gone"}
                message = (
                    f"is not {wanted[progress.goal.kind]} after {waited}{why}; the change continues in the background"
                )
                failures.append(self._with_crashes(_failure(progress.goal, progress.view, message), progress.view))
        return Verdict(failures=tuple(failures))

    def _confirm(self, progress: ServiceProgress, now_s: float) -> ServiceProgress:
        """Correct an update using earlier ones: a crash-looping replica looks healthy between crashes."""
        service, view = progress.goal.service, progress.view
        is_completed = view is not None and view.rollout.state is RolloutState.COMPLETED
        if progress.failure is not None:
            if is_completed or service in self._recovers_at:
                self._recovers_at[service] = math.inf
            return msgspec.structs.replace(progress, failure=self._with_crashes(progress.failure, view))
        if service not in self._recovers_at:
            return progress
        if not progress.is_done:
            self._recovers_at[service] = math.inf
            return progress
        self._recovers_at[service] = min(self._recovers_at[service], now_s + RECOVERY_S)
        if now_s < self._recovers_at[service]:
            return ServiceProgress(goal=progress.goal, view=view, message="restarted; checking that it stays up")
        del self._recovers_at[service]
        return progress

    def _with_crashes(self, failure: ServiceFailure, view: ServiceView | None) -> ServiceFailure:
        """Report a restarted replica, which has no failure reason, as it was after its last crash."""
        unhealthy = {replica.id: replica for replica in failure.unhealthy}
        for replica in view.allocations if view is not None else ():
            is_running_again = replica.id in self._crashes and replica.phase is Phase.RUNNING and not replica.reason
            if is_running_again and replica.revision == failure.revision:
                unhealthy[replica.id] = self._crashes[replica.id]
        return msgspec.structs.replace(failure, unhealthy=tuple(unhealthy.values()))

    def _evaluate(self, goal: Goal, view: ServiceView | None, state_revision: int) -> ServiceProgress:
        if 0 < goal.committed < state_revision and (change := _later_change(goal, view)):
            return _lost(goal, view, f"was {change} in the meantime")
        match goal.kind:
            case GoalKind.GONE:
                return self._evaluate_gone(goal, view)
            case GoalKind.STOPPED:
                return self._evaluate_stopped(goal, view)
            case GoalKind.HEALTHY:
                return self._evaluate_healthy(goal, view)

    def _evaluate_gone(self, goal: Goal, view: ServiceView | None) -> ServiceProgress:
        if view is None:
            return ServiceProgress(goal=goal, view=None, is_done=True)
        left = len(_alive(view))
        return ServiceProgress(goal=goal, view=view, message=f"{left} {'replica' if left == 1 else 'replicas'} left")

    def _evaluate_stopped(self, goal: Goal, view: ServiceView | None) -> ServiceProgress:
        if view is None:
            return self._missing(goal)
        if not view.is_stopped:
            before = self._seen.get(goal.service)
            if before is not None and before.is_stopped:
                return _lost(goal, view, "was started again in the meantime")
            return ServiceProgress(goal=goal, view=view)
        left = len(_alive(view))
        message = "" if not left else f"{left} {'replica' if left == 1 else 'replicas'} left"
        silent = sorted(
            {replica.node_name or replica.node for replica in _alive(view) if replica.silent_ms is not None}
        )
        if silent:
            message += f"; no response from {', '.join(silent)} (see `orca nodes`)"
        return ServiceProgress(goal=goal, view=view, is_done=not left, message=message)

    def _evaluate_healthy(self, goal: Goal, view: ServiceView | None) -> ServiceProgress:
        if view is None:
            return self._missing(goal)
        if view.revision > goal.revision:
            replaced = f"revision {goal.revision} was superseded by revision {view.revision}"
            return _lost(goal, view, view.rollout.message if view.rollout.is_way_back else replaced)
        if view.revision < goal.revision or view.rollout.revision != goal.revision:
            return ServiceProgress(goal=goal, view=view, message="waiting for the node to see the change")
        if view.is_stopped:
            return ServiceProgress(goal=goal, view=view, is_done=True, message="stopped")
        if view.has_lost_data and view.replicas:
            return _lost(goal, view, view.blocked)
        return _evaluate_rollout(goal, view)

    def _missing(self, goal: Goal) -> ServiceProgress:
        if goal.service in self._seen:
            return _lost(goal, None, "was removed in the meantime")
        return ServiceProgress(goal=goal, view=None, message="waiting for the node to see the change")

    def _changes(self, now: dict[ServiceId, ServiceView]) -> tuple[ReplicaChanged, ...]:
        changes = []
        for goal in self.goals:
            view = now.get(goal.service)
            for replica in view.allocations if view is not None else ():
                change = replica_change(replica)
                before = self._replicas.get(replica.id)
                self._replicas[replica.id] = change
                # On the first update, report only the replicas of the new revision.
                is_new = goal.kind is GoalKind.HEALTHY and replica.revision == goal.revision
                if before != change if before is not None else is_new:
                    changes.append(change)
        return tuple(changes)

    def _verdict(self) -> Verdict | None:
        failures = tuple(progress.failure for progress in self._latest if progress.failure is not None)
        # Do not wait for a post-deploy job while its rollout is waiting for an operator.
        done = {progress.goal.service for progress in self._latest if progress.is_done}
        still_open = [one for one in self._latest if not one.is_settled and _waits_for(one) not in done]
        if not still_open:
            return Verdict(failures=failures)
        # A service that depends on a failed one would only fail later for the same reason.
        if failures and all(progress.view is not None and progress.view.blocked for progress in still_open):
            blocked = tuple(_failure(progress.goal, progress.view, progress.message) for progress in still_open)
            return Verdict(failures=failures + blocked)
        return None


def _later_change(goal: Goal, view: ServiceView | None) -> str:
    """Return what has undone a deploy, given a view from after its commit. A deploy itself stops skipped jobs."""
    if goal.kind is GoalKind.GONE:
        return "" if view is None else "deployed again"
    if view is None or view.revision < goal.revision:
        return "removed"
    return "stopped" if view.is_stopped and not view.is_job else ""


def _is_restarting(replica: AllocationView) -> bool:
    return bool(replica.restarts and replica.reason) and replica.phase in (
        Phase.BACKOFF,
        Phase.PREPARING,
        Phase.STARTING,
    )


def _waits_for(progress: ServiceProgress) -> ServiceId | None:
    return None if progress.view is None else progress.view.rollout.waits_for


def unhealthy_replicas(view: ServiceView, revision: SpecRevision) -> tuple[AllocationView, ...]:
    """Return the unhealthy replicas of `revision`, those that should be running first."""
    bad = [
        replica
        for replica in view.allocations
        if replica.revision == revision
        and not replica.is_ready
        and replica.phase not in (Phase.COMPLETED, Phase.STOPPED)
        and not (view.is_job and replica.phase is Phase.RUNNING)
    ]
    return tuple(sorted(bad, key=lambda replica: (replica.desired is not DesiredStatus.RUNNING, replica.slot)))


def is_short_of_ready(view: ServiceView) -> bool:
    """Return whether a completed rollout lacks ready replicas. Completion arrives by Raft and can outrun gossip."""
    serves = not (view.is_job or view.is_stopped)
    return serves and view.rollout.state is RolloutState.COMPLETED and view.ready < view.replicas


def serving_revision(view: ServiceView, revision: SpecRevision) -> SpecRevision | None:
    """Return the newest revision before `revision` that has a ready replica, on a node that responds."""
    kept = (one for one in view.allocations if one.desired is DesiredStatus.RUNNING and one.silent_ms is None)
    return max((one.revision for one in kept if one.is_ready and one.revision < revision), default=None)


def _evaluate_rollout(goal: Goal, view: ServiceView) -> ServiceProgress:
    """Evaluate the rollout state. A rollout that is waiting for an operator counts as done."""
    rollout = view.rollout
    match rollout.state:
        case RolloutState.COMPLETED:
            return _evaluate_completed(goal, view)
        case RolloutState.FAILED:
            message = rollout.message or f"revision {goal.revision} did not become healthy"
            return ServiceProgress(goal=goal, view=view, failure=_failure(goal, view, message), message=message)
        case RolloutState.AWAITING:
            return ServiceProgress(goal=goal, view=view, is_done=True, message=rollout.message)
        case RolloutState.PROGRESSING:
            message = "paused; continue with `orca resume`" if rollout.is_paused else view.blocked or rollout.message
            return ServiceProgress(goal=goal, view=view, is_done=rollout.is_paused, message=message)


def _evaluate_completed(goal: Goal, view: ServiceView) -> ServiceProgress:
    """Recheck a completed rollout, since its replicas may have crashed afterward."""
    bad = [replica for replica in unhealthy_replicas(view, goal.revision) if replica.desired is DesiredStatus.RUNNING]
    wanted = [replica for replica in view.allocations if replica.desired is DesiredStatus.RUNNING]
    if sum(replica.is_ready and replica.silent_ms is None for replica in wanted) >= max(1, view.replicas):
        # The replicas of a dead node stay listed next to their replacements: as last reported, or as pending if the
        # observer has restarted since.
        bad = [replica for replica in bad if replica.silent_ms is None and replica.phase is not Phase.PENDING]
    if view.is_job or not bad:
        return ServiceProgress(goal=goal, view=view, is_done=True, message=view.rollout.message)
    waiting = [replica for replica in bad if replica.phase is Phase.BACKOFF and not replica.is_displaced]
    dead = next((replica for replica in bad if replica in waiting or replica.phase is Phase.FAILED), None)
    if dead is not None:
        message = f"became ready, but does not stay up: {dead.reason or dead.phase.value}"
        return ServiceProgress(goal=goal, view=view, failure=_failure(goal, view, message), message=message)
    if any(replica.phase is not Phase.RUNNING for replica in bad):
        return ServiceProgress(goal=goal, view=view, message="a replica is restarting")
    return ServiceProgress(goal=goal, view=view, is_done=True, message=f"{view.ready} of {view.replicas} ready")


def _failure(goal: Goal, view: ServiceView | None, message: str) -> ServiceFailure:
    if view is None:
        return ServiceFailure(service=goal.service, revision=goal.revision, message=message)
    is_rollout = goal.kind is GoalKind.HEALTHY
    return ServiceFailure(
        service=goal.service,
        revision=goal.revision,
        message=message,
        unhealthy=unhealthy_replicas(view, goal.revision) if is_rollout else _alive(view),
        serving=serving_revision(view, goal.revision) if is_rollout else None,
    )


def _lost(goal: Goal, view: ServiceView | None, message: str) -> ServiceProgress:
    failure = ServiceFailure(service=goal.service, revision=goal.revision, message=message)
    return ServiceProgress(goal=goal, view=view, failure=failure, message=message)


def _alive(view: ServiceView) -> tuple[AllocationView, ...]:
    return tuple(replica for replica in view.allocations if replica.phase not in TERMINAL_PHASES)


def replica_change(replica: AllocationView) -> ReplicaChanged:
    """Return the current state of `replica` as a change."""
    return ReplicaChanged(
        service=replica.service,
        slot=replica.slot,
        allocation=replica.id,
        revision=replica.revision,
        phase=replica.phase,
        is_ready=replica.is_ready,
        reason=replica.reason,
        restarts=replica.restarts,
        progress=replica.progress,
        is_stop_overdue=replica.is_stop_overdue,
    )
