"""Build the answer to a parsed question from facts. No I/O."""

from typing import Final

from node.alerts.ask import cluster_answers, service_answers, spec_answers, troubleshooting
from node.alerts.ask.cited_statements import alert_statements
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.question_parser import KnownNames, Question, not_found
from node.alerts.ask.topics import Topic
from orca.model.ask_view import AnswerReply, Statement
from orca.model.core_api_view import Observation, ServiceView
from orca.model.ids import display_name

STATEMENTS_MAX: Final = 16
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
    "can I lose a node?",
    "is everything ok?",
)
_TROUBLE: Final = frozenset({Topic.HEALTH, Topic.DOWN, Topic.SLOW, Topic.ERRORS, Topic.RESTARTS, Topic.FIX})
_FROM_SPEC: Final = {
    Topic.SETTINGS: spec_answers.settings,
    Topic.STORAGE: spec_answers.storage,
    Topic.DEPENDENCIES: spec_answers.dependencies,
}
_OF_NODES: Final = frozenset({Topic.SPACE, Topic.CERTIFICATES})


def unanswered(text: str, question: Question, known: KnownNames, observation: Observation) -> AnswerReply | None:
    """Return the response for a question that cannot be answered, or None if facts should be gathered."""
    if question.unknown:
        reason = not_found(question.unknown, known)
    elif question.topic is None and not text.strip():
        reason = "the question is empty"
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
    found = _statements(question, question.topic, facts)
    # Whatever was asked, a failing service must not look fine.
    alerts = [one for service in question.services for one in facts.alerts_of(service)][: troubleshooting.ALERTS_MAX]
    warnings = [one for alert in alerts for one in alert_statements(alert, has_cause=False)]
    shown = list({one.text: one for one in found}.values())[: STATEMENTS_MAX - len(warnings)]
    unlike = tuple({one.text: one for one in (*shown, *warnings)}.values())
    reason = "" if unlike else "no data is available on that topic"
    return AnswerReply(
        observation=observation,
        question=text,
        topic=question.topic.value,
        about=(*(display_name(one) for one in question.services), *question.nodes),
        statements=unlike,
        reason=reason,
        left_out=question.left_out,
    )


def _statements(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    if topic is Topic.LEADER:
        return cluster_answers.leader(facts)
    if topic is Topic.TOLERANCE:
        return cluster_answers.tolerance(facts)
    if topic is Topic.GPU:
        return cluster_answers.gpus(question, facts)
    if topic in _OF_NODES:
        return cluster_answers.node_usage(question, facts, topic)
    if topic in {Topic.AUTHOR, Topic.CHANGES}:
        return _histories(question, topic, facts)
    if not question.services:
        return _cluster_statements(question, topic, facts)
    views = (facts.service(one) for one in question.services)
    return [one for view in views if view is not None for one in _service_statements(question, facts, view)]


def _service_statements(question: Question, facts: Facts, service: ServiceView) -> list[Statement]:
    if question.topic in _TROUBLE:
        return troubleshooting.diagnose_service(question, facts, service)
    if question.topic is Topic.LOGS:
        return troubleshooting.logs(facts, service.id)
    if question.topic is Topic.TRAFFIC:
        return troubleshooting.traffic(facts, service.id, question.span(troubleshooting.SPAN_S))
    if question.topic in _FROM_SPEC and service.id in facts.specs:
        return _FROM_SPEC[question.topic](facts, facts.specs[service.id])
    return service_answers.describe_service(question, facts, service)


def _histories(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    found: list[Statement] = []
    for service in question.services or (None,):
        if topic is Topic.AUTHOR:
            found += service_answers.authors(facts, service, question.span_s)
        else:
            view = None if service is None else facts.service(service)
            found += [] if view is None else service_answers.last_rollout(facts, view)
            found += service_answers.changes(facts, service, question.span(service_answers.CHANGED_S))
    return found


def _cluster_statements(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    """Answer a question that names no service."""
    if topic in {Topic.MEMORY, Topic.CPU}:
        busiest = [] if question.nodes else cluster_answers.top_consumers(question, facts, topic)
        return cluster_answers.node_usage(question, facts, topic) + busiest
    if question.nodes or topic is Topic.NODES:
        return cluster_answers.describe_nodes(question, facts)
    if topic in _TROUBLE or topic is Topic.LOGS:
        return troubleshooting.diagnose_cluster(question, facts)
    if topic in {Topic.COPIES, Topic.SERVICES}:
        return cluster_answers.counts(facts) + cluster_answers.service_list(facts)
    if topic is Topic.VERSION:
        return cluster_answers.versions(facts)
    if topic is Topic.PLACEMENT:
        unwell = [one for one in facts.services if troubleshooting.is_degraded(one)]
        return [
            one for service in unwell for one in troubleshooting.readiness(facts, service)
        ] or troubleshooting.diagnose_cluster(question, facts)
    # "Since when?" is about the incident, if there is one.
    failing = [one for one in facts.services if topic is Topic.SINCE and facts.alerts_of(one.id)]
    shown = slice(-1, None) if failing else slice(1)
    services = (failing or facts.services)[:STATEMENTS_MAX]
    return [one for service in services for one in _service_statements(question, facts, service)[shown]]


def _examples(known: KnownNames) -> tuple[str, ...]:
    """Return the example questions, using the name of an existing service."""
    name = next((display_name(one.id) for one in known.services), "web")
    return tuple(one.replace("web", name) for one in EXAMPLES)
