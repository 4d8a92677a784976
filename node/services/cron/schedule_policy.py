"""Decide which scheduled runs are due and which old ones to remove. No I/O."""

from collections.abc import Mapping
from typing import Final

import msgspec

from consensus.scheduler.run_overlap import active_runs, is_finished, may_interrupt
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.previews.status import is_withheld
from orca.model.ids import AllocationId, RequestId, ServiceId, ServiceName, service_id
from orca.model.previews import Allowance
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus
from orca.model.spec.job_derivation import SCHEDULED, job_of
from orca.model.spec.service import MissedRun, OverlapPolicy, ServiceSpec
from orca.model.units import WallMs, is_in_future
from orca.specs.cron_schedule import event_of_run, instant_of, latest_until, next_after, run_name

GRACE_MS: Final = 60_000
RUNS_KEPT: Final = 5

Statuses = Mapping[AllocationId, AllocationStatus]


class Run(msgspec.Struct, frozen=True, kw_only=True):
    """One run of a service. `is_over` means that all its replicas have exited."""

    service: ServiceId
    instant_ms: WallMs
    is_over: bool


class Decision(msgspec.Struct, frozen=True, kw_only=True):
    """The actions for one service: remove `removes`, then deploy `start`.

    `cause` identifies the scheduled time or event, and is the same on every node that decides this run.
    `blocked_by` is the run that keeps it from starting.
    """

    service: ServiceId
    removes: tuple[ServiceId, ...] = ()
    start: ServiceSpec | None = None
    cause: str = ""
    blocked_by: ServiceId | None = None


def request_of(service: ServiceId, cause: str) -> RequestId:
    """Return the request ID of the run for `cause`, so that it is applied once however often it is proposed."""
    return RequestId(f"cron/{service}/{cause}")


def scheduled(state: ClusterState) -> list[ServiceRecord]:
    """Return the services that have a schedule, sorted by ID."""
    found = [(record.id, record) for record in state.service_table.where(_has_schedule)]
    return [one for _, one in sorted(found) if not is_withheld(state, one.spec.project, Allowance.SCHEDULES)]


def runs_of(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> list[Run]:
    """Return the runs of a service, oldest first."""
    found = []
    for one in state.service_table.of_projects(record.spec.project):
        if one.spec.labels.get(SCHEDULED) != record.spec.name:
            continue
        instant_ms = instant_of(record.spec.name, one.spec.name)
        if instant_ms is not None:
            found.append(Run(service=one.id, instant_ms=instant_ms, is_over=is_finished(state, statuses, one)))
    return sorted(found, key=lambda run: run.instant_ms)


def orphans(state: ClusterState) -> tuple[ServiceId, ...]:
    """Return the runs whose service no longer exists."""
    found = []
    for name, one in sorted((run.id, run) for run in state.service_table.where(_is_scheduled_run)):
        parent = one.spec.labels.get(SCHEDULED)
        if parent is None or service_id(one.spec.project, ServiceName(parent)) in state.services:
            continue
        stem = ServiceName(parent)
        if instant_of(stem, one.spec.name) is not None or event_of_run(stem, one.spec.name) is not None:
            found.append(name)
    return tuple(found)


def blocking_run(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> ServiceRecord | None:
    """Return the oldest run that keeps the next one from starting under the service's `overlap`."""
    assert record.spec.schedule is not None, f"{record.id} has no schedule"
    overlap = record.spec.schedule.overlap
    busy = () if overlap is OverlapPolicy.ALLOW else active_runs(state, statuses, record)
    kept = (one for one in busy if overlap is OverlapPolicy.FORBID or not may_interrupt(one.spec, record.spec))
    return next(kept, None)


def timed_out_runs(
    state: ClusterState, statuses: Statuses, record: ServiceRecord, now_ms: WallMs, redated: dict[AllocationId, WallMs]
) -> list[ServiceRecord]:
    """Return the runs that were placed longer ago than the schedule's `timeout`.

    One that is dated in the future counts from when that was first noted in `redated`.
    """

    def placed_at_ms(allocation: Allocation) -> WallMs:
        if is_in_future(allocation.created_at_ms, now_ms):
            return redated.setdefault(allocation.id, now_ms)
        return allocation.created_at_ms

    timeout_s = None if record.spec.schedule is None else record.spec.schedule.timeout_s
    if timeout_s is None:
        return []
    return [
        run
        for run in active_runs(state, statuses, record)
        if not run.is_stopped
        and may_interrupt(run.spec, record.spec)
        and any(
            one.desired is DesiredStatus.RUNNING and now_ms - placed_at_ms(one) >= timeout_s * 1000
            for one in state.allocations_of(run.id)
        )
    ]


def decide(state: ClusterState, statuses: Statuses, record: ServiceRecord, now_ms: WallMs) -> Decision:
    """Decide the current actions for a scheduled service. Raises ValueError for an unknown time zone."""
    schedule = record.spec.schedule
    assert schedule is not None, f"{record.id} has no schedule"
    runs = runs_of(state, statuses, record)
    # Runs from a clock that was ahead go first, or they would push out each new one.
    runs.sort(key=lambda run: not is_in_future(run.instant_ms, now_ms))
    over = [run.service for run in runs if run.is_over]
    old = tuple(over[: max(0, len(over) - RUNS_KEPT)])
    nothing = Decision(service=record.id, removes=old)
    if record.is_stopped or not schedule.cron or record.runnable is None:
        return nothing
    # Times up to the newest run, or up to the current revision, have already been handled.
    handled = [record.current.at_ms, *(run.instant_ms for run in runs)]
    past = [at_ms for at_ms in handled if not is_in_future(at_ms, now_ms)]
    if len(past) < len(handled):  # a clock was ahead, so it is not known which times were missed
        past.append(WallMs(now_ms - GRACE_MS))
    after_ms = max(past)
    due_ms = latest_until(schedule, after_ms, now_ms)
    if due_ms is None:
        return nothing
    blocking = blocking_run(state, statuses, record)
    if blocking is not None and blocking.rollout.started_at_ms <= due_ms + GRACE_MS:
        return msgspec.structs.replace(nothing, blocked_by=blocking.id, cause=str(due_ms))
    if blocking is not None or (now_ms - due_ms > GRACE_MS and schedule.missed is MissedRun.SKIP):
        return nothing
    is_replacing = schedule.overlap is OverlapPolicy.REPLACE
    replaced = [run.id for run in active_runs(state, statuses, record)] if is_replacing else []
    spec = job_of(record.runnable.spec, run_name(record.spec.name, due_ms), {SCHEDULED: record.spec.name})
    return Decision(service=record.id, removes=(*old, *replaced), start=spec, cause=str(due_ms))


def wakes_at_ms(record: ServiceRecord, now_ms: WallMs) -> WallMs | None:
    """Return the next scheduled time, or None if there is none or the schedule is suspended."""
    schedule = record.spec.schedule
    return None if schedule is None or not schedule.cron or record.is_stopped else next_after(schedule, now_ms)


def _has_schedule(record: ServiceRecord) -> bool:
    return bool(record.spec.schedule)


def _is_scheduled_run(record: ServiceRecord) -> bool:
    return SCHEDULED in record.spec.labels
