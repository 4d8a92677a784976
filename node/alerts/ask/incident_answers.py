"""Answers about an incident: when it began, whom it affects, which change caused it, and what to do. No I/O."""

from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.ask.change_answers import verdict_of
from node.alerts.ask.cited_statements import about_alert, ago, alert_statements, listed, state_statement
from node.alerts.ask.digest import is_handled
from node.alerts.ask.fact_types import Facts, name_of
from node.alerts.ask.question_parser import Question
from node.alerts.ask.topics import OF_ONE_SERVICE, ChangeKind, Topic
from node.alerts.ask.troubleshooting import working_services
from node.monitoring.alert_rules import SPECS
from orca.model.alerts.ask import Statement
from orca.model.alerts.incident_evidence import ChangeSupport
from orca.model.alerts.remedies import RemedyAction
from orca.model.alerts.views import AlertState, AlertView
from orca.model.units import format_duration

ALERTS_MAX: Final = 3
SILENCE_S: Final = 3600
_ACTIONS: Final = {
    ChangeKind.RESTART: (RemedyAction.RESTART, "a restart"),
    ChangeKind.ROLLBACK: (RemedyAction.ROLLBACK, "a rollback"),
    ChangeKind.SCALING: (RemedyAction.SCALE, "scaling"),
}


def in_view_of(alerts: Sequence[AlertView], question: Question) -> Question:
    """Take "it" or "the logs" to mean the worst incident, if the question has no subject."""
    firing = [alert for alert in alerts if alert.state is AlertState.FIRING]
    if not firing or question.services or question.nodes or question.secrets or question.unknown:
        return question

    needs_subject = question.topic is Topic.LOGS or (question.refers_back and question.topic in OF_ONE_SERVICE)
    root = firing[0].root_service or firing[0].service
    if needs_subject and root:
        return replace(question, services=(root,), subject_source="the most urgent alert")
    return question


def asked_alerts(question: Question, facts: Facts) -> list[AlertView]:
    """Return the firing alerts of the question's subjects, the most urgent first."""
    alerts = list(facts.firing)
    if question.services:
        own = {alert.id for service in question.services for alert in facts.alerts_of(service)}
        alerts = [alert for alert in alerts if alert.id in own]
    elif question.nodes:
        alerts = [alert for alert in alerts if (alert.root_node or alert.subject) in question.nodes]
    return sorted(alerts, key=is_handled)[:ALERTS_MAX]


def onset(question: Question, facts: Facts) -> list[Statement]:
    """Report when each incident began, and its steps."""
    found = []
    for alert in asked_alerts(question, facts):
        began = SPECS[alert.rule].began or f"raised the alert {alert.rule.value}"
        text = f"{alert.subject} {began} {ago(facts, alert.since_ms)}, and the alert is still firing."
        found.append(about_alert(alert, text, alert.since_ms))
        if len(alert.timeline) > 1:
            steps = "; ".join(f"{step.text} {ago(facts, step.at_ms)}" for step in alert.timeline)
            found.append(about_alert(alert, f"In order: {steps}."))
        earlier = [ago(facts, run.since_ms) for run in alert.earlier]
        text = f"It also fired {listed(earlier)}." if earlier else "No earlier occurrence is recorded."
        found.append(about_alert(alert, text))
    return found


def impact(question: Question, facts: Facts) -> list[Statement]:
    """Report what each incident breaks, and what still works."""
    found = []
    for alert in asked_alerts(question, facts):
        names = listed([name_of(service) for service in alert.services]) or alert.subject
        effect = "No effect on requests was measured." if alert.impact is None else alert.impact.text
        found.append(about_alert(alert, f"Affected: {names}. {effect}"))
        found.append(about_alert(alert, alert.headline))
    return found + working_services(facts) if found else []


def causing_change(question: Question, facts: Facts) -> list[Statement]:
    """Report whether the diagnosis blames a change. A question may name the suspect instead of what fails."""
    alerts = asked_alerts(question, facts) or facts.firing[:ALERTS_MAX]
    found = []
    for alert in alerts:
        if alert.changes and (change := alert.changes[0]).support is not ChangeSupport.UNRELATED:
            text = f"{ago(facts, change.at_ms)}, {change.text}. {verdict_of(change, alert)}"
        else:
            text = f"No deploy is known to have changed anything that bears on the failure of {alert.subject}."
        found += [about_alert(alert, text), *alert_statements(alert, has_cause=False)]

    involved = {service for alert in alerts for service in alert.services}
    involved |= {change.service for alert in alerts for change in alert.changes}
    if alerts and (cleared := [name_of(service) for service in question.services if service not in involved]):
        found.insert(0, state_statement(facts, f"No evidence points to {listed(cleared)}.", "alerts", "orca alerts"))
    return found


def next_steps(question: Question, facts: Facts) -> list[Statement]:
    """Report what to do about the most urgent alert, whether an action that was asked about helps, and what follows."""
    alerts = asked_alerts(question, facts)
    if not alerts:
        return []
    first, *later = alerts

    found = []
    for kind, (action, name) in _ACTIONS.items():
        if kind in question.change_kinds and all(remedy.action is not action for remedy in facts.remedies):
            found.append(about_alert(first, f"Orca does not advise {name} for {first.subject}."))

    if later or not question.services:
        found.append(about_alert(first, f"Look at {first.subject} first."))
    for remedy in facts.remedies[:1]:
        text = f"The proposed fix is to {remedy.text}, because {remedy.because}."
        found.append(state_statement(facts, text, first.id, f"orca alerts fix {first.id}"))
    found += alert_statements(first)
    return found + [about_alert(alert, f"After that: {alert.headline}") for alert in later]


def silencing(question: Question, facts: Facts) -> list[Statement]:
    """Give the commands that silence the most urgent alert in question, or else the question's subjects."""
    filters = [*map(name_of, question.services), *(f"--on {node}" for node in question.nodes)]
    if alerts := asked_alerts(question, facts):  # silencing a service that only suffers from it would not stop it
        filters = [name_of(alerts[0].service) if alerts[0].service else f"--rule {alerts[0].rule.value}"]

    duration = format_duration(question.span(SILENCE_S))
    found = []
    for chosen in filters or ["SERVICE"]:
        text = f"To stop all such notifications, run `orca alerts silence {chosen} --for {duration} --reason TEXT`."
        found.append(state_statement(facts, text, "how silences work", "orca alerts silences"))
    return found
