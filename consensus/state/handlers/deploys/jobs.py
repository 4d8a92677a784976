"""Pre-deploy and post-deploy jobs, which run before a rollout's first new replica and after it completes.

Each is a separate service, `<name>-before` or `<name>-after`, with one revision per deploy that ran it, so it has logs,
status and history like any job. It is created by the same command as its revision, so it runs once per revision
regardless of leader changes. Only a deploy that needs new replicas runs jobs; restarts, secret changes, scaling and
rollbacks do not.

`RolloutRecord.waits_for` orders them: the service waits for its pre-deploy job, and the post-deploy job for the
service. When the awaited rollout succeeds, the waiting one proceeds. When it fails, a waiting service fails with its
old revision untouched, and a post-deploy job is skipped. All of this happens in `apply`.

The followers of a service wait for its pre-deploy job too (`handlers.deploys.releases`), and proceed with it. The
scheduler fails their rollouts once the service has stopped waiting for any other reason.

A running job is interrupted only by a user (`orca stop web-before`, or a rollback), because it may leave partial work
behind. For the same reason no other revision can be deployed while the pre-deploy job runs. One that has no replica
yet is cancelled with its rollout, so that a migration never starts under the old revision after the deploy has failed.
"""

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands.base import Change
from consensus.state.handlers.deploys.revisions import add_revision, deadline_of, next_revision
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.services.releases import has_been_placed, release_number
from consensus.state.schema_changes import SchemaChange
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import ServiceId, ServiceName, display_name, service_id
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB, deploy_job_of
from orca.model.spec.rollout import JobSpec
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs

BEFORE: Final = "before"
AFTER: Final = "after"


def job_id(spec: ServiceSpec, when: str) -> ServiceId:
    """Return the service ID of the `when` job of `spec`."""
    return service_id(spec.project, ServiceName(f"{spec.name}-{when}"))


def jobs_of(state: ClusterState, spec: ServiceSpec) -> list[ServiceRecord]:
    """Return the existing deploy jobs of the service of `spec`."""
    found = (state.services.get(job_id(spec, when)) for when in (BEFORE, AFTER))
    return [one for one in found if one is not None and _is_of(one.spec, spec)]


def _is_of(job: ServiceSpec, service: ServiceSpec) -> bool:
    return job.labels.get(DEPLOY_JOB) == service.name


def check_jobs(state: ClusterState, arriving: Mapping[ServiceId, ServiceSpec], templates: Iterable[str]) -> None:
    """Reject specs with invalid jobs, and new revisions while a pre-deploy job is running."""
    for spec, template in zip(arriving.values(), templates, strict=True):
        name = display_name(spec.id)
        for when, job in ((BEFORE, spec.deploy.before), (AFTER, spec.deploy.after)):
            if job is None:
                continue
            own = job_id(spec, when)
            other = arriving.get(own) or (state.services[own].spec if own in state.services else None)
            if other is not None and not _is_of(other, spec):
                message = (
                    f"the deploy.{when} job of {name} is named {display_name(own)}, which another service already uses"
                )
                raise CommandRejected("invalid_spec", f"{message}; rename one of them")
            if _workload_source(state, arriving, spec, job) is None:
                raise CommandRejected(
                    "invalid_spec", f"{name}: deploy.{when} names {job.service}, which does not exist"
                )
        record = state.services.get(spec.id)
        running = None if record is None else state.services.get(job_id(spec, BEFORE))
        if record is None or running is None or not _is_of(running.spec, spec) or not _is_running(running):
            continue
        if _is_unplaced(state, running):
            continue
        if record.current.template.partition("+")[0] != template or record.rollout.state is RolloutState.FAILED:
            job_name = display_name(running.id)
            raise CommandRejected(
                "conflict",
                f"{job_name}, the pre-deploy job for revision {record.current.revision} of {name}, is still "
                f"running; wait for it, or stop it with `orca stop {job_name}`",
            )


def _workload_source(
    state: ClusterState, arriving: Mapping[ServiceId, ServiceSpec], spec: ServiceSpec, job: JobSpec
) -> ServiceSpec | None:
    """Return the spec whose workload the job runs."""
    if job.service is None:
        return spec
    wanted = service_id(spec.project, job.service)
    record = state.services.get(wanted)
    return arriving.get(wanted) or (None if record is None else record.spec)


def _is_running(job: ServiceRecord) -> bool:
    return job.rollout.state is RolloutState.PROGRESSING and not job.is_stopped and job.rollout.waits_for is None


def _is_unplaced(state: ClusterState, job: ServiceRecord) -> bool:
    """Return whether the latest run of `job` still waits for a dependency or a node."""
    if state.schema < SchemaChange.JOB_CANCELLATION or job.rollout.state is RolloutState.COMPLETED:
        return False
    return not has_been_placed(state, job)


def begin_jobs(
    state: ClusterState, before: ServiceRecord | None, service: ServiceId, command: Change
) -> list[ServiceChange]:
    """Start the jobs for the deploy `command` of `service`, whose previous record is `before`."""
    record = state.services[service]
    present = record.current
    if before is not None and before.current.template == present.template:
        return retry_pre_deploy_job(state, before, command)
    end_jobs(state, record, only_waiting=True)
    set_waits(state, service, ())
    replicas = state.allocation_table.of_service(service).values()
    runs_already = any(one.template == present.template and one.desired is DesiredStatus.RUNNING for one in replicas)
    if runs_already or not record.replicas:
        return []
    changes = []
    if present.spec.deploy.before is not None:
        changes.append(_begin(state, record, present.spec.deploy.before, BEFORE, command))
        set_waits(state, service, [changes[-1].service])
    if present.spec.deploy.after is not None:
        changes.append(_begin(state, record, present.spec.deploy.after, AFTER, command))
        set_waits(state, changes[-1].service, [service])
    return changes


def retry_pre_deploy_job(state: ClusterState, before: ServiceRecord, command: Change) -> list[ServiceChange]:
    """Rerun the pre-deploy job that failed the rollout which `command` retries. Its followers wait again."""
    record = state.services[before.id]
    job = record.spec.deploy.before
    has_failed = before.rollout.state is RolloutState.FAILED and not record.is_stopped
    name = job_id(record.spec, BEFORE)
    if job is None or not has_failed or record.rollout.waits_for != name:
        return []
    for follower in _held_by(state, name, RolloutState.FAILED):
        if release_number(follower.current) == release_number(record.current) > 0:
            rollout = msgspec.structs.replace(
                follower.rollout, state=RolloutState.PROGRESSING, message="", ended_at_ms=None
            )
            state.services[follower.id] = msgspec.structs.replace(follower, rollout=rollout)
    present = state.services.get(name)
    if present is not None and _is_running(present):
        return []
    return [_begin(state, record, job, BEFORE, command)]


def _begin(state: ClusterState, record: ServiceRecord, job: JobSpec, when: str, command: Change) -> ServiceChange:
    name = job_id(record.spec, when)
    spec = deploy_job_of(
        record.spec,
        _workload_source(state, {}, record.spec, job) or record.spec,
        job,
        ServiceName(name.partition("/")[2]),
    )
    if state.schema >= SchemaChange.UNSCALED_JOBS:  # or a migration would run once for each of the service's replicas
        spec = msgspec.structs.replace(spec, scale=None)
    number = record.current.revision
    template = f"{record.current.template.partition('+')[0]}+{when}{number}"
    new = next_revision(state, spec, template, f"{when} revision {number} of {display_name(record.id)}", command)
    return add_revision(state, new)


def set_waits(state: ClusterState, service: ServiceId, awaited: Iterable[ServiceId]) -> None:
    """Replace what the rollout of `service` waits for."""
    record, unique = state.services[service], tuple(dict.fromkeys(awaited))
    rollout = msgspec.structs.replace(
        record.rollout, waits_for=unique[0] if unique else None, then_waits_for=unique[1:]
    )
    state.services[service] = msgspec.structs.replace(record, rollout=rollout)


def is_job_awaited(state: ClusterState, job: ServiceId) -> bool:
    """Return whether the service of the pre-deploy `job` still waits for it, so that its followers may too."""
    owner = state.services.get(ServiceId(job.removesuffix(f"-{BEFORE}")))
    return owner is not None and owner.rollout.waits_for == job and owner.rollout.state is RolloutState.PROGRESSING


def _held_by(state: ClusterState, job: ServiceId, rollout_state: RolloutState) -> list[ServiceRecord]:
    held = (record for record in state.service_table.where(_awaits_jobs) if job in record.rollout.awaited)
    return [record for record in held if record.rollout.state is rollout_state and DEPLOY_JOB not in record.spec.labels]


def end_jobs(state: ClusterState, record: ServiceRecord, *, only_waiting: bool = False) -> None:
    """Stop the jobs of an abandoned rollout; with `only_waiting`, only those that have not started."""
    for job in jobs_of(state, record.spec):
        if job.rollout.waits_for is not None or _is_unplaced(state, job) or (_is_running(job) and not only_waiting):
            rollout = msgspec.structs.replace(job.rollout, waits_for=None)
            state.services[job.id] = msgspec.structs.replace(job, is_stopped=True, rollout=rollout)


def settle_waiting(
    state: ClusterState, record: ServiceRecord, at_ms: WallMs, *, is_removed: bool = False
) -> list[ServiceRecord]:
    """Resume or fail the rollouts that wait for `record`, if its own has finished. Return those that failed."""
    rollout = record.rollout
    if not is_removed and rollout.state not in {RolloutState.COMPLETED, RolloutState.FAILED}:
        return []
    if rollout.state is RolloutState.FAILED and state.schema >= SchemaChange.JOB_CANCELLATION:
        end_jobs(state, record, only_waiting=True)
    parent = record.spec.labels.get(DEPLOY_JOB)
    names = [job_id(record.spec, AFTER)]
    names += [] if parent is None else [service_id(record.spec.project, ServiceName(parent))]
    failed = []
    for name in names:
        other = state.services.get(name)
        if other is None or other.rollout.waits_for != record.id or other.rollout.state is not RolloutState.PROGRESSING:
            continue
        if rollout.state is RolloutState.COMPLETED and record.replicas and not is_removed:
            _resume(state, name, record.id, at_ms)
            for follower in _held_by(state, record.id, RolloutState.PROGRESSING):
                _resume(state, follower.id, record.id, at_ms)
        elif DEPLOY_JOB in other.spec.labels:
            end_jobs(state, record, only_waiting=True)
        else:
            how = "was removed" if is_removed else f"failed: {rollout.message}" if record.replicas else "was stopped"
            failed.append(_fail(state, other, f"pre-deploy job {display_name(record.id)} {how}", at_ms))
    return failed


def _resume(state: ClusterState, service: ServiceId, finished: ServiceId, at_ms: WallMs) -> None:
    set_waits(state, service, (awaited for awaited in state.services[service].rollout.awaited if awaited != finished))
    record = state.services[service]
    rollout = msgspec.structs.replace(
        record.rollout, started_at_ms=at_ms, deadline_at_ms=deadline_of(record.spec, at_ms)
    )
    state.services[service] = msgspec.structs.replace(record, updated_at_ms=at_ms, rollout=rollout)


def _fail(state: ClusterState, record: ServiceRecord, message: str, at_ms: WallMs) -> ServiceRecord:
    rollout = msgspec.structs.replace(record.rollout, state=RolloutState.FAILED, message=message, ended_at_ms=at_ms)
    failed = state.services[record.id] = msgspec.structs.replace(record, rollout=rollout)
    settle_waiting(state, failed, at_ms)
    return failed


def _awaits_jobs(record: ServiceRecord) -> bool:
    return bool(record.rollout.awaited)
