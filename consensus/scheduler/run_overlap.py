"""Find the runs of a scheduled service, of every kind, and keep them from overlapping.

A run is started by the schedule, an event, `orca run`, or a deploy whose `before` or `after` job names the service.
"""

from consensus.scheduler.job_results import Statuses, status_or_result
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.handlers.deploys.jobs import BEFORE, job_id
from orca.model.ids import ServiceId, ServiceName, service_id
from orca.model.replicas.allocation import TERMINAL_PHASES
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB, ONE_OFF, SCHEDULED, is_run
from orca.model.spec.service import OverlapPolicy, ServiceSpec, WasmModule


def schedule_of_run(state: ClusterState, run: ServiceSpec) -> ServiceRecord | None:
    """Return the scheduled service that `run` is a run of, if any."""
    if not is_run(run):
        return None
    name = run.labels.get(SCHEDULED)
    if name is None and ONE_OFF in run.labels:
        name = run.name.rpartition("-run-")[0]
    elif name is None and (owner := state.services.get(service_id(run.project, ServiceName(run.labels[DEPLOY_JOB])))):
        job = owner.spec.deploy.before if run.id == job_id(owner.spec, BEFORE) else owner.spec.deploy.after
        name = None if job is None else job.service
    found = state.services.get(service_id(run.project, ServiceName(name))) if name else None
    return found if found is not None and found.spec.schedule is not None else None


def is_finished(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> bool:
    """Return whether all replicas of a run have exited."""
    is_starting = record.rollout.state is RolloutState.PROGRESSING and record.rollout.waits_for is None
    return not (is_starting and not record.is_stopped) and not _has_live_replica(state, statuses, record)


def _has_live_replica(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> bool:
    seen = (status_or_result(record, one, statuses) for one in state.allocation_table.of_service(record.id).values())
    return any(status is None or status.phase not in TERMINAL_PHASES for status in seen)


def active_runs(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> list[ServiceRecord]:
    """Return the unfinished runs of a scheduled service, oldest first."""
    own = (
        one
        for one in state.services.values()
        if one.spec.project == record.spec.project
        and (source := schedule_of_run(state, one.spec)) is not None
        and source.id == record.id
    )
    return sorted((one for one in own if not is_finished(state, statuses, one)), key=_turn)


def _turn(run: ServiceRecord) -> tuple[int, ServiceId]:
    return run.rollout.started_at_ms, run.id


def _has_other_command(run: ServiceSpec, service: ServiceSpec) -> bool:
    own, usual = (one.args if isinstance(one, WasmModule) else one.command for one in (run.source, service.source))
    return ONE_OFF in run.labels and own != usual


def usual_run_of(state: ClusterState, run: ServiceId) -> str:
    """Return the scheduled service whose usual command `run` runs; empty for any other service."""
    record = state.services.get(run)
    source = None if record is None else schedule_of_run(state, record.spec)
    return "" if record is None or source is None or _has_other_command(record.spec, source.spec) else source.id


def may_interrupt(run: ServiceSpec, service: ServiceSpec) -> bool:
    """Return whether the schedule may end `run`. Only a user ends a deploy's job, or a command such as a restore."""
    return DEPLOY_JOB not in run.labels and not _has_other_command(run, service)


def run_ahead_of(state: ClusterState, statuses: Statuses, run: ServiceRecord) -> ServiceId | None:
    """Return the run that must end before `run` is placed. Another command, as for debugging a hang, never waits."""
    record = schedule_of_run(state, run.spec)
    if record is None or record.spec.schedule is None or record.spec.schedule.overlap is OverlapPolicy.ALLOW:
        return None
    for other in () if _has_other_command(run.spec, record.spec) else active_runs(state, statuses, record):
        if other.id != run.id and (
            _has_live_replica(state, statuses, other) or _turn(other) < _turn(run) or is_finished(state, statuses, run)
        ):
            return other.id
    return None
