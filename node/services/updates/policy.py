"""Decide on the next step of an update, from the desired and the observed state. No I/O."""

import enum
import math
from typing import Final, NamedTuple

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.reconciliation.allocation_health import is_ready, is_terminal
from consensus.scheduler.reconciliation.dependencies import awaited_dependency
from consensus.scheduler.reconciliation.rollout_progress import CRASH_LOOP_RESTARTS
from consensus.state.commands.updates import ControlStage
from consensus.state.queries.previews.status import has_failed
from consensus.state.queries.services.releases import next_release, services_of
from consensus.state.queries.updates.status import checkpoint_of
from consensus.state.records.services import ServiceRecord
from consensus.state.records.updates import UpdateRecord
from node.services.updates.obstacles import disturbance, lasting_obstacles
from node.services.updates.postgres_images import postgres_refusals
from orca.errors import InvalidRequestError, OrcaError, QuotaExceededError
from orca.model.ids import AllocationId, ProjectName, ServiceId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus, Phase
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import is_run
from orca.model.units import format_duration, is_in_future
from orca.model.updates.progress import UpdatePhase

REHEARSAL_S_MAX: Final = 3600.0
PREPARATION_S_MAX: Final = 900.0
RETURN_S_MIN: Final = 300.0
ERRORS_S_MAX: Final = 60.0
"""How long a step may keep failing. A daemon can restart in that time."""
_SLACK_S: Final = 60.0
_SLOWDOWN_MAX: Final = 3
"""How many times as long as its rehearsal a release may take in production, apart from `_SLACK_S`."""
_APPLY_SHARE: Final = 0.75
"""The rest of the downtime is left for an undo."""


class Action(enum.Enum):
    """What the leader does."""

    WAIT = enum.auto()
    FAIL = enum.auto()
    SURVEY_PRODUCTION = enum.auto()
    START_PREVIEW = enum.auto()
    CHECK_FIRST_RUN = enum.auto()
    WATCH_FILES = enum.auto()
    RECORD_BASELINE = enum.auto()
    UPDATE_PREVIEW = enum.auto()
    CHECK_PREVIEW = enum.auto()
    FETCH_IMAGES = enum.auto()
    CONFIRM_SHUT = enum.auto()
    STOP_SERVICES = enum.auto()
    RESUME_SERVICES = enum.auto()
    KEEP_DATA = enum.auto()
    CHECK_PRODUCTION = enum.auto()


class Step(NamedTuple):
    """An action, which is cancelled as soon as the policy returns another step.

    `reason` says what it waits for or what has failed, and `service` whose log may explain that. A check is about the
    `replicas` with these numbers of restarts, so a crash makes it start again.
    """

    action: Action
    reason: str = ""
    service: ServiceId | None = None
    is_release_at_fault: bool = False
    replicas: tuple[tuple[AllocationId, int], ...] = ()
    stops: tuple[ServiceId, ...] = ()
    resumes: tuple[ServiceId, ...] = ()


def next_step(situation: SchedulingContext, update: UpdateRecord) -> Step:
    """Return what to do for the update that has the turn."""
    step = _step_of_phase(situation, update)
    limit_s = _time_limit_s(update)
    elapsed_s = (situation.now_ms - update.phase_at_ms) / 1000
    is_late = elapsed_s > limit_s or (math.isfinite(limit_s) and is_in_future(update.phase_at_ms, situation.now_ms))
    if step.action is Action.FAIL or not is_late:
        return step

    reason = f"after {format_duration(round(limit_s))}, {step.reason or 'the checks have not passed'}"
    if update.phase is UpdatePhase.REHEARSING:  # the limit is Orca's, and the release may only be slow
        return Step(Action.FAIL, f"{reason}. No rehearsal may take longer, so deploy without one", step.service)
    return Step(Action.FAIL, reason, step.service, blames_release(situation, update))


def blames_release(situation: SchedulingContext, update: UpdateRecord) -> bool:
    """Return whether a failure now counts against the release: that runs, and no node has had trouble since."""
    if update.phase not in {UpdatePhase.REHEARSING, UpdatePhase.APPLYING}:
        return False
    observed = situation.observed
    troubles = (*observed.departed.values(), *observed.runtime_outages.values(), *observed.stable_since.values())
    return all(at_ms <= update.phase_at_ms for at_ms in troubles)


def may_retry(step: Step, error: OrcaError, failing_s: float) -> bool:
    """Return whether to repeat a step that has raised `error` and has been failing for `failing_s`."""
    if isinstance(error, InvalidRequestError | QuotaExceededError):
        return False
    # While the project is being shut, the earlier release still runs, so its clients need not wait for a retry.
    return step.action is not Action.CONFIRM_SHUT and failing_s <= ERRORS_S_MAX


def patience_s(update: UpdateRecord) -> float:
    """Return how long pages and tables may differ once all replicas are ready, as they do while a database starts."""
    return max(30.0, update.downtime_s / 5)


def downtime_problem(update: UpdateRecord, rehearsal_s: float) -> str:
    """Return why a release that took this long must not be applied unasked; empty if it may."""
    needed_s = 2 * rehearsal_s
    if not update.has_data or needed_s <= update.downtime_s:
        return ""
    minutes = math.ceil(1.25 * needed_s / 60)  # the next rehearsal may be a little slower
    return (
        f"the release works, but took {rehearsal_s:.0f} s, and with time for an undo that exceeds the downtime of "
        f"{format_duration(update.downtime_s)}; allow {minutes}m with `--downtime` or `updates.downtime`"
    )


def _time_limit_s(update: UpdateRecord) -> float:
    """Return how long the present phase may take."""
    if update.phase is UpdatePhase.UNDOING:
        return math.inf  # the data may be damaged until it is back, so nothing else could be done
    if update.phase is UpdatePhase.RETURNING:
        return max(RETURN_S_MIN, update.downtime_s)
    if update.phase is UpdatePhase.PREPARING:
        return PREPARATION_S_MAX
    if update.shut_at_ms is None:
        return REHEARSAL_S_MAX

    left_s = _APPLY_SHARE * update.downtime_s - (update.phase_at_ms - update.shut_at_ms) / 1000
    return max(0.0, min(left_s, _SLACK_S + _SLOWDOWN_MAX * update.rehearsal_s))


def _step_of_phase(situation: SchedulingContext, update: UpdateRecord) -> Step:
    match update.phase:
        case UpdatePhase.CONTROL:
            return _control_step(situation, update)
        case UpdatePhase.REHEARSING:
            return _rehearsal_step(situation, update)
        case UpdatePhase.PREPARING | UpdatePhase.SHUTTING:
            return _preparation_step(situation, update)
        case UpdatePhase.KEEPING if checkpoint_of(situation.state, update) is None:
            stopping = _stopping_step(situation, update, update.project)
            return stopping or Step(Action.KEEP_DATA, "the data has not been kept")
        case UpdatePhase.APPLYING | UpdatePhase.RETURNING:
            return _once_healthy(situation, update, update.project, Action.CHECK_PRODUCTION)
        case _:
            return Step(Action.WAIT, "the data has not been kept")


def _control_step(situation: SchedulingContext, update: UpdateRecord) -> Step:
    state = situation.state
    for refusal in postgres_refusals(state, (revision.spec for revision in update.pending_revisions)):
        return Step(Action.FAIL, refusal, is_release_at_fault=True)
    if update.control is ControlStage.SURVEYING:
        return Step(Action.SURVEY_PRODUCTION, "the databases have not been read")
    if update.preview not in state.project_copies and update.control in {None, ControlStage.FIRST_RUN}:
        return Step(Action.START_PREVIEW, "the copy has not been made")
    if problem := _preview_problem(situation, update):
        return Step(Action.FAIL, problem)

    if update.control is ControlStage.STOPPING:
        stopping = _stopping_step(situation, update, update.preview)
        return stopping or Step(Action.WATCH_FILES, "the files of the copy are not watched")

    check = Action.CHECK_FIRST_RUN if update.control is ControlStage.FIRST_RUN else Action.RECORD_BASELINE
    step = _once_healthy(situation, update, update.preview, check)
    return step._replace(reason=control_failure(step.reason)) if step.action is Action.FAIL else step


def control_failure(problem: str) -> str:
    """Explain a `problem` of the present release in the preview."""
    return f"it cannot be rehearsed, because the present release fails on a copy: {problem}"


def _rehearsal_step(situation: SchedulingContext, update: UpdateRecord) -> Step:
    if problem := _preview_problem(situation, update):
        return Step(Action.FAIL, problem)
    has_release = next_release(situation.state, update.preview) > 2  # the first is the control
    if has_release:
        return _once_healthy(situation, update, update.preview, Action.CHECK_PREVIEW)

    for record in services_of(situation.state, update.preview):
        if _is_running(situation, record):
            return Step(Action.WAIT, f"{display_name(record.id)} has not stopped", record.id)
    return Step(Action.UPDATE_PREVIEW, "the copy has not got the release")


def _preview_problem(situation: SchedulingContext, update: UpdateRecord) -> str:
    state = situation.state
    preview = state.project_copies.get(update.preview)
    if preview is None or not services_of(state, update.preview):
        return "its copy was removed"
    if has_failed(state, update.preview):
        restore = state.restores.get(update.preview)
        return f"the data could not be copied: {'' if restore is None else restore.failure}"

    group = state.failover.get(update.project)
    if preview.pool_node is not None and (group is None or group.owner != preview.pool_node):
        return "the project has left the server that has its copy"
    return ""


def _preparation_step(situation: SchedulingContext, update: UpdateRecord) -> Step:
    state = situation.state
    # Another project may have joined one of its networks during the rehearsal, for example.
    if obstacles := lasting_obstacles(state, situation.observed.nodes, update.project):
        return Step(Action.FAIL, "; ".join(obstacles))
    if update.phase is UpdatePhase.SHUTTING:
        return Step(Action.CONFIRM_SHUT, "not every ingress has confirmed that clients wait")
    if reason := disturbance(situation, update.project, "" if update.release is None else update.release.lock):
        return Step(Action.WAIT, reason)

    for record in state.service_table.of_projects(update.project):
        if update.has_data and is_run(record.spec) and _is_running(situation, record):
            return Step(Action.WAIT, f"{display_name(record.id)} is still running")
    return Step(Action.FETCH_IMAGES, "the images have not been fetched")


def _stopping_step(situation: SchedulingContext, update: UpdateRecord, project: ProjectName) -> Step | None:
    """Return the step that stops `project`; None once nothing runs.

    Each service stops after those that use it, so that a worker can finish the task that it has taken.
    """
    records = situation.state.service_table.of_projects(project)
    running = [record for record in records if _is_running(situation, record)]
    if not running:
        return None

    # Nobody can stop a lost replica, or tell that it has ended. Clients must not wait for its node to return.
    for record in running:
        for replica in situation.allocations[record.id]:
            is_lost = situation.places.is_lost(record, replica) and not is_terminal(situation.statuses.get(replica.id))
            if is_lost and project == update.project:
                return Step(Action.FAIL, f"{display_name(record.id)} cannot be stopped, because its node is lost")

    needed = {dependency.service for record in running for dependency in record.spec.depends_on}
    unneeded = [record for record in running if record.spec.name not in needed] or running
    # Many files do not declare who uses a database.
    servers = {database.service for database in update.baseline.databases.values()}
    due = [record for record in unneeded if record.spec.name not in servers] or unneeded

    stops = tuple(record.id for record in due if not record.is_stopped and record.id not in update.suspended)
    action = Action.STOP_SERVICES if stops else Action.WAIT
    return Step(action, f"{display_name(due[0].id)} has not stopped", due[0].id, stops=stops)


def _is_running(situation: SchedulingContext, record: ServiceRecord) -> bool:
    for replica in situation.allocations[record.id]:
        status = situation.statuses.get(replica.id)
        if status is None or not (is_terminal(status) or status.is_suspended):
            return True
    return False


def wanted_replicas(situation: SchedulingContext, service: ServiceId) -> list[Allocation]:
    """Return the replicas of `service` that are meant to run, without the lost ones if it has others.

    A lost replica stays in the state until its node returns, even once it is replaced. Waiting for it would keep the
    project shut although its service works. But a service that has no other replica must not pass for healthy.
    """
    wanted = [replica for replica in situation.allocations[service] if replica.desired is DesiredStatus.RUNNING]
    record = situation.state.services.get(service)
    if record is None:
        return wanted
    remaining = [replica for replica in wanted if not situation.places.is_lost(record, replica)]
    return remaining or wanted


def _once_healthy(situation: SchedulingContext, update: UpdateRecord, project: ProjectName, check: Action) -> Step:
    """Return `check` if all services of `project` are healthy, and otherwise wait or fail."""
    services = [record for record in services_of(situation.state, project) if not record.is_stopped]
    services.sort(key=lambda record: record.spec.deploy.before is None)  # a failed migration fails the others too
    if update.phase is not UpdatePhase.RETURNING:  # the earlier release has no alternative, so it gets all its time
        for record in services:
            if failure := _failure_of(situation, update, record):
                return Step(Action.FAIL, failure, record.id, blames_release(situation, update))

    # A suspended service starts in the order of the dependencies, as a new one does.
    suspended = [record for record in services if record.id in update.suspended]
    if due := tuple(record.id for record in suspended if awaited_dependency(situation, record) is None):
        return Step(Action.RESUME_SERVICES, f"{display_name(due[0])} has not been started", resumes=due)

    restarts = []
    services.sort(key=lambda record: record in suspended)  # what they wait for explains more
    for record in services:
        waiting = Step(Action.WAIT, f"{display_name(record.id)} is not healthy", record.id)
        if record.rollout.state is not RolloutState.COMPLETED or record in suspended:
            return waiting
        for replica in wanted_replicas(situation, record.id):
            status = situation.statuses.get(replica.id)
            if status is None or not (is_ready(status) or status.phase is Phase.COMPLETED):
                return waiting
            restarts.append((replica.id, status.restarts))
    return Step(check, replicas=tuple(restarts))


def _failure_of(situation: SchedulingContext, update: UpdateRecord, record: ServiceRecord) -> str:
    earlier = update.before.get(record.id)
    is_changed = earlier is None or earlier.revision != record.current.revision
    if record.rollout.state is RolloutState.FAILED or (is_changed and record.rollout.is_way_back):
        return record.rollout.message or f"{display_name(record.id)} has failed"

    # Without a health check, a replica that lasts a second has completed its rollout, and nothing else would fail it.
    for replica in wanted_replicas(situation, record.id):
        status = situation.statuses.get(replica.id)
        is_new = replica.created_at_ms >= update.began_at_ms or record.id in update.unchanged
        if is_new and status is not None and status.phase is Phase.BACKOFF and status.restarts >= CRASH_LOOP_RESTARTS:
            return f"{display_name(record.id)} keeps crashing: {status.reason}"
    return ""
