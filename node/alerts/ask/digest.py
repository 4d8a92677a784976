"""Summarize the firing alerts, or a period: what is broken, what changed and what to do first. No I/O."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from node.alerts.ask.change_answers import Change, all_changes
from node.alerts.ask.cited_statements import about_alert, ago, listed, state_statement
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.periods import Period
from node.alerts.diagnosis.evidence import RECENT_MS
from node.alerts.previous_occurrence import RUNS_MAX
from node.alerts.scheduled_runs import is_about_run
from node.monitoring.alert_rules import SPECS
from orca.model.alert import AlertState, AlertView
from orca.model.ask_view import AlertDigest, Citation, CitationKind, Statement
from orca.model.core_api_view import NodeSilence, Observation
from orca.model.event import Severity
from orca.model.units import format_duration

INCIDENTS_MAX: Final = 5
CHANGES_MAX: Final = 3


@dataclass
class _Incident:
    """Alerts with one root that fired at the same time. `alert` stands for them.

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
        alert = self.alert
        diagnosed = (alert.root_node or alert.root_service) if self.has_diagnosis else None
        return diagnosed or alert.service or alert.subject


def digest(facts: Facts, period: Period | None, observation: Observation, silent: Sequence[NodeSilence]) -> AlertDigest:
    """Summarize `period`, or without one the firing alerts. Those of `facts` must be in the order of their impact."""
    incidents = _incidents(facts, period)
    broken = [_describe(facts, incident) for incident in incidents[:INCIDENTS_MAX]]
    if rest := incidents[INCIDENTS_MAX:]:
        subjects = list(dict.fromkeys(incident.alert.subject for incident in rest))
        broken.append(state_statement(facts, f"{len(rest)} more: {listed(subjects)}.", "alerts", "orca alerts --all"))

    gaps = [f"Node {node.name} did not respond, so its alerts may be missing." for node in silent]
    return AlertDigest(
        observation=observation,
        headline=_headline(facts, period, incidents),
        broken=tuple(broken),
        changed=tuple(_changed(facts, period, incidents)),
        first_step=_first_step(facts),
        gaps=(*gaps, *_gaps_in_history(facts, period)),
    )


def digest_statements(found: AlertDigest) -> tuple[Statement, ...]:
    """Return a summary in the form of an answer."""
    citation = Citation(kind=CitationKind.STATE, text="alerts", at_ms=found.observation.at_ms)
    headline = Statement(text=" ".join((found.headline, *found.gaps)), citation=citation, command="orca alerts --all")
    first_step = () if found.first_step is None else (found.first_step,)
    return (headline, *found.broken, *found.changed, *first_step)


def _incidents(facts: Facts, period: Period | None) -> list[_Incident]:
    """Return the firing incidents by impact, and then the others by severity and length."""
    every = [incident for alert in facts.alerts for incident in _occurrences(alert, facts.now_ms)]
    if period is None:
        return [incident for incident in every if incident.is_firing]

    within = [incident for incident in every if period.overlaps(incident.since_ms, incident.until_ms)]
    firing = [incident for incident in within if incident.is_firing]
    ended = [incident for incident in within if not incident.is_firing]

    # The diagnosis has merged the firing alerts. Once they resolve, they are separate again.
    merged: list[_Incident] = []
    for incident in sorted(ended, key=lambda incident: (incident.root, incident.since_ms)):
        last = merged[-1] if merged else None
        if last is None or last.root != incident.root or last.until_ms < incident.since_ms:
            merged.append(incident)
        else:
            last.until_ms = max(last.until_ms, incident.until_ms)
            last.subjects |= incident.subjects

    merged.sort(key=lambda past: (past.alert.severity is not Severity.ERROR, past.since_ms - past.until_ms))
    return firing + merged


def _occurrences(alert: AlertView, now_ms: int) -> list[_Incident]:
    latest = _Incident(
        alert,
        alert.since_ms,
        alert.resolved_at_ms or now_ms,
        is_firing=alert.state is AlertState.FIRING,
        has_diagnosis=alert.summary is not None,
        subjects={alert.subject},
    )
    earlier = [run for run in alert.earlier if run.alert == alert.id]
    return [latest, *(_Incident(alert, run.since_ms, run.until_ms, subjects={alert.subject}) for run in earlier)]


def _headline(facts: Facts, period: Period | None, incidents: Sequence[_Incident]) -> str:
    count = len(facts.firing)
    now = "1 alert is firing" if count == 1 else f"{count or 'No'} alerts are firing"
    failing = sum(alert.impact is not None and bool(alert.impact.failed_share) for alert in facts.firing)
    now += f" now, {failing} with failing requests." if failing else " now."
    if period is None:
        return now

    recorded = "1 incident is" if len(incidents) == 1 else f"{len(incidents) or 'No'} incidents are"
    return f"{recorded} recorded {period.text}. {now}"


def _describe(facts: Facts, incident: _Incident) -> Statement:
    alert = incident.alert
    began = SPECS[alert.rule].began or f"raised the alert {alert.rule.value}"
    # The subject of a schedule's alert is its last failed run, while the incident began with the first.
    subject = f"A run of {alert.id.partition(':')[2]}" if is_about_run(alert) else alert.subject
    sentences = [f"{subject} {began} {ago(facts, incident.since_ms)}."]

    if others := sorted(incident.subjects - {alert.subject}):
        sentences.append(f"The incident included {listed(others)}.")
    if not incident.is_firing:
        sentences.append(f"It was over after {format_duration((incident.until_ms - incident.since_ms) // 1000)}.")
    elif alert.impact is not None:
        sentences.append(alert.impact.text)
    if incident.has_diagnosis and alert.causes:
        sentences.append(f"Possible cause: {alert.causes[0].cause}.")
    return about_alert(alert, " ".join(sentences))


def _changed(facts: Facts, period: Period | None, incidents: Sequence[_Incident]) -> list[Statement]:
    """Return the last change before each incident, the worst incident first, and then the period's other changes."""
    changes = [change for change in all_changes(facts) if change.has_author]
    suspects = [_last_change_before(incident, changes, facts) for incident in incidents]
    found = [change for change in dict.fromkeys(suspects) if change is not None]
    if period is not None:
        within = [change for change in changes if period.overlaps(change.at_ms, change.at_ms)]
        found += [change for change in within if change not in suspects]

    statements = [change.statement for change in found[:CHANGES_MAX]]
    if len(found) > CHANGES_MAX:
        text = f"Changes that are not listed: {len(found) - CHANGES_MAX}."
        statements.append(state_statement(facts, text, "events", "orca events --limit 1000"))
    return statements


def _last_change_before(incident: _Incident, changes: Sequence[Change], facts: Facts) -> Change | None:
    subjects = {incident.root, *incident.alert.services}
    subjects |= {secret.id for secret in facts.secrets if not subjects.isdisjoint(secret.users)}
    for change in changes:
        if 0 <= incident.since_ms - change.at_ms <= RECENT_MS and not subjects.isdisjoint(change.subjects):
            return change
    return None


def is_handled(alert: AlertView) -> bool:
    """Return whether an alert is ending, or somebody has taken it on."""
    return alert.is_recovering or alert.acknowledged is not None or alert.silence is not None


def _first_step(facts: Facts) -> Statement | None:
    """Return the advice for the worst alert, preferring one that nobody has taken on."""
    first = min(facts.firing, key=is_handled, default=None)
    if first is None:
        return None
    cause = f" Possible cause: {first.causes[0].cause}." if first.causes else ""
    return about_alert(first, f"Look at {first.subject} first.{cause} {first.next_step}".rstrip())


def _gaps_in_history(facts: Facts, period: Period | None) -> list[str]:
    if period is None:
        return []

    gaps = [f"Not checked: {source.what}, because {why}." for source, why in facts.unread.items()]
    if facts.events_from_ms > period.since_ms:
        gaps.append(f"The events that were read begin {ago(facts, facts.events_from_ms)}; earlier ones may be missing.")

    frequent = []
    for alert in facts.alerts:
        starts_ms = [run.since_ms for run in alert.earlier if run.alert == alert.id]
        if len(starts_ms) >= RUNS_MAX and min(starts_ms) > period.since_ms:
            frequent.append(alert.id)
    if frequent:
        gaps.append(f"Only the last {RUNS_MAX + 1} occurrences of {listed(frequent)} are known.")
    return gaps
