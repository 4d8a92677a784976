"""Build the answer to a parsed question from facts. No I/O."""

from typing import Final

from node.alerts.ask import cluster_answers, service_answers, troubleshooting
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.question_parser import KnownNames, Question, not_found
from node.alerts.ask.topics import Topic
from orca.model.ask_view import AnswerReply, Statement
from orca.model.core_api_view import Observation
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
    "is everything ok?",
)
_TROUBLE: Final = frozenset({Topic.HEALTH, Topic.DOWN, Topic.SLOW, Topic.ERRORS, Topic.RESTARTS})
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
    unlike = tuple({one.text: one for one in found}.values())[:STATEMENTS_MAX]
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
    if topic is Topic.GPU:
        return cluster_answers.gpus(question, facts)
    if topic in _OF_NODES:
        return cluster_answers.node_usage(question, facts, topic)
    if topic in {Topic.AUTHOR, Topic.CHANGES}:
        return _histories(question, topic, facts)
    if not question.services:
        return _cluster_statements(question, topic, facts)
    found: list[Statement] = []
    for service in question.services:
        view = facts.service(service)
        if view is not None:
            of_service = troubleshooting.diagnose_service if topic in _TROUBLE else service_answers.describe_service
            found += of_service(question, facts, view)
    return found


def _histories(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    found: list[Statement] = []
    for service in question.services or (None,):
        if topic is Topic.AUTHOR:
            found += service_answers.authors(facts, service, question.span_s)
        else:
            found += service_answers.changes(facts, service, question.span(service_answers.CHANGED_S))
    return found


def _cluster_statements(question: Question, topic: Topic, facts: Facts) -> list[Statement]:
    """Answer a question that names no service."""
    if topic in {Topic.MEMORY, Topic.CPU}:
        busiest = [] if question.nodes else cluster_answers.top_consumers(question, facts, topic)
        return cluster_answers.node_usage(question, facts, topic) + busiest
    if question.nodes or topic is Topic.NODES:
        return cluster_answers.describe_nodes(question, facts)
    if topic in _TROUBLE:
        return troubleshooting.diagnose_cluster(question, facts)
    if topic is Topic.COPIES:
        return cluster_answers.counts(facts)
    if topic is Topic.VERSION:
        return cluster_answers.versions(facts)
    if topic is Topic.PLACEMENT:
        unwell = [one for one in facts.services if troubleshooting.is_degraded(one)]
        return [
            one for service in unwell for one in troubleshooting.readiness(facts, service)
        ] or troubleshooting.diagnose_cluster(question, facts)
    of_service = service_answers.describe_service
    return [one for service in facts.services[:STATEMENTS_MAX] for one in of_service(question, facts, service)[:1]]


def _examples(known: KnownNames) -> tuple[str, ...]:
    """Return the example questions, using the name of an existing service."""
    name = next((display_name(one.id) for one in known.services), "web")
    return tuple(one.replace("web", name) for one in EXAMPLES)
