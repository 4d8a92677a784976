"""Complete a question such as "and its logs?" or "what about redis?" from the earlier ones. No I/O."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from node.alerts.ask.question_parser import Question, parse_question
from node.alerts.ask.subjects import KnownNames
from node.alerts.ask.topics import THINGS, Topic, supposes_node_loss

_CONTINUATION: Final = re.compile(
    r"(?i)^\W*(?:(?:ok(?:ay)?|so|but)\W+)?(?:and\W+)?(?:(?:what|how) about|same for|and)\b"
)
_PRONOUN: Final = re.compile(r"(?i)\b(?:it|its|it's|that|this|they|them|their|there|those)\b")
_OBJECT: Final = re.compile(r"(?i)(?<!\bis )\bit\b(?!')")
_WHOLE_CLUSTER: Final = re.compile(
    r"(?i)\b(?:everything|anything|cluster|services|nodes|else|all|(?:which|what) service)\b|^\W*what'?s? (?:is )?"
    r"(?:wrong|broken|changed|running)"
)
_SHORT_WORDS: Final = 4
"""A question this short, such as "since when?", continues the subject."""


def parse_conversation(earlier: Sequence[str], text: str, known: KnownNames) -> Question:
    """Parse `text`, which follows the `earlier` questions."""
    last = Question()
    for one in earlier:
        found = _continued(last, one, known)
        last = last if found.unknown else found
    return _continued(last, text, known)


def _continued(last: Question, text: str, known: KnownNames) -> Question:
    if len(last.nodes) == 1 and not last.services:  # "can I restart it?"
        named = _OBJECT.sub(lambda _: last.nodes[0], text)
        if named != text and supposes_node_loss(_OBJECT.sub("node", text).casefold()):
            return parse_question(named, known)
    rest, is_continuation = _CONTINUATION.subn("", text, count=1)
    found = parse_question(rest if is_continuation else text, known)
    if found.services or found.nodes or found.secrets:
        has_no_topic = found.topic is None or found.is_topic_implied
        return (
            msgspec.structs.replace(found, topic=last.topic, change_kinds=last.change_kinds)
            if has_no_topic and last.topic and is_continuation
            else found
        )
    refers_back = is_continuation or _PRONOUN.search(text) or len(text.split()) <= _SHORT_WORDS
    if found.topic in THINGS - {Topic.MEMORY, Topic.CPU} and not (is_continuation or _PRONOUN.search(text)):
        return found  # "are the backups ok?" is short, but has its own subject
    if found.unknown or not refers_back or _WHOLE_CLUSTER.search(text):
        return found
    topic = found.topic or (last.topic if found.span_s is not None else None)
    if topic is Topic.NODES and last.services:
        topic = Topic.WHERE
    return msgspec.structs.replace(
        found,
        topic=topic,
        services=last.services,
        replicas=last.replicas,
        nodes=last.nodes,
        more_services=last.more_services,
        domains=last.domains,
        secrets=last.secrets,
    )
