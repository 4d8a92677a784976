"""Ask the local model which read-only query answers a question. No I/O."""

from typing import Final

import msgspec

from node.alerts.ask.question_parser import Question
from node.alerts.ask.topics import Topic
from node.alerts.local_model.grammar import one_of
from node.alerts.local_model.messages import Completion

QUESTION_CHARACTERS_MAX: Final = 200
_QUERIES: Final[tuple[tuple[str, Topic | None, str], ...]] = (
    ("problems", Topic.DOWN, "people complain that checkout is dead"),
    ("memory", Topic.MEMORY, "who is the biggest RAM hog"),
    ("changes", Topic.CHANGES, "did anyone ship something this morning"),
    ("fix", Topic.FIX, "what should I do now"),
    ("location", Topic.WHERE, "which box is billing on"),
    ("latency", Topic.SLOW, "pages take forever"),
    ("unrelated", None, "tell me a joke"),
    ("address", Topic.ADDRESS, "how do I open blog in a browser"),
    ("logs", Topic.LOGS, "what is worker printing"),
    ("version", Topic.VERSION, "which build of blog is live"),
    ("replicas", Topic.REPLICAS, "how many of billing have we got"),
    ("cpu", Topic.CPU, "what keeps the processor busy"),
    ("dependencies", Topic.DEPENDENCIES, "what does billing talk to"),
    ("restarts", Topic.RESTARTS, "is worker bouncing"),
    ("disk", Topic.SPACE, "is the drive filling up"),
    ("settings", Topic.SETTINGS, "how is blog set up"),
    ("redundancy", Topic.TOLERANCE, "is it safe to unplug a server"),
    ("uptime", Topic.SINCE, "for how long has this been going on"),
    ("list", Topic.SERVICES, "what have we got deployed"),
    ("health", Topic.HEALTH, "is billing happy"),
)
"""Each query's label, topic and an example question."""
_GENERAL: Final = frozenset({Topic.HEALTH, Topic.NODES})
_PREFIX: Final = "Choose the query that answers each question about a server cluster.\n\n" + "".join(
    f"Q: {example}\nQuery: {label}\n\n" for label, _, example in _QUERIES
)


def needs_model(text: str, question: Question) -> bool:
    """Return whether keywords found no topic, or only the most general one in a question with unknown words."""
    is_vague = question.topic is None or (question.topic in _GENERAL and bool(question.left_out))
    return is_vague and bool(text.strip()) and not question.unknown


def with_topic(question: Question, topic: Topic | None) -> Question:
    """Apply the model's choice. Without one, a question that names a service is about its health."""
    if topic is not None:
        # A general check does not cover a thing that only the model has a word for.
        unchecked = question.left_out if topic in {Topic.HEALTH, Topic.DOWN} else ()
        return msgspec.structs.replace(question, topic=topic, left_out=unchecked)
    is_about_health = question.topic is None and bool(question.services or question.nodes)
    return msgspec.structs.replace(question, topic=Topic.HEALTH) if is_about_health else question


def topic_request(question: str) -> Completion:
    """Return the request that chooses the query for `question`."""
    prompt = f"Q: {' '.join(question.split())[:QUESTION_CHARACTERS_MAX]}\nQuery:"
    grammar = f"root ::= {one_of(f' {label}' for label, _, _ in _QUERIES)}"
    return Completion(prefix=_PREFIX, prompt=prompt, grammar=grammar, tokens_max=8)


def chosen_topic(response: str) -> Topic | None:
    """Return the topic that the model chose, or None if no query fits."""
    return next((topic for label, topic, _ in _QUERIES if label == response.strip()), None)
