"""Describe schedules: their triggers, next time and runs. No I/O."""

from collections.abc import Iterator, Sequence

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.previews.status import is_withheld
from node.services.cron.schedule_policy import wakes_at_ms
from orca.model.previews import Allowance
from orca.model.projects.views import RunView, ScheduleView
from orca.model.replicas.allocation import TERMINAL_PHASES
from orca.model.services.conditions import service_condition
from orca.model.services.views import ServiceView
from orca.model.units import WallMs


def schedule_views(state: ClusterState, services: Sequence[ServiceView], now_ms: WallMs) -> Iterator[ScheduleView]:
    """Yield the schedule of each of `services` that has one."""
    for service in services:
        record = state.services.get(service.id)
        schedule = service.schedule
        if record is None or schedule is None:
            continue

        triggers = [f"{schedule.cron} ({schedule.time_zone})"] if schedule.cron else []
        triggers += (f"after {event}" for event in schedule.events)
        runs = [_run_view(state, run) for run in services if run.run_of == service.id]
        runs.sort(key=lambda run: run.started_at_ms, reverse=True)
        next_at_ms, note = _next_run(state, record, now_ms)
        yield ScheduleView(
            service=service.id, triggers=", ".join(triggers), next_at_ms=next_at_ms, note=note, runs=tuple(runs)
        )


def _next_run(state: ClusterState, record: ServiceRecord, now_ms: WallMs) -> tuple[WallMs | None, str]:
    """Return the next scheduled time, or else why there is none."""
    if record.is_stopped:
        return None, "suspended while the service is stopped"
    if is_withheld(state, record.spec.project, Allowance.SCHEDULES):
        return None, "only on request, because this is a preview"
    if state.settings.is_drill:
        return None, "only on request, because this cluster is a drill"

    try:
        next_at_ms = wakes_at_ms(record, now_ms)
    except ValueError as error:  # this host lacks the time zone
        return None, f"unknown on this node: {error}"
    return next_at_ms, "at no fixed time" if next_at_ms is None else ""


def _run_view(state: ClusterState, run: ServiceView) -> RunView:
    record = state.services.get(run.id)
    has_ended = all(replica.phase in TERMINAL_PHASES for replica in run.allocations)
    ended = run.allocations if has_ended else ()
    return RunView(
        service=run.id,
        condition=service_condition(run),
        author="" if record is None else record.current.actor,
        started_at_ms=run.rollout.started_at_ms,
        ended_at_ms=max((replica.since_ms for replica in ended if replica.since_ms), default=None),
        exit_code=max((replica.exit_code for replica in ended if replica.exit_code is not None), key=abs, default=None),
    )
