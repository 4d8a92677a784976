"""Queue the events that trigger a service, and decide its next run. No I/O."""

from collections import deque
from collections.abc import Iterable
from typing import Final

import msgspec

from consensus.scheduler.run_overlap import active_runs, is_finished
from consensus.state.cluster import ClusterState, ServiceRecord
from node.core.monitoring.event_identity import fingerprint_of
from node.monitoring.event_merge import SAME_MS
from node.services.cron.schedule_policy import GRACE_MS, RUNS_KEPT, Decision, Statuses, blocking_run, request_of
from orca.model.events import NodeEvent
from orca.model.ids import ServiceId, split_service_id
from orca.model.spec.job_derivation import EVENT_VARIABLE, EVENTS_DROPPED_VARIABLE, SCHEDULED, job_of
from orca.model.spec.service import OverlapPolicy, ServiceSpec
from orca.model.units import WallMs, is_in_future
from orca.specs.cron_schedule import event_of_run, event_run_name, is_event_run
from orca.specs.event_trigger import kinds_of

WAITING_MAX: Final = 100
CONCURRENT_MAX: Final = 10
"""Concurrent runs of one service, if its overlap policy allows any."""
PATIENCE_MS: Final = 10 * 60_000
"""Events normally wait for their turn, so only a run that has lasted this long is reported as blocking them."""
_SEEN_MAX: Final = 4_000
"""Larger than the event feed's buffer."""


class EventRun(msgspec.Struct, frozen=True, kw_only=True):
    """The run of a service for one event. `at_ms` is the event's time, truncated to the second."""

    service: ServiceId
    at_ms: WallMs
    mark: int
    is_over: bool


class EventQueue:
    """The events for which one service has yet to run, oldest first."""

    def __init__(self) -> None:
        self._seen: dict[int, WallMs] = {}
        self._events: deque[NodeEvent] = deque()
        self.dropped = 0
        """Events dropped since the last run because the queue exceeded `WAITING_MAX`."""

    def __len__(self) -> int:
        return len(self._events)

    @property
    def first(self) -> NodeEvent | None:
        """The next event to run for."""
        return self._events[0] if self._events else None

    def add(self, record: ServiceRecord, events: Iterable[NodeEvent], now_ms: WallMs) -> None:
        """Queue the new `events` that trigger the service."""
        schedule = record.spec.schedule
        kinds = frozenset() if schedule is None else kinds_of(schedule.events)
        deployed_ms = 0 if is_in_future(record.current.at_ms, now_ms) else record.current.at_ms
        after_ms = max(deployed_ms, now_ms - GRACE_MS)
        for event in events:
            if event.kind not in kinds or event.at_ms <= after_ms or not _is_for(record.spec, event):
                continue
            mark = fingerprint_of(event)
            before_ms = self._seen.pop(mark, None)
            self._seen[mark] = event.at_ms
            if before_ms is not None and abs(event.at_ms - before_ms) <= SAME_MS:
                continue
            if len(self._seen) > _SEEN_MAX:
                del self._seen[next(iter(self._seen))]
            self._events.append(event)
            if len(self._events) > WAITING_MAX:
                self._events.popleft()
                self.dropped += 1

    def started(self) -> None:
        """Remove the first event after starting its run, which received the dropped count."""
        self._events.popleft()
        self.dropped = 0

    def skip(self) -> None:
        """Remove the first event, which already has a run."""
        self._events.popleft()

    def clear(self) -> None:
        """Discard all events, as while the service is stopped."""
        self._events.clear()
        self.dropped = 0


def _is_for(spec: ServiceSpec, event: NodeEvent) -> bool:
    """Return whether `event` is in the service's project or none, and not about the service or an event run.

    Otherwise two services triggered by each other's events would loop forever.
    """
    if event.service is None:
        return True
    return (
        split_service_id(event.service)[0] == spec.project
        and event.service != spec.id
        and not is_event_run(event.service)
    )


def event_runs_of(state: ClusterState, statuses: Statuses, record: ServiceRecord) -> list[EventRun]:
    """Return the event-triggered runs of a service, oldest event first."""
    found = []
    for one in state.services.values():
        if one.spec.project != record.spec.project or one.spec.labels.get(SCHEDULED) != record.spec.name:
            continue
        event = event_of_run(record.spec.name, one.spec.name)
        if event is not None:
            found.append(
                EventRun(service=one.id, at_ms=event[0], mark=event[1], is_over=is_finished(state, statuses, one))
            )
    return sorted(found, key=lambda run: (run.at_ms, run.mark))


def cause_of(event: NodeEvent) -> str:
    """Return an ID for `event`. For an event from the Raft log it is the same on every node."""
    return f"{fingerprint_of(event):08x}-{event.at_ms if event.log_index is None else f'log{event.log_index}'}"


def next_run(
    state: ClusterState, statuses: Statuses, record: ServiceRecord, waiting: EventQueue, now_ms: WallMs
) -> Decision:
    """Decide the next action for an event-triggered service. Drops events that have a run from `waiting`."""
    runs = event_runs_of(state, statuses, record)
    # Keep the last minute's runs, so that a new leader knows that they happened.
    over = [run.service for run in runs[: max(0, len(runs) - RUNS_KEPT)] if run.is_over and _is_old(run, now_ms)]
    nothing = Decision(service=record.id, removes=tuple(over))
    if record.is_stopped:
        waiting.clear()
        return nothing
    while (event := waiting.first) is not None and _has_run(state, record, runs, event):
        waiting.skip()
    schedule = record.spec.schedule
    assert schedule is not None, f"{record.id} has no event triggers"
    if event is None or record.runnable is None:
        return nothing
    active = active_runs(state, statuses, record)
    is_full = schedule.overlap is OverlapPolicy.ALLOW and len(active) >= CONCURRENT_MAX
    if (blocking := active[0] if is_full else blocking_run(state, statuses, record)) is not None:
        periods = (now_ms - blocking.rollout.started_at_ms) // PATIENCE_MS
        return msgspec.structs.replace(nothing, blocked_by=blocking.id, cause=str(periods)) if periods > 0 else nothing
    busy = tuple(run.id for run in active)
    name = event_run_name(record.spec.name, event.at_ms, fingerprint_of(event))
    job = job_of(record.runnable.spec, name, {SCHEDULED: record.spec.name})
    dropped = {EVENTS_DROPPED_VARIABLE: str(waiting.dropped)} if waiting.dropped else {}
    return Decision(
        service=record.id,
        removes=(*over, *(busy if schedule.overlap is OverlapPolicy.REPLACE else ())),
        start=msgspec.structs.replace(job, env={**job.env, EVENT_VARIABLE: event_text(event), **dropped}),
        cause=cause_of(event),
    )


def event_text(event: NodeEvent) -> str:
    """Return the event as API JSON. Its text is untrusted, so `${secrets.…}` references are escaped."""
    return msgspec.json.encode(event).decode().replace("${", "\\u0024{")


def _is_old(run: EventRun, now_ms: WallMs) -> bool:
    return run.at_ms < now_ms - GRACE_MS - SAME_MS


def _has_run(state: ClusterState, record: ServiceRecord, runs: list[EventRun], event: NodeEvent) -> bool:
    if request_of(record.id, cause_of(event)) in state.requests:
        return True
    # Each node records a gossip event with its own timestamp.
    mark = fingerprint_of(event) & 0xFFFFFF
    return any(run.mark == mark and abs(run.at_ms - event.at_ms) <= SAME_MS for run in runs)
