"""Group the occurrences of alerts into the incidents of a period. No I/O."""

from dataclasses import dataclass, field

from node.alerts.ask.fact_types import Facts
from node.alerts.ask.periods import Period
from node.alerts.rule_engine import service_of
from node.alerts.scheduled_runs import is_about_run
from node.monitoring.alert_rules import SPECS
from orca.model.alerts.views import AlertRule, AlertState, AlertView
from orca.model.events import Severity
from orca.model.ids import display_name


@dataclass
class Incident:
    """Alerts with one root that fired at the same time. `alert` stands for them, and `subjects` are all that failed.

    `has_diagnosis` is false for an earlier occurrence of `alert`, which may have had another cause.
    """

    alert: AlertView
    since_ms: int
    until_ms: int
    is_firing: bool = False
    has_diagnosis: bool = False
    subjects: set[str] = field(default_factory=set)

    @property
    def root(self) -> str:
        """The node or the service in which it started."""
        alert = self.alert
        diagnosed = (alert.root_node or alert.root_service) if self.has_diagnosis else None
        return diagnosed or alert.service or alert.subject

    @property
    def name(self) -> str:
        """What failed. The subject of a schedule's alert is only its last failed run."""
        schedule = service_of(self.alert.id) if is_about_run(self.alert) else None
        return self.alert.subject if schedule is None else f"A run of {display_name(schedule)}"

    @property
    def began(self) -> str:
        """How it began, as a sentence without its period."""
        rule = self.alert.rule
        if rule is AlertRule.NODE_FAILED:
            return f"Node {self.name} became unreachable"
        return f"{self.name} {SPECS[rule].began or f'raised the alert {rule.value}'}"


def incidents_of(facts: Facts, period: Period | None) -> list[Incident]:
    """Return the firing incidents by impact, and then the others by severity and length."""
    every = [incident for alert in facts.alerts for incident in _occurrences(alert, facts.now_ms)]
    if period is None:
        return [incident for incident in every if incident.is_firing]

    within = [incident for incident in every if period.overlaps(incident.since_ms, incident.until_ms)]
    firing = [incident for incident in within if incident.is_firing]
    ended = [incident for incident in within if not incident.is_firing]

    # The diagnosis has merged the firing alerts. Once they resolve, they are separate again.
    merged: list[Incident] = []
    for incident in sorted(ended, key=lambda incident: (incident.root, incident.since_ms)):
        last = merged[-1] if merged else None
        if last is None or last.root != incident.root or last.until_ms < incident.since_ms:
            merged.append(incident)
        else:
            last.until_ms = max(last.until_ms, incident.until_ms)
            last.subjects |= incident.subjects

    merged.sort(key=lambda past: (past.alert.severity is not Severity.ERROR, past.since_ms - past.until_ms))
    return firing + merged


def _occurrences(alert: AlertView, now_ms: int) -> list[Incident]:
    # Some alerts stay open for a quiet period after the last failure, which is no part of the outage.
    calm_ms = 1000 * (SPECS[alert.rule].calm_s or 0)
    until_ms = alert.resolved_at_ms or now_ms
    if alert.resolved_at_ms == alert.last_ms + calm_ms:
        until_ms = max(alert.since_ms, alert.last_ms)

    is_firing = alert.state is AlertState.FIRING
    subjects = {alert.subject, *map(display_name, alert.affected)}
    found = [Incident(alert, alert.since_ms, until_ms, is_firing, alert.summary is not None, subjects)]
    for run in alert.earlier:
        until_ms = run.until_ms if run.change else max(run.since_ms, run.until_ms - calm_ms)
        found.append(Incident(alert, run.since_ms, until_ms, subjects={alert.subject}))
    return found
