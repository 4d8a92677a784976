"""Summarize the firing alerts, or a period: what is broken, what changed and what to do first. No I/O."""

from collections.abc import Sequence
from typing import Final

from node.alerts.ask.change_answers import Change, all_changes
from node.alerts.ask.cited_statements import about_alert, ago, state_statement
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.incidents import Incident, incidents_of
from node.alerts.ask.periods import Period
from node.alerts.ask.topics import ChangeKind
from node.alerts.diagnosis.evidence import RECENT_MS
from node.alerts.diagnosis.sightings import quoted
from node.alerts.previous_occurrence import RUNS_MAX
from node.alerts.summaries.alert_facts import NAMES_MAX, overview_of
from node.alerts.templates import listed
from orca.model.alerts.ask import AlertDigest, Citation, CitationKind, Statement
from orca.model.alerts.views import AlertView, Overview
from orca.model.observation import NodeSilence, Observation
from orca.model.units import format_duration

INCIDENTS_MAX: Final = 10
CHANGES_MAX: Final = 10
BRIEF_CHANGES_MAX: Final = 5


def digest(facts: Facts, period: Period | None, observation: Observation, silent: Sequence[NodeSilence]) -> AlertDigest:
    """Summarize `period`, or without one the firing alerts. Those of `facts` must be in the order of their impact."""
    incidents = incidents_of(facts, period)
    changes = _changes(facts, period, incidents)
    overview = overview_of(facts.firing)
    if period is not None:
        recorded = "1 incident is" if len(incidents) == 1 else f"{len(incidents) or 'No'} incidents are"
        headline = f"{recorded} recorded {period.text}. {overview.headline}"
        overview = Overview(headline=headline, facts=_brief_facts(period, incidents, changes))

    broken = [_describe(facts, incident) for incident in incidents[:INCIDENTS_MAX]]
    if len(incidents) > INCIDENTS_MAX:
        broken.append(state_statement(facts, _further_incidents(incidents), "alerts", "orca alerts --all"))
    changed = [change.statement for change in changes[:CHANGES_MAX]]
    if len(changes) > CHANGES_MAX:
        text = f"Changes that are not listed: {len(changes) - CHANGES_MAX}."
        changed.append(state_statement(facts, text, "events", "orca events --limit 1000"))

    gaps = [f"Node {node.name} did not respond, so its alerts may be missing." for node in silent]
    return AlertDigest(
        observation=observation,
        headline=overview.headline,
        broken=tuple(broken),
        changed=tuple(changed),
        first_step=_first_step(facts),
        gaps=(*gaps, *_gaps_in_history(facts, period)),
        overview=overview,
        since_ms=None if period is None else period.since_ms,
        until_ms=None if period is None else period.until_ms,
    )


def digest_statements(found: AlertDigest) -> tuple[Statement, ...]:
    """Return a summary in the form of an answer."""
    citation = Citation(kind=CitationKind.STATE, text="alerts", at_ms=found.observation.at_ms)
    headline = Statement(text=" ".join((found.headline, *found.gaps)), citation=citation, command="orca alerts --all")
    first_step = () if found.first_step is None else (found.first_step,)
    return (headline, *found.broken, *found.changed, *first_step)


def _brief_facts(period: Period, incidents: Sequence[Incident], changes: Sequence[Change]) -> tuple[str, ...]:
    """Return the facts for a model. They have times of day, because "5m ago" would soon be wrong in its text."""
    found = [_outline(incident, period.clock(incident.since_ms)) for incident in incidents[:INCIDENTS_MAX]]
    if len(incidents) > INCIDENTS_MAX:
        found.append(_further_incidents(incidents))

    in_order = sorted(changes[:BRIEF_CHANGES_MAX], key=lambda change: change.at_ms)
    found += [f"{change.brief}, {period.clock(change.at_ms)}." for change in in_order]
    if rest := len(changes) - len(in_order):
        found.append("There was 1 other change." if rest == 1 else f"There were {rest} other changes.")
    return tuple(found)


def _outline(incident: Incident, when: str) -> str:
    """Say what broke, for how long and, if Orca observed that, why."""
    lasted_s = (incident.until_ms - incident.since_ms) // 1000
    if incident.is_firing:
        end = "that is over" if incident.alert.is_recovering else "its alert is still open"
    else:
        # An alert about a rate outlasts its failures, so its length is only an upper limit.
        end = f"that ended within {format_duration(lasted_s)}" if lasted_s else "that is over"
    sentences = [f"{incident.began} {when}, and {end}."]

    if others := sorted(incident.subjects - {incident.alert.subject}):
        sentences.append(f"The incident included {listed(others, NAMES_MAX)}.")
    if incident.has_diagnosis and (cause := incident.alert.observed_cause) is not None:
        sentences.append(f"The cause{'' if incident.is_firing else ' at the time'}: {cause.cause}.")
    return " ".join(sentences)


def _further_incidents(incidents: Sequence[Incident]) -> str:
    rest = incidents[INCIDENTS_MAX:]
    subjects = dict.fromkeys(subject for incident in rest for subject in sorted(incident.subjects))
    return f"Further incidents involved {listed(list(subjects), NAMES_MAX)}."


def _describe(facts: Facts, incident: Incident) -> Statement:
    alert = incident.alert
    sentences = [_outline(incident, ago(facts, incident.since_ms))]
    if incident.is_firing and alert.impact is not None:
        sentences.append(alert.impact.text)
    if incident.has_diagnosis:
        logs = [item for item in alert.evidence if item.line]
        sentences += [f"{item.logged_by} logged {quoted(item.line)}." for item in logs[:1]]
    return about_alert(alert, " ".join(sentences))


def _changes(facts: Facts, period: Period | None, incidents: Sequence[Incident]) -> list[Change]:
    """Return the last change before each incident, and then those of the period: moves, reactions and the rest."""
    changes = [change for change in all_changes(facts) if change.has_author or change.kind is ChangeKind.MOVE]
    suspects = [_last_change_before(incident, changes, facts) for incident in incidents]
    found = [change for change in dict.fromkeys(suspects) if change is not None]
    if period is None:
        return found

    def rank(change: Change) -> tuple[bool, bool]:
        is_reaction = any(
            incident.since_ms <= change.at_ms <= incident.until_ms and _concerns(change, incident, facts)
            for incident in incidents
        )
        return change.kind not in {ChangeKind.MOVE, ChangeKind.NODE}, not is_reaction

    within = [change for change in changes if period.overlaps(change.at_ms, change.at_ms) and change not in suspects]
    return found + sorted(within, key=rank)


def _last_change_before(incident: Incident, changes: Sequence[Change], facts: Facts) -> Change | None:
    recent = (change for change in changes if 0 <= incident.since_ms - change.at_ms <= RECENT_MS)
    return next((change for change in recent if _concerns(change, incident, facts)), None)


def _concerns(change: Change, incident: Incident, facts: Facts) -> bool:
    subjects = {incident.root, incident.alert.id, *incident.alert.services}
    subjects |= {secret.id for secret in facts.secrets if not subjects.isdisjoint(secret.users)}
    return not subjects.isdisjoint(change.subjects)


def is_handled(alert: AlertView) -> bool:
    """Return whether an alert is ending, or somebody has taken it on."""
    return alert.is_recovering or alert.acknowledged is not None or alert.silence is not None


def _first_step(facts: Facts) -> Statement | None:
    """Return the advice for the worst alert, preferring one that nobody has taken on."""
    first = min(facts.firing, key=is_handled, default=None)
    return None if first is None else about_alert(first, f"Look at {first.subject} first. {first.next_step}".rstrip())


def _gaps_in_history(facts: Facts, period: Period | None) -> list[str]:
    if period is None:
        return []

    gaps = [f"Not checked: {source.what}, because {why}." for source, why in facts.unread.items()]
    if facts.events_from_ms > period.since_ms:
        gaps.append(f"The events that were read begin {ago(facts, facts.events_from_ms)}; earlier ones may be missing.")

    frequent = []
    for alert in facts.alerts:
        starts_ms = [run.since_ms for run in alert.earlier]
        if len(starts_ms) >= RUNS_MAX and min(starts_ms) > period.since_ms:
            frequent.append(alert.id)
    if frequent:
        gaps.append(f"Only the last {RUNS_MAX + 1} occurrences of {listed(frequent, NAMES_MAX)} are known.")
    return gaps
