"""Merge the alerts of one incident into one that carries the diagnosis. No I/O."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from node.alerts.diagnosis.root_cause import Diagnosis
from node.alerts.possible_causes import CAUSES_MAX
from orca.model.alert import AlertRule, AlertState, AlertView, CauseKind, PossibleCause
from orca.model.event import Severity
from orca.model.ids import ServiceId, display_name

FAILURE_RULES: Final = (
    AlertRule.OUT_OF_MEMORY,
    AlertRule.START_FAILED,
    AlertRule.CRASH_LOOP,
    AlertRule.COPY_FAILED,
    AlertRule.ROLLOUT_FAILED,
    AlertRule.UNHEALTHY,
    AlertRule.ERROR_SURGE,
    AlertRule.SLOW_ANSWERS,
    AlertRule.QUEUE_FULL,
)
"""Symptoms of a failing service. The first that fires represents the others."""
_LINGERING: Final = frozenset(
    {AlertRule.OUT_OF_MEMORY, AlertRule.CRASH_LOOP, AlertRule.COPY_FAILED, AlertRule.ROLLOUT_FAILED}
)
"""These stay open after their last event, and must not hide a later, separate failure."""
SAME_INCIDENT_MS: Final = 600_000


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
    # A root service has no affected ones, so its own alert leads. Ties go to the oldest, which was notified first.
    leading: dict[ServiceId, str] = {}
    for service in sorted(current, key=lambda one: (len(diagnoses[one].affected), current[one].since_ms, one)):
        alert, diagnosis = current[service], diagnoses[service]
        first = kept[leading.setdefault(diagnosis.root, alert.id)]
        if first.id != alert.id:
            evidence = tuple(dict.fromkeys((*first.evidence, *diagnosis.evidence)))
            affected = tuple(dict.fromkeys((*first.affected, *diagnosis.affected)))
            merged = _including(first, kept.pop(alert.id))
            kept[first.id] = msgspec.structs.replace(merged, evidence=evidence, affected=affected)
    return sorted(kept.values(), key=lambda one: (one.state is AlertState.RESOLVED, one.severity is not Severity.ERROR))


def with_diagnosis(alert: AlertView, diagnosis: Diagnosis) -> AlertView:
    """Put the diagnosed causes before those of the alert's rule, which a clear diagnosis replaces."""
    causes = list(diagnosis.causes)
    if diagnosis.root != alert.service:
        causes = [_of_dependency(one, display_name(diagnosis.root)) for one in causes]
    if not (causes and diagnosis.is_clear):
        causes += alert.causes
    unique: dict[str, PossibleCause] = {}
    for one in causes:
        unique.setdefault(one.cause, one)
    return msgspec.structs.replace(
        alert,
        causes=tuple(unique.values())[:CAUSES_MAX],
        evidence=diagnosis.evidence,
        root_service=diagnosis.root,
        affected=diagnosis.affected,
    )


def _of_dependency(cause: PossibleCause, name: str) -> PossibleCause:
    if cause.kind is CauseKind.DEPENDENCY_DOWN:
        return cause
    return msgspec.structs.replace(cause, cause=f"{name} is failing: {cause.cause}")


def _including(alert: AlertView, other: AlertView) -> AlertView:
    """An acknowledgement or silence of `alert` covers `other` too, as it does for an inhibited alert."""
    severity = Severity.ERROR if other.severity is Severity.ERROR else alert.severity
    return msgspec.structs.replace(
        alert, severity=severity, stands_for=(*alert.stands_for, other.id, *other.stands_for)
    )
