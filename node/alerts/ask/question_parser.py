"""Parse a question into names, a time range and one topic from a fixed list. No I/O."""

import difflib
import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from node.alerts.ask.service_terms import terms_of
from node.alerts.ask.topics import BEFORE_A_NAME, KEYWORDS, STOP_WORDS, Topic, topic_of
from orca.model.core_api_view import ServiceView
from orca.model.ids import AllocationId, NodeId, ServiceId, display_name, split_service_id
from orca.model.spec import ServiceSpec
from orca.model.units import format_duration, parse_duration_s

QUESTION_CHARACTERS_MAX: Final = 500
SUBJECTS_MAX: Final = 5
"""Subjects beyond this are reported as ignored, to keep the answer readable."""
SPAN_S_MAX: Final = 7 * 86_400
COMPARED_MAX: Final = 5
"""Words checked for misspellings. Each takes about 30 ms against 2,000 names."""
_TYPO_LETTERS_MIN: Final = 5
_TYPO_SIMILARITY: Final = 0.83
_NAME_SIMILARITY: Final = 0.65
_HOUR: Final = 3600
_DAY: Final = 86_400


_WORD: Final = re.compile(r"[^\s\"`,;!?()<>{}\[\]|“”„]+")
_UNITS: Final = {"minute": 60, "min": 60, "hour": _HOUR, "day": _DAY, "week": 7 * _DAY, "second": 1}
_NUMBERS: Final = {"a": 1, "an": 1, "the": 1, "last": 1, "past": 1, "one": 1, "two": 2, "three": 3, "few": 3, "ten": 10}
_SPAN: Final = re.compile(
    rf"\b(\d{{1,6}}|{'|'.join(_NUMBERS)}) ?({'|'.join(_UNITS)})s?\b(?: ago\b)?"
    r"|\b(today|tonight|this morning|this afternoon|this evening|yesterday|last night|lately|recently|just now)\b"
)
_DAYS: Final = {"yesterday": 2 * _DAY, "last night": _DAY, "lately": _DAY, "recently": _DAY, "just now": _HOUR}
_NUMBER: Final = re.compile(r"\d{1,3}(?:[./]\d{1,3})?%?")
_SHORT_SPAN: Final = re.compile(r"\d{1,6}(?:m|h|d|min)")


class KnownNames(msgspec.Struct, frozen=True, kw_only=True):
    """The names that a question may use: the services visible to the caller, and the nodes."""

    services: tuple[ServiceView, ...] = ()
    nodes: Mapping[str, NodeId | None] = {}
    specs: Mapping[ServiceId, ServiceSpec] = {}


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed question. `span_s` is None if it has no time range. If `unknown` names remain, it is not answered."""

    topic: Topic | None = None
    services: tuple[ServiceId, ...] = ()
    copies: tuple[AllocationId, ...] = ()
    nodes: tuple[str, ...] = ()
    span_s: int | None = None
    unknown: tuple[str, ...] = ()
    left_out: tuple[str, ...] = ()
    is_topic_implied: bool = False
    """No keyword gives the topic: the question only names something."""

    def span(self, usual_s: int) -> int:
        """Return the question's time range, or the default `usual_s`."""
        return usual_s if self.span_s is None else min(self.span_s, SPAN_S_MAX)


class _Names:
    """An index of services, replicas and nodes by lower-case name."""

    def __init__(self, known: KnownNames) -> None:
        self.services: dict[str, list[ServiceId]] = {}
        self.copies: dict[str, tuple[ServiceId, AllocationId]] = {}
        self.nodes = {name.casefold(): name for name in known.nodes}
        self.nodes.update({node.casefold(): name for name, node in known.nodes.items() if node is not None})
        for one in known.services:
            project, name = split_service_id(one.id)
            for text in dict.fromkeys((one.id, name, display_name(one.id), project)):
                self.services.setdefault(text.casefold(), []).append(one.id)
            for replica in one.allocations:
                self.copies[replica.id] = one.id, replica.id
                if replica.desired.value == "running":
                    self.copies[f"{display_name(one.id)}.{replica.slot + 1}".casefold()] = one.id, replica.id
        described: dict[str, list[ServiceId]] = {}
        for spec in known.specs.values():
            for term in terms_of(spec):
                described.setdefault(term, []).append(spec.id)
        # A term that fits many services, such as the name of a shared base image, describes none of them.
        self.services = {term: found for term, found in described.items() if len(found) <= SUBJECTS_MAX} | self.services

    def has(self, word: str) -> bool:
        return word in self.services or word in self.copies or word in self.nodes

    def near(self, word: str, similarity: float = 0.6) -> list[str]:
        """Return the names similar to `word`."""
        every = [*self.services, *self.nodes]
        return difflib.get_close_matches(word, every, n=3, cutoff=similarity)


def parse_question(text: str, known: KnownNames) -> Question:
    """Parse `text`, recognizing only the names in `known`."""
    names = _Names(known)
    words = [_bare(one) for one in _WORD.findall(text[:QUESTION_CHARACTERS_MAX].casefold().replace("’", "'"))]
    words = _corrected([one for one in words if one], names)
    found = [one for one in words if names.has(one)]
    # A service may be called `memory` or `up`: such a word is a name only if nothing else is named.
    telling = [one for one in found if one not in STOP_WORDS and topic_of(one) is None]
    named = tuple(dict.fromkeys(telling or found))
    rest = " ".join("…" if one in named else one for one in words)
    topic = topic_of(rest)
    if topic is None and not telling and found:
        topic = topic_of(" ".join(words)) if len(words) > len(named) else None
    span_s, rest = _span_of(rest)
    unknown, left_out = _unrecognized_words(rest, names, has_subject=any(one not in names.nodes for one in named))
    is_implied = topic is None and bool(named) and not left_out
    topic = Topic.HEALTH if is_implied else topic
    services, replicas, nodes = _subjects(named, names)
    if topic is Topic.NODES and services and not nodes:
        topic = Topic.WHERE
    return Question(
        topic=topic,
        services=services[:SUBJECTS_MAX],
        copies=replicas[:SUBJECTS_MAX],
        nodes=nodes[:SUBJECTS_MAX],
        span_s=span_s,
        unknown=unknown,
        is_topic_implied=is_implied,
        left_out=(*left_out, *(display_name(one) for one in services[SUBJECTS_MAX:])),
    )


def not_found(words: Sequence[str], known: KnownNames) -> str:
    """Return the error message for unknown names, with suggestions."""
    names = _Names(known)
    shown = ", ".join(repr(one[:60]) for one in words)
    near = list(dict.fromkeys(name for one in words for name in names.near(one)))
    if near:
        return f"no service, replica or node named {shown}; did you mean {' or '.join(near[:3])}?"
    every = sorted({display_name(one.id) for one in known.services})
    if not every:
        return f"no service, replica or node named {shown}; no services are deployed"
    more = " …" if len(every) > 8 else ""
    return f"no service, replica or node named {shown}; known services: {', '.join(every[:8])}{more}"


def span_text(seconds: int) -> str:
    """Format a time range, as in `in the last 1h`."""
    return f"in the last {format_duration(seconds)}"


def _corrected(words: list[str], names: _Names) -> list[str]:
    """Correct typos that leave no doubt. Names with digits are never guessed: `web2` is not `web1`."""
    doubtful = [
        one
        for one in dict.fromkeys(words)
        if len(one) >= _TYPO_LETTERS_MIN
        and one.isalpha()
        and not (names.has(one) or one in STOP_WORDS or topic_of(one))
    ]
    spelled = [*KEYWORDS, *(one for one in names.services if one.isalpha())]
    right = {
        one: match
        for one in doubtful[:COMPARED_MAX]
        for match in difflib.get_close_matches(one, spelled, n=1, cutoff=_TYPO_SIMILARITY)
    }
    return [right.get(one, one) for one in words]


def _bare(word: str) -> str:
    """Strip surrounding punctuation and a possessive."""
    return word.strip(".:'*_/\\-–—…").removesuffix("'s")


def _subjects(
    named: Iterable[str], names: _Names
) -> tuple[tuple[ServiceId, ...], tuple[AllocationId, ...], tuple[str, ...]]:
    services: dict[ServiceId, None] = {}
    replicas: dict[AllocationId, None] = {}
    nodes: dict[str, None] = {}
    for one in named:
        if one in names.copies:
            service, replica = names.copies[one]
            services[service] = replicas[replica] = None
        elif one in names.services:
            services.update(dict.fromkeys(names.services[one]))
        else:
            nodes[names.nodes[one]] = None
    return tuple(services), tuple(replicas), tuple(nodes)


def _span_of(text: str) -> tuple[int | None, str]:
    """Return the longest time range in `text`, and the text without it."""
    found: list[int] = []
    for one in _SPAN.finditer(text):
        if one[3]:
            found.append(_DAYS.get(one[3], _DAY))
        else:
            count = int(one[1]) if one[1].isdecimal() else _NUMBERS[one[1]]
            found.append(count * _UNITS[one[2]])
    rest = _SPAN.sub(" ", text)
    for word in rest.split():
        if _SHORT_SPAN.fullmatch(word):
            found.append(round(parse_duration_s(word.removesuffix("in"))))
    return (max(1, min(max(found), SPAN_S_MAX)) if found else None), rest


def _unrecognized_words(rest: str, names: _Names, *, has_subject: bool) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the words that look like unknown names, and the other unrecognized words."""
    unknown: dict[str, None] = {}
    left: dict[str, None] = {}
    before = ""
    for word in rest.split():
        is_read = word == "…" or word in STOP_WORDS or topic_of(word) is not None or _SHORT_SPAN.fullmatch(word)
        if not is_read and not _NUMBER.fullmatch(word):
            is_new = word not in unknown and word not in left
            can_look = is_new and not has_subject and len(unknown) + len(left) < COMPARED_MAX
            is_name = not has_subject and (
                before in BEFORE_A_NAME or (can_look and bool(names.near(word, _NAME_SIMILARITY)))
            )
            (unknown if is_name or any(one in word for one in "./-") else left)[word] = None
        if word not in {"the", "a", "an", "my", "our", "service", "node"} or before == "":
            before = word
    return tuple(unknown), tuple(left)
