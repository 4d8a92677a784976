"""Ask the local model which read-only query answers a question. No I/O."""

from typing import Final

from msgspec.structs import replace

from node.alerts.ask.question_parser import Question
from node.alerts.ask.topics import GENERAL, ChangeKind, Topic
from node.alerts.local_model.grammar import one_of
from node.alerts.local_model.messages import Completion

QUESTION_CHARACTERS_MAX: Final = 200
_QUERIES: Final[tuple[tuple[str, Topic | None, str], ...]] = (
    ("problem", Topic.DOWN, "why can nobody pay"),
    ("memory", Topic.MEMORY, "who is the RAM hog"),
    ("changes", Topic.CHANGES, "did anyone mess with blog"),
    ("advice", Topic.FIX, "what is my best move"),
    ("location", Topic.WHERE, "where does billing live"),
    ("latency", Topic.SLOW, "pages take forever"),
    ("offtopic", None, "tell me a joke"),
    ("impact", Topic.IMPACT, "do buyers notice it"),
    ("address", Topic.ADDRESS, "how do I open blog in a browser"),
    ("logs", Topic.LOGS, "what is worker printing"),
    ("version", Topic.VERSION, "which build is live"),
    ("regression", Topic.CAUSE, "is my commit behind this"),
    ("replicas", Topic.REPLICAS, "how many pods has billing got"),
    ("cpu", Topic.CPU, "is the machine maxed out"),
    ("dependencies", Topic.DEPENDENCIES, "what does billing need"),
    ("restarts", Topic.RESTARTS, "does worker keep falling over"),
    ("disk", Topic.SPACE, "is the drive filling up"),
    ("settings", Topic.SETTINGS, "how is blog set up"),
    ("maintenance", Topic.TOLERANCE, "is it safe to unplug a server"),
    ("when", Topic.SINCE, "when did this kick off"),
    ("health", Topic.HEALTH, "is worker keeping up with its backlog"),
    ("advice", Topic.FIX, "which one needs me most"),
    ("traffic", Topic.TRAFFIC, "how many hits do we get"),
    ("backups", Topic.BACKUPS, "have we got a recent dump"),
    ("list", Topic.SERVICES, "what have we got deployed"),
    ("problem", Topic.DOWN, "anything on fire, or can I sleep"),
    ("offtopic", None, "what does hosting cost"),
    ("health", Topic.HEALTH, "is billing behaving"),
)
"""Each query's label, topic and an example question."""
_PREFIX: Final = "Choose the query that answers each question of an on-call engineer.\n\n" + "".join(
    f"Q: {example}\nQuery: {label}\n" for label, _, example in _QUERIES
)


def needs_model(text: str, question: Question) -> bool:
    """Return whether the rules found no topic, or words that they do not know."""
    return question.is_fallback and bool(text.strip()) and not question.unknown


def with_topic(question: Question, topic: Topic | None) -> Question:
    """Add the model's choice to the topics that the keywords gave."""
    # A warning about the loss of a node would alarm someone who mentioned none.
    mentions_node = bool(question.nodes) or ChangeKind.NODE in question.change_kinds
    if topic is None or (topic is Topic.TOLERANCE and not mentions_node):
        return question

    # A specific keyword is as reliable as a small model, so the answer covers both.
    if question.topic is None or question.topic in GENERAL:
        return replace(question, topic=topic, is_guessed=True)
    return replace(question, more_topics=(*question.more_topics, topic), is_guessed=True)


def topic_request(question: str) -> Completion:
    """Return the request that chooses the query for `question`."""
    prompt = f"Q: {' '.join(question.split())[:QUESTION_CHARACTERS_MAX]}\nQuery:"
    grammar = f"root ::= {one_of(f' {label}' for label, _, _ in _QUERIES)}"
    return Completion(prefix=_PREFIX, prompt=prompt, grammar=grammar, tokens_max=8)


def chosen_topic(response: str) -> Topic | None:
    """Return the topic that the model chose, or None if no query fits."""
    return next((topic for label, topic, _ in _QUERIES if label == response.strip()), None)
