"""Merge the alerts of one incident into one that carries the diagnosis. No I/O."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from node.alerts.diagnosis.result import Diagnosis
from node.alerts.log_message import message_of, stable_text
from node.alerts.possible_causes import CAUSES_MAX
from node.alerts.rule_engine import service_of
from node.monitoring.alert_rules import RULES
from orca.model.alerts.views import AlertRule, AlertState, AlertView, CauseKind, PossibleCause
from orca.model.events import Severity
from orca.model.ids import ServiceId, display_name

FAILURE_RULES: Final = tuple(one.rule for one in RULES if one.symptom)
"""Symptoms of a failing service. The first that fires represents the others."""
_LINGERING: Final = frozenset(
    {AlertRule.OUT_OF_MEMORY, AlertRule.CRASH_LOOP, AlertRule.COPY_FAILED, AlertRule.ROLLOUT_FAILED}
)
"""These stay open after their last event, and must not hide a later, separate failure."""
SAME_INCIDENT_MS: Final = 600_000
EVIDENCE_MAX: Final = 20


def is_diagnosable(alert: AlertView) -> bool:
    """Return whether the alert reports a failing service."""
    return alert.service is not None and alert.rule in FAILURE_RULES


def merge_by_service(alerts: Sequence[AlertView]) -> list[AlertView]:
    """Merge the firing alerts that are symptoms of one failure of one service, keeping the order."""
    kept = {one.id: one for one in alerts}
    leading: dict[ServiceId | None, str] = {}
    firing = (one for one in alerts if one.state is AlertState.FIRING and is_diagnosable(one))
    for one in sorted(firing, key=lambda one: FAILURE_RULES.index(one.rule)):
        first = kept.get(leading.get(one.service, ""))
        if first is None or (first.rule in _LINGERING and one.since_ms > first.last_ms + SAME_INCIDENT_MS):
            leading[one.service] = one.id
        else:
            kept[first.id] = _including(first, kept.pop(one.id))
    return list(kept.values())


def current_alerts(alerts: Iterable[AlertView]) -> dict[ServiceId, AlertView]:
    """Return the newest firing alert of each failing service."""
    firing = (one for one in alerts if one.state is AlertState.FIRING and is_diagnosable(one))
    return {one.service: one for one in sorted(firing, key=lambda one: one.since_ms) if one.service is not None}


def merge_by_root(alerts: Sequence[AlertView], diagnoses: Mapping[ServiceId, Diagnosis]) -> list[AlertView]:
    """Add the diagnoses to the `current_alerts`, and merge each into the alert that is closest to its root service."""
    current = {service: one for service, one in current_alerts(alerts).items() if service in diagnoses}
    kept = {one.id: one for one in alerts}
    kept.update({one.id: with_diagnosis(one, diagnoses[service]) for service, one in current.items()})

    def rank(service: ServiceId) -> tuple[bool, int, int, ServiceId]:
        """The root's own alert leads, and only its silence covers others. The oldest alert was notified first."""
        alert, diagnosis = current[service], diagnoses[service]
        is_root = diagnosis.root == service and diagnosis.fault is None
        return alert.silence is not None and not is_root, len(diagnosis.affected), alert.since_ms, service

    leading: dict[object, str] = {}
    for service in sorted(current, key=rank):
        alert, diagnosis = current[service], diagnoses[service]
        # Services of a project that begin to log the same error have one cause, even if Orca does not know it.
        origins: list[object] = [diagnosis.fault or diagnosis.root]
        if diagnosis.line and not diagnosis.is_observed:
            origins.append((alert.projects, stable_text(message_of(diagnosis.line))))
        first = kept[next((leading[origin] for origin in origins if origin in leading), alert.id)]
        leading = dict.fromkeys(origins, first.id) | leading
        if first.id != alert.id:
            kept[first.id] = absorbing(first, kept.pop(alert.id))
    return in_order(kept.values())


def in_order(alerts: Iterable[AlertView]) -> list[AlertView]:
    """Sort firing alerts first, and errors before warnings."""
    return sorted(alerts, key=lambda one: (one.state is AlertState.RESOLVED, one.severity is not Severity.ERROR))


def absorbing(incident: AlertView, other: AlertView) -> AlertView:
    """Merge a diagnosed alert into the alert of its cause."""
    evidence = tuple(dict.fromkeys((*incident.evidence, *other.evidence)))[:EVIDENCE_MAX]
    affected = tuple(
        one for one in dict.fromkeys((*incident.affected, *other.services)) if one != incident.root_service
    )
    return msgspec.structs.replace(_including(incident, other), evidence=evidence, affected=affected)


def with_diagnosis(alert: AlertView, diagnosis: Diagnosis) -> AlertView:
    """Put the diagnosed causes before those of the alert's rule, which an observation or a log line replaces."""
    causes = causes_for(alert.service, diagnosis)
    fault = diagnosis.fault
    # The ID of a run's alert names its scheduled service.
    root = service_of(alert.id) or diagnosis.root if diagnosis.root == alert.service else diagnosis.root
    if not (diagnosis.is_observed or (causes and diagnosis.line)):
        causes += alert.causes
    unique: dict[str, PossibleCause] = {}
    for one in causes:
        unique.setdefault(one.cause, one)
    return msgspec.structs.replace(
        alert,
        causes=tuple(unique.values())[:CAUSES_MAX],
        evidence=diagnosis.evidence,
        root_service=root if fault is None else None,
        root_node="" if fault is None else fault.host.name,
        affected=diagnosis.affected if fault is None else (diagnosis.root, *reversed(diagnosis.affected)),
        changes=diagnosis.changes,
        is_recovering=diagnosis.is_recovering,
    )


def causes_for(service: ServiceId | None, diagnosis: Diagnosis) -> list[PossibleCause]:
    """Return the causes as those of `service`. In the ones of a dependency, "it" would mean the wrong service."""
    if diagnosis.root == service or diagnosis.fault is not None:
        return list(diagnosis.causes)
    prefix = f"{display_name(diagnosis.root)} is failing: "
    return [
        cause if cause.kind is CauseKind.DEPENDENCY_DOWN else msgspec.structs.replace(cause, cause=prefix + cause.cause)
        for cause in diagnosis.causes
    ]


def _including(alert: AlertView, other: AlertView) -> AlertView:
    """An acknowledgement or silence of `alert` covers `other` too, unless a mere warning has become an outage."""
    if alert.severity is not Severity.ERROR and other.severity is Severity.ERROR:
        if alert.acknowledged is not None and alert.acknowledged.at_ms < other.since_ms:
            alert = msgspec.structs.replace(alert, acknowledged=other.acknowledged)
        if alert.silence is not None and alert.silence.rule:
            alert = msgspec.structs.replace(alert, silence=other.silence)
    severity = Severity.ERROR if other.severity is Severity.ERROR else alert.severity
    return msgspec.structs.replace(
        alert, severity=severity, stands_for=(*alert.stands_for, other.id, *other.stands_for)
    )
