"""Decide which scheduled runs are due and which old ones to remove. No I/O."""

from collections.abc import Mapping
from typing import Final

import msgspec

from consensus.scheduler.job_results import status_or_result
from consensus.state.cluster import ClusterState, ServiceRecord
from orca.model.allocation import TERMINAL_PHASES, AllocationStatus
from orca.model.core_api_view import RolloutState
from orca.model.ids import AllocationId, RequestId, ServiceId, ServiceName, service_id
from orca.model.job_derivation import SCHEDULED, job_of
from orca.model.spec import MissedRun, OverlapPolicy, ServiceSpec
from orca.model.units import WallMs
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
    """

    service: ServiceId
    removes: tuple[ServiceId, ...] = ()
    start: ServiceSpec | None = None
    cause: str = ""


def request_of(service: ServiceId, cause: str) -> RequestId:
    """Return the request ID of the run for `cause`, so that it is applied once however often it is proposed."""
    return RequestId(f"cron/{service}/{cause}")


def scheduled(state: ClusterState) -> list[ServiceRecord]:
    """Return the services that have a cron schedule, sorted by ID."""
    found = [(name, one) for name, one in state.services.items() if one.spec.schedule and one.spec.schedule.cron]
    return [record for _, record in sorted(found)]


def runs_of(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> list[Run]:
    """Return the runs of a service, oldest first."""
    found = []
    for one in state.services.values():
        if one.spec.project != record.spec.project or one.spec.labels.get(SCHEDULED) != record.spec.name:
            continue
        instant_ms = instant_of(record.spec.name, one.spec.name)
        if instant_ms is not None:
            found.append(Run(service=one.id, instant_ms=instant_ms, is_over=is_finished(state, statuses, one)))
    return sorted(found, key=lambda run: run.instant_ms)


def orphans(state: ClusterState) -> tuple[ServiceId, ...]:
    """Return the runs whose service no longer exists."""
    found = []
    for name, one in sorted(state.services.items()):
        parent = one.spec.labels.get(SCHEDULED)
        if parent is None or service_id(one.spec.project, ServiceName(parent)) in state.services:
            continue
        stem = ServiceName(parent)
        if instant_of(stem, one.spec.name) is not None or event_of_run(stem, one.spec.name) is not None:
            found.append(name)
    return tuple(found)


def is_finished(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> bool:
    """Return whether all replicas of a run have exited."""
    if record.rollout.state is RolloutState.PROGRESSING and not record.is_stopped:
        return False
    seen = [status_or_result(record, one, statuses) for one in state.allocation_table.of_service(record.id).values()]
    return all(status is not None and status.phase in TERMINAL_PHASES for status in seen)


def decide(state: ClusterState, statuses: Statuses, record: ServiceRecord, now_ms: WallMs) -> Decision:
    """Decide the current actions for a scheduled service. Raises ValueError for an unknown time zone."""
    schedule = record.spec.schedule
    assert schedule is not None, f"{record.id} has no schedule"
    runs = runs_of(state, statuses, record)
    over = [run.service for run in runs if run.is_over]
    old = tuple(over[: max(0, len(over) - RUNS_KEPT)])
    nothing = Decision(service=record.id, removes=old)
    if record.is_stopped:
        return nothing
    # Times up to the newest run, or up to the current revision, have already been handled.
    after_ms = max([record.current.at_ms, *(run.instant_ms for run in runs)])
    due_ms = latest_until(schedule, after_ms, now_ms)
    if due_ms is None or (now_ms - due_ms > GRACE_MS and schedule.missed is MissedRun.SKIP):
        return nothing
    busy = tuple(run.service for run in runs if not run.is_over)
    if busy and schedule.overlap is OverlapPolicy.FORBID:
        return nothing
    replaced = busy if schedule.overlap is OverlapPolicy.REPLACE else ()
    spec = job_of(record.spec, run_name(record.spec.name, due_ms), {SCHEDULED: record.spec.name})
    return Decision(service=record.id, removes=(*old, *replaced), start=spec, cause=str(due_ms))


def wakes_at_ms(record: ServiceRecord, now_ms: WallMs) -> WallMs | None:
    """Return the next scheduled time, or None if there is none or the schedule is suspended."""
    schedule = record.spec.schedule
    return None if schedule is None or record.is_stopped else next_after(schedule, now_ms)
