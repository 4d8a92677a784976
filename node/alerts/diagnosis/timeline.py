"""Put the changes and failures of an incident in order. No I/O."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from node.alerts.diagnosis.evidence import RECENT_MS, recent_secrets
from node.alerts.diagnosis.host_faults import HostFault
from node.alerts.diagnosis.observations import Observation
from node.alerts.rule_engine import raises, service_of
from node.alerts.scheduled_runs import is_about_run, schedule_of
from node.core.secrets.redaction import quotable_actor
from node.monitoring.alert_rules import SPECS
from orca.model.alerts.views import AlertView, CauseKind, TimelineEntry
from orca.model.events import EventKind, NodeEvent
from orca.model.ids import ServiceId, display_name
from orca.model.services.run_names import owner_of
from orca.model.units import WallMs

ENTRIES_MAX: Final = 12
RUNS_MAX: Final = 5
_CHANGES: Final = {
    EventKind.SERVICE_DEPLOYED: "deployed revision {revision} of {name}",
    EventKind.SERVICE_SCALED: "scaled {name}",
    EventKind.SERVICE_STOPPED: "stopped {name}",
    EventKind.SERVICE_STARTED: "started {name}",
    EventKind.SERVICE_RESTARTED: "restarted {name}",
    EventKind.SERVICE_ROLLED_BACK: "rolled {name} back",
    EventKind.SERVICE_REMOVED: "removed {name}",
    EventKind.RESTORE_FINISHED: "restored the data of {name}",
    EventKind.FAILOVER_TOOK_OVER: "failed {name} over to another node",
    EventKind.DATABASE_FAILED_OVER: "failed {name} over to another node",
    EventKind.FAILOVER_SWITCHED_OVER: "switched {name} over to another node",
    EventKind.DATABASE_SWITCHED_OVER: "switched {name} over to another node",
}
TAKEOVERS: Final = frozenset(
    {
        EventKind.FAILOVER_TOOK_OVER,
        EventKind.FAILOVER_SWITCHED_OVER,
        EventKind.DATABASE_FAILED_OVER,
        EventKind.DATABASE_SWITCHED_OVER,
    }
)
_FAULTS: Final = {
    CauseKind.NODE_DOWN: ("node {} stopped responding", "node {} came back"),
    CauseKind.ENGINE_DOWN: ("Docker on node {} stopped responding", "Docker on node {} came back"),
    CauseKind.DISK_FULL: ("the disk of node {} ran low on space", "the disk of node {} had space again"),
    CauseKind.OUT_OF_MEMORY: ("node {} ran low on memory", "node {} had free memory again"),
    CauseKind.NETWORK_BLOCKED: ("the tunnel to node {} began to drop traffic", "the tunnel to node {} worked again"),
}


def timeline_of(
    incident: AlertView,
    alerts: Mapping[str, AlertView],
    faults: Sequence[HostFault],
    observed: Mapping[ServiceId, Observation],
    events: Mapping[ServiceId, Sequence[NodeEvent]],
) -> tuple[TimelineEntry, ...]:
    """Return the steps closest to the start of `incident`. `alerts` are those before merging; `faults` are its own."""
    steps: list[tuple[int, str]] = []
    for fault in faults:
        times = zip((fault.since_ms, fault.until_ms), _FAULTS[fault.kind], strict=True)
        steps += [(at_ms, text.format(fault.host.name)) for at_ms, text in times if at_ms]
    # A failure is detected after its cause, but a slow detection of the cause must not reverse their order.
    first_ms = min((at_ms for at_ms, _ in steps), default=0)
    for one in (alerts[name] for name in (incident.id, *incident.stands_for) if name in alerts):
        if is_about_run(one):
            # A run that fails also fails its rollout, which would list it twice.
            if one.id == incident.id or one.service != incident.service:
                steps += _failed_runs(one, events)
        elif began := SPECS[one.rule].began:
            steps.append((max(one.since_ms, first_ms + 1), f"{one.subject} {began}"))
    for service in sorted({*incident.services, *(change.service for change in incident.changes)}):
        steps += _changes(incident, observed.get(service), events.get(service, ()))
    unique = {text: at_ms for at_ms, text in sorted(steps)}
    closest = sorted(unique.items(), key=lambda one: abs(one[1] - incident.since_ms))[:ENTRIES_MAX]
    return tuple(TimelineEntry(at_ms=WallMs(at), text=text) for text, at in sorted(closest, key=lambda one: one[1]))


def _failed_runs(alert: AlertView, events: Mapping[ServiceId, Sequence[NodeEvent]]) -> list[tuple[int, str]]:
    """Return the last runs that raised a schedule's alert, each at its own time."""
    spec = SPECS[alert.rule]
    schedule = service_of(alert.id)
    steps = []
    for run in (service for service in events if owner_of(service) == schedule):
        failed_ms = max((event.at_ms for event in events[run] if raises(spec, event) and schedule_of(event)), default=0)
        if failed_ms >= alert.since_ms:
            steps.append((failed_ms, f"{display_name(run)} {spec.began or 'failed'}"))
    return sorted(steps)[-RUNS_MAX:]


def _changes(incident: AlertView, seen: Observation | None, events: Sequence[NodeEvent]) -> Iterator[tuple[int, str]]:
    for secret in () if seen is None else recent_secrets(seen):
        yield secret.at_ms, f"{quotable_actor(secret.actor)} changed the secret {secret.name}"
    for one in events:
        is_creation = one.kind is EventKind.SERVICE_DEPLOYED and one.revision == 1
        is_recent = incident.since_ms - RECENT_MS <= one.at_ms <= (incident.resolved_at_ms or one.at_ms)
        if one.kind in _CHANGES and is_recent and not is_creation:
            yield one.at_ms, describe_action(one)


def describe_action(event: NodeEvent) -> str:
    """Say who changed a service, as in `token:ci stopped web`."""
    assert event.service is not None, "only the changes of services are described"
    change = _CHANGES[event.kind].format(name=display_name(event.service), revision=event.revision)
    actor = "Orca" if not event.actor or event.is_side_effect else quotable_actor(event.actor)
    return f"{actor} {change}"
