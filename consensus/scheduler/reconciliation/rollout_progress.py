"""Evaluate the progress of a service's rollout."""

from typing import Final

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.placement.feasible import Blocker
from consensus.scheduler.reconciliation.allocation_health import has_finished, healthy_after_ms
from consensus.scheduler.reconciliation.dependencies import dependencies_of
from consensus.scheduler.reconciliation.reconcile import ReconcileResult
from consensus.scheduler.reconciliation.rollout_pacing import is_promising
from consensus.scheduler.reconciliation.staged_rollout import describe, desired_new_replicas, promotes_at_ms
from consensus.state.cluster import ServiceRecord
from consensus.state.commands import RolloutUpdate
from consensus.state.handlers.deploys.jobs import BEFORE, is_job_awaited, job_id
from consensus.state.queries.services.stop_order import KILL_S
from consensus.state.queries.updates.status import is_timed_by_update
from orca.model.ids import display_name
from orca.model.replicas.allocation import AllocationStatus, DesiredStatus, Health, Phase
from orca.model.replicas.replication import replication_refusal
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_healthy_on_completion, is_run
from orca.model.spec.service import DependencyCondition, RestartPolicy
from orca.model.units import WallMs, format_duration, is_in_future

CRASH_LOOP_RESTARTS: Final = 5
"""Restarts after which a new allocation that was never healthy fails the rollout.

With backoff of 0, 1, 2, 4 and 8 s this takes 15 s: enough for a dependency to start, and far less than the rollout
deadline.
"""

_EXTENSION_MS_MIN: Final = 1000
"""Minimum deadline extension, so that a very short deadline cannot cause a stream of updates."""


def evaluate_rollout(
    situation: SchedulingContext, record: ServiceRecord, need: ReconcileResult, obstacle: Blocker
) -> tuple[RolloutUpdate | None, WallMs | None]:
    """Return the rollout update to record now, if any, and when to evaluate it again."""
    rollout = record.rollout
    if rollout.waits_for is not None:
        return _evaluate_blocked(situation, record)
    if need.is_settled and not need.stops and not need.slots:
        if rollout.state is RolloutState.COMPLETED:
            return None, None
        return _update(record, RolloutState.COMPLETED, need.healthy, rollout.deadline_at_ms, ""), None
    # A crashing replica must not fail a stop, because a failed rollout leaves the other replicas running.
    verdict = "" if rollout.state is RolloutState.FAILED or not record.replicas else _fatal_failure(situation, record)
    # A job can fail after its rollout was marked complete, and nothing restarts it.
    may_fail = rollout.state in {RolloutState.PROGRESSING, RolloutState.AWAITING} or record.spec.is_job
    if verdict and (may_fail or _has_given_up(situation, record)):
        return _update(record, RolloutState.FAILED, need.healthy, rollout.deadline_at_ms, verdict), None
    if rollout.state is not RolloutState.PROGRESSING:
        return (
            _evaluate_awaiting_promotion(situation, record, need)
            if rollout.state is RolloutState.AWAITING
            else (None, None)
        )
    if need.is_awaiting:
        return _update(record, RolloutState.AWAITING, need.healthy, rollout.deadline_at_ms, describe(record)), None
    if rollout.is_paused:
        return None, None
    return _evaluate_progress(situation, record, need, obstacle)


def _evaluate_blocked(
    situation: SchedulingContext, record: ServiceRecord
) -> tuple[RolloutUpdate | None, WallMs | None]:
    """Evaluate a rollout that waits for another service. Only its own pre-deploy job has a timeout."""
    rollout, deploy = record.rollout, record.spec.deploy
    if rollout.state is not RolloutState.PROGRESSING or rollout.waits_for is None or is_run(record.spec):
        return None, None
    lost = [job for job in rollout.awaited if not is_job_awaited(situation.state, job)]
    if lost and not record.is_stopped:
        message = f"pre-deploy job {display_name(lost[0])} did not succeed, so this revision was not started"
        return _update(record, RolloutState.FAILED, 0, rollout.deadline_at_ms, message), None
    if deploy.before is None or rollout.waits_for != job_id(record.spec, BEFORE):
        return None, None
    if is_in_future(rollout.started_at_ms, situation.now_ms):
        return _update(record, RolloutState.PROGRESSING, 0, rollout.deadline_at_ms, ""), None  # dates its start again
    at_ms = WallMs(rollout.started_at_ms + round(deploy.before_timeout_s * 1000))
    if situation.now_ms < at_ms:
        return None, at_ms
    job = display_name(rollout.waits_for)
    limit, awaited = format_duration(deploy.before_timeout_s), situation.state.services.get(rollout.waits_for)
    if awaited is not None and _new_allocations(situation, awaited):
        message = f"pre-deploy job {job} did not finish within {limit}; it is still running"
    else:
        message = f"pre-deploy job {job} could not start within {limit}"
    return _update(record, RolloutState.FAILED, 0, rollout.deadline_at_ms, message), None


def progress_deadline_ms(record: ServiceRecord) -> int:
    """Return how long an allocation may take to become healthy."""
    return max(_EXTENSION_MS_MIN, int(record.spec.deploy.deadline_s * 1000))


def _evaluate_awaiting_promotion(
    situation: SchedulingContext, record: ServiceRecord, need: ReconcileResult
) -> tuple[RolloutUpdate | None, WallMs | None]:
    """Promote a healthy staged revision when it is due, unless it is paused.

    One that becomes unhealthy gets a new allocation's deadline to recover, and its promotion timer restarts. Otherwise
    an unhealthy revision could keep receiving requests indefinitely, or be promoted.
    """
    if record.rollout.is_paused:
        return None, None
    if need.healthy < desired_new_replicas(record):
        deadline_at_ms = WallMs(situation.now_ms + progress_deadline_ms(record))
        return _update(record, RolloutState.PROGRESSING, need.healthy, deadline_at_ms, ""), deadline_at_ms
    at_ms = promotes_at_ms(record)
    if at_ms is None:
        return None, None
    if is_in_future(record.rollout.ended_at_ms or 0, situation.now_ms):  # the update restarts the timer
        return _update(record, RolloutState.AWAITING, 0, record.rollout.deadline_at_ms, describe(record)), None
    if situation.now_ms < at_ms:
        return None, at_ms
    if not need.is_awaiting:
        return None, None
    update = _update(record, RolloutState.PROGRESSING, need.healthy, record.rollout.deadline_at_ms, "")
    return msgspec.structs.replace(update, promotes=True), None


def _evaluate_progress(
    situation: SchedulingContext, record: ServiceRecord, need: ReconcileResult, obstacle: Blocker
) -> tuple[RolloutUpdate | None, WallMs | None]:
    rollout, now_ms = record.rollout, situation.now_ms
    extension = WallMs(now_ms + progress_deadline_ms(record))
    is_misdated = is_in_future(rollout.deadline_at_ms, extension + healthy_after_ms(record.spec))
    if is_misdated or (need.healthy > rollout.healthy and not (need.is_between_steps and rollout.healthy)):
        return _update(record, RolloutState.PROGRESSING, need.healthy, extension, ""), extension
    # Time without a leader (a restart, an election) does not count against the deadline.
    deadline_at_ms = max(rollout.deadline_at_ms, WallMs(situation.leads_since_ms + progress_deadline_ms(record)))
    deadline_at_ms = max(deadline_at_ms, WallMs(_last_placed_at_ms(situation, record) + progress_deadline_ms(record)))
    if obstacle.patience_ms is not None and not _new_allocations(situation, record):
        # Nothing has been placed, so it has been waiting since the rollout started.
        begun_at_ms = max(rollout.started_at_ms, situation.leads_since_ms)
        deadline_at_ms = min(deadline_at_ms, WallMs(begun_at_ms + obstacle.patience_ms))
    if now_ms < deadline_at_ms:
        return None, deadline_at_ms
    is_next = _awaits_its_turn(situation, record, need, obstacle)
    if is_next or _is_busy(situation, record) or _may_still_be_met(situation, record, need):
        return _update(record, RolloutState.PROGRESSING, rollout.healthy, extension, ""), extension
    if need.matures_at_ms is not None:
        # It is ready and only has to stay ready.
        return _update(record, RolloutState.PROGRESSING, rollout.healthy, need.matures_at_ms, ""), need.matures_at_ms
    message = obstacle.reason or _describe_unhealthy(situation, record)
    return _update(record, RolloutState.FAILED, need.healthy, rollout.deadline_at_ms, message), None


def _update(
    record: ServiceRecord, to: RolloutState, healthy: int, deadline_at_ms: WallMs, message: str
) -> RolloutUpdate:
    return RolloutUpdate(
        service=record.id,
        revision=record.current.revision,
        state=to,
        healthy=max(healthy, record.rollout.healthy),
        deadline_at_ms=deadline_at_ms,
        message=message,
    )


def _new_allocations(situation: SchedulingContext, record: ServiceRecord) -> list[tuple[str, AllocationStatus | None]]:
    """Return the display name and status of each allocation of the latest revision."""
    name = display_name(record.id)
    return [
        (f"{name}.{one.slot + 1}", situation.statuses.get(one.id))
        for one in situation.allocations.get(record.id, ())
        if one.template == record.current.template and one.desired is DesiredStatus.RUNNING
    ]


def _has_given_up(situation: SchedulingContext, record: ServiceRecord) -> bool:
    """Return whether a replica failed under a policy that does not restart it. The next deploy then retries."""
    return record.spec.restart.may_finish and any(
        status is not None and status.phase is Phase.FAILED and has_finished(status, record.spec)
        for _, status in _new_allocations(situation, record)
    )


def _fatal_failure(situation: SchedulingContext, record: ServiceRecord) -> str:
    for name, status in _new_allocations(situation, record):
        if status is None:
            continue
        # One that failed under an earlier restart policy is about to be replaced.
        if status.phase is Phase.FAILED and record.spec.restart.policy is not RestartPolicy.ALWAYS:
            return f"{name} failed: {status.reason}"
        if refusal := replication_refusal(status):
            return f"{name} cannot start: {refusal}"
        if _is_crash_looping(status, record):
            return f"{name} keeps crashing: {status.reason}"
    return ""


def _is_crash_looping(status: AllocationStatus, record: ServiceRecord) -> bool:
    """Return whether an allocation has restarted many times and its last run never became healthy."""
    if status.phase is not Phase.BACKOFF or status.restarts < CRASH_LOOP_RESTARTS:
        return False
    if status.is_on_probation:
        return True
    if status.ready_since_ms is None or status.since_ms - status.ready_since_ms < healthy_after_ms(record.spec):
        return True
    # `ready_since_ms` may be from an earlier run that was ready for a moment, if the later ones exited too soon.
    was_never_healthy = not record.rollout.healthy and status.ready_since_ms >= record.rollout.started_at_ms
    return was_never_healthy and record.rollout.state is RolloutState.PROGRESSING and not record.spec.may_complete


def _is_busy(situation: SchedulingContext, record: ServiceRecord) -> bool:
    """Return whether an allocation is doing work that the rollout deadline does not cover.

    An image pull has its own deadline and reports progress, a run-to-completion job may take hours, and a health
    check has its own start period and retries. A replica on probation only has to keep running.
    """
    busy = {Phase.PREPARING}
    if is_healthy_on_completion(record.spec) or is_timed_by_update(situation.state, record.spec.project):
        busy.add(Phase.RUNNING)
    return any(
        status is not None and (status.phase in busy or status.health is Health.STARTING or is_promising(status))
        for _, status in _new_allocations(situation, record)
    )


def _last_placed_at_ms(situation: SchedulingContext, record: ServiceRecord) -> int:
    """Return when the newest replica was placed. It gets the whole deadline, however long it had to wait."""
    times = (one.created_at_ms for one in situation.allocations[record.id] if one.template == record.current.template)
    return max((at_ms for at_ms in times if at_ms <= situation.now_ms), default=0)  # another leader's clock may differ


def _awaits_its_turn(
    situation: SchedulingContext, record: ServiceRecord, need: ReconcileResult, obstacle: Blocker
) -> bool:
    """Return whether the next replica waits only for an old one, of this or a removed service, to shut down."""
    if obstacle.patience_ms is not None or need.blocked or len(_new_allocations(situation, record)) > need.healthy:
        return False
    if need.slots and (need.forgets or situation.state.removed) and not obstacle.reason:  # it has just stopped
        return True
    for one in (one for service in (record.id, *situation.state.removed) for one in situation.allocations[service]):
        status, spec = situation.statuses.get(one.id), situation.state.spec_of(one)
        if status is not None and status.phase is Phase.STOPPING and spec.project == record.spec.project:
            # Requests in flight get the grace period, and then the process does.
            allowed_s = max(spec.drain_timeout_s, spec.stop_timeout_s) + spec.stop_timeout_s + KILL_S
            if not status.is_unknown and situation.now_ms < status.since_ms + allowed_s * 1000:
                return True
    return False


def _may_still_be_met(situation: SchedulingContext, record: ServiceRecord, need: ReconcileResult) -> bool:
    """Return whether the awaited dependency is itself still rolling out, or is expected to finish."""
    other = situation.state.services.get(need.awaits) if need.awaits is not None else None
    if other is not None and is_run(record.spec) and is_run(other.spec):
        return True  # it waits for its turn
    if other is None or other.is_stopped or other.rollout.state is RolloutState.FAILED:
        return False
    if record.id in other.rollout.awaited:  # its old replicas are not healthy, and the new ones wait for this job
        return False
    awaits_exit = other.spec.restart.may_finish and any(
        one.service == other.spec.name and one.condition is DependencyCondition.COMPLETED
        for one in dependencies_of(situation.state, record)
    )
    return awaits_exit or other.rollout.state is RolloutState.PROGRESSING


def _describe_unhealthy(situation: SchedulingContext, record: ServiceRecord) -> str:
    waiting = [
        f"{name} is {'not reported by its node' if status is None else _describe_status(status)}"
        for name, status in _new_allocations(situation, record)
        if status is None or status.is_unknown or not (status.is_ready or status.phase is Phase.COMPLETED)
    ]
    return "not healthy in time: " + ("; ".join(waiting) or "no replica could be placed")


def _describe_status(status: AllocationStatus) -> str:
    if status.is_unknown:
        return "on a node whose runtime is not available"
    details = [status.reason] if status.reason else []
    if status.phase is Phase.RUNNING and status.restarts and status.exit_code is not None:
        # A restart clears the reason, so between two crashes nothing else points to them.
        details.append(f"restarts: {status.restarts}, last exit code {status.exit_code}")
    state = (status.health or status.phase).value
    return f"{state} ({'; '.join(details)})" if details else state
