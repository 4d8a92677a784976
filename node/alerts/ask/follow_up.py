"""Complete a question such as "and its logs?" or "what about redis?" from the earlier ones. No I/O."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from node.alerts.ask.question_parser import Question, parse_question
from node.alerts.ask.subjects import KnownNames
from node.alerts.ask.topics import OF_ONE_SERVICE, THINGS, Topic, supposes_node_loss

_CONTINUATION: Final = re.compile(
    r"(?i)^\W*(?:(?:ok(?:ay)?|so|but)\W+)?(?:and\W+)?(?:(?:what|how) about|same for|and)\b"
    r"|^\W*(?:(?:ok(?:ay)?|now|then|also)\W+)+(?=(?:for |the )*(?!what)\S+$)"
)
_PRONOUN: Final = re.compile(r"(?i)\b(?:it|its|it's|that|this|they|them|their|those)\b|\bthere\W*$")
_OBJECT: Final = re.compile(r"(?i)(?<!\bis )\bit\b(?!')")
_WHOLE_CLUSTER: Final = re.compile(
    r"(?i)\b(?:everything|cluster|services|nodes|else|other|most|first(?=\W*$)|"
    r"(?<!this )(?<!it )all(?! (?:the |its )?(?:requests|replicas))|"
    r"anything(?! changed?\b| in\b)|(?:which|what) service)\b|^\W*what'?s? (?:is )?(?:wrong|broken|running)"
)
_POINTS_BACK: Final = re.compile(r"(?i)\b(?:its|their|(?:with|on|in|to|of|for|about) (?:it|them))\b")
_WHAT_ELSE: Final = re.compile(r"(?i)\b(?:else|other \w+) (?:does|did|will|would|uses?|needs?) (?:it|that|this)\b")
_EARLIER: Final = re.compile(r"(?i)\b(?:before|earlier|previous)\b")
_REVISED: Final = frozenset({Topic.VERSION, Topic.SETTINGS, Topic.REPLICAS})
"""The earlier values of these are in the list of changes."""
_OWN_SUBJECT: Final = (THINGS - {Topic.MEMORY, Topic.CPU}) | {Topic.SERVICES, Topic.TOLERANCE}
"""A question such as "are the backups ok?" needs no subject."""
_FRAGMENT_WORDS_MAX: Final = 3
"""A question as short as "since when?" does not stand on its own."""
_SOURCE: Final = "an earlier question"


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
            return msgspec.structs.replace(parse_question(named, known), subject_source=_SOURCE)
    rest, is_continuation = _CONTINUATION.subn("", text, count=1)
    found = parse_question(rest if is_continuation else text, known)
    if found.services or found.nodes or found.secrets:
        has_no_topic = found.topic is None or found.is_topic_implied
        return (
            msgspec.structs.replace(found, topic=last.topic, change_kinds=last.change_kinds)
            if has_no_topic and last.topic and is_continuation
            else found
        )
    if found.unknown or not _keeps_subject(found, text, is_continuation=bool(is_continuation)):
        return found
    topic = found.topic or (last.topic if found.span_s is not None else None)
    if found.topic is None and last.topic in _REVISED and _EARLIER.search(text):
        topic = Topic.CHANGES
    if topic is Topic.NODES and last.services:
        topic = Topic.WHERE
    return msgspec.structs.replace(
        found,
        topic=topic,
        wants_summary=found.wants_summary if found.topic else last.wants_summary,
        refers_back=bool(_PRONOUN.search(text)),
        services=last.services,
        subject_source=_SOURCE if last.services or last.nodes or last.secrets else "",
        nodes=last.nodes,
        more_services=last.more_services,
        domains=last.domains,
        secrets=last.secrets,
    )


def _keeps_subject(found: Question, text: str, *, is_continuation: bool) -> bool:
    """Return whether a question that names nothing is about the subject of the previous one."""
    if _POINTS_BACK.search(text) or _WHAT_ELSE.search(text):
        return True
    if _WHOLE_CLUSTER.search(text) or (found.is_summary and not is_continuation):
        return False
    has_pronoun = _PRONOUN.search(text.casefold().replace(found.prediction, ""))  # not the "it" of "is it safe"
    if is_continuation or has_pronoun or found.topic in OF_ONE_SERVICE:
        return True

    # In doubt, the whole cluster is meant: that answer includes the subject, while a narrow one hides the rest.
    # In "is checkout down?", the unknown word may be a subject of its own.
    is_fragment = len(text.split()) <= _FRAGMENT_WORDS_MAX
    return is_fragment and not found.left_out and found.topic not in _OWN_SUBJECT
