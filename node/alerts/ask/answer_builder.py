"""Build the answer to a parsed question from facts. No I/O."""

from collections.abc import Callable, Sequence
from typing import Final

from msgspec.structs import replace

from node.alerts.ask import (
    change_answers,
    cluster_answers,
    data_answers,
    domain_answers,
    host_answers,
    incident_answers,
    job_answers,
    service_answers,
    spec_answers,
    troubleshooting,
)
from node.alerts.ask.cited_statements import about_alert, alert_statements, listed, state_statement
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.question_parser import Question
from node.alerts.ask.sources import sources_of
from node.alerts.ask.topics import HISTORY, OF_ONE_SERVICE, TROUBLE, Topic
from node.core.secrets.redaction import quotable
from orca.model.alerts.ask import AnswerReply, Statement
from orca.model.ids import display_name
from orca.model.observation import Observation
from orca.model.services.views import ServiceView

STATEMENTS_MAX: Final = 16
"""The limit for each topic of a question."""
EXAMPLES: Final = (
    "why is web slow?",
    "what changed since yesterday?",
    "are the backups ok?",
    "can I lose a node?",
    "what should I do first?",
)
_FROM_SPEC: Final = {
    Topic.SETTINGS: spec_answers.settings,
    Topic.DEPENDENCIES: spec_answers.dependencies,
}
_OF_INCIDENTS: Final = {
    Topic.CAUSE: incident_answers.causing_change,
    Topic.FIX: incident_answers.next_steps,
    Topic.IMPACT: incident_answers.impact,
    Topic.SINCE: incident_answers.onset,
}
"""Without a firing alert, these topics get the general answers."""
_CHECKS: Final[dict[Topic, Callable[[Question, Facts], list[Statement]]]] = {
    Topic.BACKUPS: data_answers.backups,
    Topic.CLOCK: host_answers.clocks,
    Topic.DOMAINS: domain_answers.domains,
    Topic.GPU: cluster_answers.gpus,
    Topic.JOBS: job_answers.jobs,
    Topic.NETWORK: host_answers.network,
    Topic.NOTIFICATIONS: cluster_answers.notifications,
    Topic.REPLICATION: data_answers.replication,
    Topic.ROLLBACK_DATA: data_answers.after_rollback,
    Topic.RUNTIME: host_answers.runtimes,
    Topic.SECRETS: data_answers.secrets,
    Topic.SILENCE: incident_answers.silencing,
    Topic.SPACE: host_answers.disks,
    Topic.STORAGE: data_answers.volumes,
    Topic.TOLERANCE: cluster_answers.tolerance,
}


def answer(text: str, question: Question, facts: Facts, observation: Observation) -> AnswerReply:
    """Answer each topic of a question."""
    removed = [display_name(service) for service in question.services if facts.service(service) is None]
    found = [state_statement(facts, f"{name} is no longer deployed.", "services", "orca ls") for name in removed]
    for topic in question.topics:
        own = list({one.text: one for one in _statements(replace(question, topic=topic), topic, facts)}.values())
        found += own[:STATEMENTS_MAX]
        if len(own) > STATEMENTS_MAX:
            more = f"Statements not listed: {len(own) - STATEMENTS_MAX}."
            found.append(state_statement(facts, more, topic.value, own[STATEMENTS_MAX].command))
    for source in [one for one in sources_of(question) if getattr(facts, one.field) is None]:
        why = facts.unread.get(source, "there is no data")
        found.append(state_statement(facts, f"Not checked: {source.what}, because {why}.", "no data", source.command))
    # Whatever was asked, a failing service must not look fine.
    alerts = {
        one.id: one for service in (*question.services, *question.more_services) for one in facts.alerts_of(service)
    }
    found += [
        one for alert in list(alerts.values())[:STATEMENTS_MAX] for one in alert_statements(alert, has_cause=False)
    ]

    # A subject that was only assumed, or a fallback, must not hide the incident that was meant.
    may_be_too_narrow = question.subject_source or (question.is_fallback and question.services)
    if may_be_too_narrow and not OF_ONE_SERVICE.issuperset(question.topics):
        others = [alert for alert in facts.firing if alert.id not in alerts][: incident_answers.ALERTS_MAX]
        found += [about_alert(alert, f"Also firing: {alert.headline}") for alert in others]
    return reply_with(found, text, question, facts, observation)


def reply_with(
    found: Sequence[Statement], text: str, question: Question, facts: Facts, observation: Observation
) -> AnswerReply:
    """Return the reply that has the statements `found`, after those that say how the question was understood."""
    about = (*map(display_name, question.services), *question.nodes)
    subject = listed([*about, *question.secrets]) or "the cluster"
    reason = _reason(question)

    notes = []
    if question.is_guessed:
        notes.append(f"{reason} The language model chose the closest query, so this may answer another question.")
    elif reason:
        notes.append(reason)
    if question.is_fallback:
        topics = ", ".join(topic.value for topic in question.topics)
        notes.append(f"As a fallback, this is what Orca sees of {subject} ({topics}).")
    if question.subject_source:
        notes.append(f"The subject, {subject}, is taken from {question.subject_source}.")
    if question.ignored:
        notes.append(f"Not answered: “{', '.join(question.ignored)}”.")
    preface = [state_statement(facts, " ".join(notes), "the question", "orca ask --help")] if notes else []

    if not (found or reason):
        reason = "no data is available on that topic"
    example_name = next((display_name(service.id) for service in facts.services), "web")
    return AnswerReply(
        observation=observation,
        question=text,
        topic="" if question.topic is None else question.topic.value,
        about=about,
        statements=tuple({statement.text: statement for statement in (*preface, *found)}.values()),
        reason="" if question.is_guessed else reason,
        left_out=(*question.ignored, *question.left_out),
        examples=() if question.topic else tuple(example.replace("web", example_name) for example in EXAMPLES),
    )


def _reason(question: Question) -> str:
    """Return the sentences that say why the answer is a fallback, or "" if it is not one."""
    if question.unknown:
        suggestion = f" Did you mean {' or '.join(question.similar_names[:3])}?" if question.similar_names else ""
        return f"Orca knows no service, replica or node as “{quotable(', '.join(question.unknown))}”.{suggestion}"
    if question.left_out:
        what = "to this question" if question.topic is None else "about that"
        return f"Orca does not know “{quotable(', '.join(question.left_out))}”, and has no answer {what}."
    return "Orca has no answer to this question." if question.is_fallback else ""


def _statements(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    if topic is Topic.LEADER:
        named = [one for one in facts.services if one.id in question.services]
        primaries = [one for service in named for one in data_answers.postgres(facts, service)]
        return primaries or cluster_answers.leader(facts)
    if topic in _OF_INCIDENTS and (found := _OF_INCIDENTS[topic](question, facts)):
        return found
    if topic in _CHECKS:
        return _CHECKS[topic](question, facts)
    if topic is Topic.CERTIFICATES:
        found = [] if question.nodes else domain_answers.certificates(question, facts)
        return found if found and question.services else found + cluster_answers.node_usage(question, facts, topic)
    views = list(filter(None, map(facts.service, question.services)))
    if topic in HISTORY or (question.services and not views):
        rollouts = views if topic is Topic.CHANGES and len(views) == 1 else []
        outcomes = [one for view in rollouts for one in service_answers.last_rollout(facts, view)]
        if topic is Topic.CHANGES and any(alert.blamed_change for alert in facts.firing):
            outcomes += incident_answers.causing_change(question, facts)  # it may not be among those listed
        return change_answers.changes(question, facts) + outcomes
    if not views:
        return _cluster_statements(question, topic, facts)
    found = [
        one for view in views for one in _service_statements(question, facts, view)[: STATEMENTS_MAX // len(views)]
    ]
    if question.more_services:
        text = f"Checked only for alerts: {listed([display_name(one) for one in question.more_services])}."
        found.append(state_statement(facts, text, "firing alerts", "orca ls"))
    return found + (cluster_answers.describe_nodes(question, facts) if question.nodes and topic in TROUBLE else [])


def _service_statements(question: Question, facts: Facts, service: ServiceView) -> list[Statement]:
    if question.topic in TROUBLE:
        return troubleshooting.diagnose_service(question, facts, service)
    if question.topic is Topic.LOGS:
        return troubleshooting.logs(facts, service.id)
    if question.topic is Topic.TRAFFIC:
        return troubleshooting.traffic(facts, service.id, question.span(troubleshooting.SPAN_S))
    if question.topic in _FROM_SPEC and service.id in facts.specs:
        return _FROM_SPEC[question.topic](facts, facts.specs[service.id])
    return service_answers.describe_service(question, facts, service)


def _cluster_statements(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    """Answer a question that names no service."""
    if topic in {Topic.MEMORY, Topic.CPU}:
        busiest = [] if question.nodes else cluster_answers.top_consumers(question, facts, topic)
        return cluster_answers.node_usage(question, facts, topic) + busiest
    if question.nodes or topic is Topic.NODES:
        return cluster_answers.describe_nodes(question, facts)
    if topic in TROUBLE or topic is Topic.LOGS:
        return troubleshooting.diagnose_cluster(question, facts)
    if topic in {Topic.REPLICAS, Topic.SERVICES}:
        return cluster_answers.counts(facts) + cluster_answers.service_list(facts)
    if topic is Topic.VERSION:
        return cluster_answers.versions(facts)
    if topic is Topic.PLACEMENT:
        unwell = [one for one in facts.services if troubleshooting.is_degraded(one)]
        return [
            one for service in unwell for one in troubleshooting.readiness(facts, service)
        ] or troubleshooting.diagnose_cluster(question, facts)
    services = facts.services[:STATEMENTS_MAX]
    return [one for service in services for one in _service_statements(question, facts, service)[:1]]
