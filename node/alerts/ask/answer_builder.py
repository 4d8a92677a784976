"""Build the answer to a parsed question from facts. No I/O."""

from collections.abc import Callable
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
from node.alerts.ask.cited_statements import alert_statements, listed, state_statement
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.question_parser import Question, not_found
from node.alerts.ask.sources import sources_of
from node.alerts.ask.subjects import KnownNames
from node.alerts.ask.topics import HISTORY, TROUBLE, Topic
from node.core.redaction import quotable
from orca.model.ask_view import AnswerReply, Statement
from orca.model.core_api_view import Observation, ServiceView
from orca.model.ids import display_name

STATEMENTS_MAX: Final = 16
"""The limit for each topic of a question."""
EXAMPLES: Final = (
    "why is web slow?",
    "why does web restart?",
    "what changed since yesterday?",
    "who deployed web?",
    "where does web run?",
    "why is web not placed?",
    "how much memory does web use?",
    "which nodes have little disk space?",
    "what does web depend on?",
    "are the backups ok?",
    "can I lose a node?",
    "what should I do first?",
    "is everything ok?",
)
_GUESSED: Final = (
    "This is the closest answer that Orca has. It cannot see what waits in an app's queues, business figures such as "
    "sales, or the state of outside providers."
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


def unanswered(text: str, question: Question, known: KnownNames, observation: Observation) -> AnswerReply | None:
    """Return the response for a question that cannot be answered, or None if facts should be gathered."""
    if question.unknown:
        reason = not_found(question.unknown, known)
    elif question.topic is None and not text.strip():
        reason = "the question is empty"
    elif question.topic is None and question.left_out:
        reason = f"Orca does not understand “{quotable(', '.join(question.left_out))}”; ask in other words"
    elif question.topic is None:
        reason = "the question was not recognized"
    else:
        return None
    examples = () if question.unknown else _examples(known)
    return AnswerReply(
        observation=observation, question=text, reason=reason, left_out=question.left_out, examples=examples
    )


def answer(text: str, question: Question, facts: Facts, observation: Observation) -> AnswerReply:
    """Answer a question that has a topic."""
    assert question.topic is not None, "only questions with a topic are answered"
    found = _preface(question, facts)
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
    if question.is_guessed and not question.services:  # a wrong guess must not hide the incident
        alerts = {alert.id: alert for alert in incident_answers.asked_alerts(question, facts)}
    found += [
        one for alert in list(alerts.values())[:STATEMENTS_MAX] for one in alert_statements(alert, has_cause=False)
    ]
    unlike = tuple({one.text: one for one in found}.values())
    reason = "" if unlike else "no data is available on that topic"
    return AnswerReply(
        observation=observation,
        question=text,
        topic=question.topic.value,
        about=(*(display_name(one) for one in question.services), *question.nodes),
        statements=unlike,
        reason=reason,
        left_out=(*question.ignored, *(one for one in question.left_out if one not in " ".join(question.ignored))),
    )


def _preface(question: Question, facts: Facts) -> list[Statement]:
    """Say how the question's words were taken, wherever the answer could otherwise mislead."""
    texts = [
        f"“{word}” can mean {listed([display_name(one) for one in services])}."
        for word, services in question.ambiguous.items()
    ]
    texts += [f"{display_name(one)} is no longer deployed." for one in question.services if facts.service(one) is None]
    if question.left_out:
        texts.append(f"Not checked: “{quotable(' '.join(question.left_out))}”, which Orca does not recognize.")
    if question.is_guessed:
        texts.append(_GUESSED)
    return [state_statement(facts, text, "services", "orca ls") for text in texts]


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


def _examples(known: KnownNames) -> tuple[str, ...]:
    """Return the example questions, using the name of an existing service."""
    name = next((display_name(one.id) for one in known.services), "web")
    return tuple(one.replace("web", name) for one in EXAMPLES)
