"""Parse a question into names, a time range and one topic from a fixed list. No I/O."""

import difflib
import itertools
import re
from collections.abc import Sequence
from typing import Final

import msgspec

from node.alerts.ask.service_terms import DESCRIPTIONS
from node.alerts.ask.subjects import KnownNames, NameIndex
from node.alerts.ask.topics import (
    GENERAL,
    HISTORY,
    KEYWORDS,
    STOP_WORDS,
    THINGS,
    TROUBLE,
    ChangeKind,
    Topic,
    change_kinds_of,
    phrase_words,
    supposes_node_loss,
    supposes_return,
    topic_of,
    topics_in,
    without_node_loss,
)
from orca.model.ids import SecretId, ServiceId
from orca.model.units import format_duration, parse_duration_s

QUESTION_CHARACTERS_MAX: Final = 500
SUBJECTS_MAX: Final = 5
"""Of further services, an answer has only the problems, which keeps it readable."""
SPAN_S_MAX: Final = 7 * 86_400
COMPARED_MAX: Final = 5
"""Words checked for misspellings. Each takes about 30 ms against 2,000 names."""
_TYPO_LETTERS_MIN: Final = 5
_TYPO_SIMILARITY: Final = 0.83
_NAME_SIMILARITY: Final = 0.65
_UNKNOWN_PER_KNOWN_MAX: Final = 2
"""With more unknown words than this for each name and topic, a keyword is taken for a coincidence."""
_HOUR: Final = 3600
_DAY: Final = 86_400


_WORD: Final = re.compile(r"[^\s\"`,;!?()<>{}\[\]|“”„]+")
_UNITS: Final = {"minute": 60, "min": 60, "hour": _HOUR, "day": _DAY, "week": 7 * _DAY, "second": 1}
_NUMBERS: Final = {
    "a": 1,
    "this": 1,
    "an": 1,
    "the": 1,
    "last": 1,
    "past": 1,
    "one": 1,
    "two": 2,
    "three": 3,
    "few": 3,
    "ten": 10,
}
_SPAN: Final = re.compile(
    rf"\b(\d{{1,6}}|{'|'.join(_NUMBERS)}) ?({'|'.join(_UNITS)})s?\b(?: ago\b)?"
    r"|\b(today|tonight|this morning|this afternoon|this evening|yesterday|last night"
    r"|overnight|lately|recently|just now)\b"
)
_DAYS: Final = {"yesterday": 2 * _DAY, "last night": _DAY, "lately": _DAY, "recently": _DAY, "just now": _HOUR}
_SUMMARY: Final = re.compile(r"\b(?:summar\w+|recap|overview|status update|short version|catch me up)\b")
_WHAT_HAPPENED: Final = re.compile(r"\b(?:happen\w*|broke|incidents?)\b")
_WHEN: Final = re.compile(r"\b(?:when (?:\w+ )?(?:did|was|were)|since when|how long (?:ha|ago|wa)\w*|what time)\b")
_NUMBER: Final = re.compile(r"\d{1,3}(?:[./]\d{1,3})?%?")
_SHORT_SPAN: Final = re.compile(r"\d{1,6}(?:m|h|d|min)")
_AMOUNT_OR_PERSON: Final = re.compile(r"\b(?:how many|how much|who)\b")
_FUTURE: Final = re.compile(r"\b(?:will|until)\b")
_CLAUSE_END: Final = re.compile(r"[,;?!]|\.\s|\b(?:and|but|also|then|plus)\b")
_PREDICTION: Final = re.compile(r"\b(?:is it (?:safe|ok|okay)(?= to| if)|what (?:\w+ )?(?:happens? )?if)\b")
_PREDICTING: Final = frozenset({Topic.TOLERANCE, Topic.ROLLBACK_DATA})
_OVER_TIME: Final = TROUBLE | HISTORY | {Topic.LOGS, Topic.TRAFFIC, Topic.MEMORY, Topic.CPU, Topic.SILENCE}
"""The other topics report only the present."""


class Question(msgspec.Struct, frozen=True, kw_only=True):
    """A parsed question. `span_s` is None if it has no time range."""

    topic: Topic | None = None
    services: tuple[ServiceId, ...] = ()
    nodes: tuple[str, ...] = ()
    span_s: int | None = None
    left_out: tuple[str, ...] = ()
    """The words that Orca does not know."""
    unknown: tuple[str, ...] = ()
    """Those of `left_out` that are surely meant as names."""
    similar_names: tuple[str, ...] = ()
    prediction: str = ""
    """The words that ask what an action would do, such as "is it safe"."""
    is_topic_implied: bool = False
    """No keyword gives the topic: the question only names something."""
    more_topics: tuple[Topic, ...] = ()
    more_services: tuple[ServiceId, ...] = ()
    """Those beyond `SUBJECTS_MAX`."""
    domains: tuple[str, ...] = ()
    secrets: tuple[SecretId, ...] = ()
    change_kinds: tuple[ChangeKind, ...] = ()
    time_range: str = ""
    """The words that gave `span_s`, such as "last night" or "since yesterday"."""
    wants_summary: bool = False
    is_node_returning: bool = False
    """It is about a reboot or the like, which keeps the node's disk."""
    refers_back: bool = False
    """It has a pronoun in place of a subject."""
    subject_source: str = ""
    """Where the subject comes from if the question names none, such as "an earlier question"."""
    is_guessed: bool = False
    """The model chose a topic, which may be wrong."""

    @property
    def is_fallback(self) -> bool:
        """Whether the answer may miss the point, so that it must say so and add the state of its subject."""
        return self.topic is None or self.is_guessed or bool(self.left_out)

    @property
    def is_summary(self) -> bool:
        """Whether the answer is a summary of the whole cluster's incidents and changes."""
        is_narrow = self.services or self.nodes or self.secrets or self.change_kinds
        return self.wants_summary and not is_narrow and self.topic in {Topic.CHANGES, Topic.DOWN}

    @property
    def topics(self) -> tuple[Topic, ...]:
        """All topics, the main one first."""
        asked = () if self.topic is None else (self.topic, *self.more_topics)
        if self.is_fallback:
            asked += (Topic.HEALTH, Topic.RESTARTS) if self.services else (Topic.HEALTH,)
        return tuple(dict.fromkeys(asked))

    @property
    def ignored(self) -> tuple[str, ...]:
        """The parts that were understood, but that none of the topics answers."""
        prediction = self.prediction if _PREDICTING.isdisjoint(self.topics) else ""
        time_range = "" if self.topic is None or _OVER_TIME & {self.topic, *self.more_topics} else self.time_range
        return tuple(filter(None, (prediction, time_range)))

    def covers(self, service: ServiceId) -> bool:
        """Return whether the question is about `service`, or names none."""
        return not self.services or service in self.services or service in self.more_services

    def span(self, usual_s: int) -> int:
        """Return the question's time range, or the default `usual_s`."""
        return usual_s if self.span_s is None else min(self.span_s, SPAN_S_MAX)


def parse_question(text: str, known: KnownNames) -> Question:
    """Parse `text`, recognizing only the names in `known`."""
    names = NameIndex(known)
    text = text[:QUESTION_CHARACTERS_MAX].casefold().replace("’", "'")
    words = [_bare(one) for one in _WORD.findall(text)]
    words = _corrected([one for one in words if one], names)
    found = [one for one in words if names.has(one)]
    # A service may be called `memory` or `up`: such a word is a name only if nothing else is named.
    telling = [one for one in found if one not in STOP_WORDS and topic_of(one) is None]
    named = tuple(dict.fromkeys(telling or found))
    rest = " ".join("…" if one in named else one for one in words)
    topic = topic_of(rest)
    if topic is None and not telling and found:
        topic = topic_of(" ".join(words)) if len(words) > len(named) else None
    if supposes_node_loss(" ".join("node" if one in names.nodes else "…" if one in named else one for one in words)):
        topic, rest = Topic.TOLERANCE, without_node_loss(rest)
    if _WHEN.search(rest) and (topic in TROUBLE - {Topic.CAUSE, Topic.FIX} or "happen" in rest):
        topic = Topic.SINCE  # the symptom only says which moment is meant
    time_range = next((one[0] for one in _SPAN.finditer(rest)), "")
    span_s, rest = _span_of(rest)
    after_article = [word for before, word in itertools.pairwise(words) if before in {"the", "my", "our"}]
    meant = names.resolve(named, after_article)
    services = tuple(dict.fromkeys(one for ones in meant.values() for one in ones))
    nodes = tuple(dict.fromkeys(names.nodes[one] for one in named if one in names.nodes and one not in meant))

    missing = [word for word, candidates in meant.items() if not candidates]
    left_out = _unrecognized_words(rest)
    misspelled = [] if services else [word for word in left_out[:COMPARED_MAX] if _is_surely_a_name(word, names)]
    is_implied = topic is None and bool(named) and not left_out
    topic = Topic.HEALTH if is_implied else topic
    is_coincidence = len(left_out) > _UNKNOWN_PER_KNOWN_MAX * (len(named) + len(topics_in(rest)))
    if is_coincidence or _asks_for_more(topic, rest):
        topic = None
    if topic is Topic.NODES and services and not nodes:
        topic = Topic.WHERE
    secrets = tuple(secret for one in named for secret in names.secrets.get(one, ()))
    topic = Topic.SECRETS if secrets and not services and topic not in HISTORY else topic

    more_topics = _more_topics(topic, rest, named, names)
    more_topics += _clause_topics(text, (topic, *more_topics), named)
    prediction = _PREDICTION.search(text)
    return Question(
        topic=topic,
        more_topics=more_topics,
        services=services[:SUBJECTS_MAX],
        more_services=services[SUBJECTS_MAX:],
        nodes=nodes,
        domains=tuple(one for one in named if one in names.domains),
        secrets=secrets,
        change_kinds=() if secrets or (nodes and not services) else change_kinds_of(rest),
        span_s=span_s,
        time_range=f"since {time_range}" if time_range and f"since {time_range}" in text else time_range,
        wants_summary=bool(_SUMMARY.search(rest) or (span_s and _WHAT_HAPPENED.search(rest))),
        left_out=(*left_out, *missing),
        unknown=(*misspelled, *missing),
        similar_names=tuple(name for word in misspelled if word not in DESCRIPTIONS for name in names.near(word)),
        prediction=prediction[0] if prediction else "",
        is_node_returning=supposes_return(text),
        is_topic_implied=is_implied,
    )


def _asks_for_more(topic: Topic | None, rest: str) -> bool:
    """Return whether the question wants what `topic` never gives: "how many users are online?", "when will it end?"."""
    if topic is Topic.HEALTH and _AMOUNT_OR_PERSON.search(rest):
        return True
    return topic in {Topic.HEALTH, Topic.SINCE, *HISTORY} and bool(_FUTURE.search(rest))


def _more_topics(topic: Topic | None, rest: str, named: Sequence[str], names: NameIndex) -> tuple[Topic, ...]:
    """Return the other things to check, as in "are disks and backups ok?" or "is example.com up?"."""
    if topic is Topic.CHANGES and "happen" in rest:
        return (Topic.DOWN,)
    if topic is Topic.ROLLBACK_DATA:
        return (Topic.STORAGE,)
    if topic is Topic.SINCE and Topic.RESTARTS in topics_in(rest):
        return (Topic.RESTARTS,)
    if topic is Topic.RESTARTS and Topic.MEMORY in topics_in(rest):
        return (Topic.MEMORY,)
    mentioned = topics_in(rest) if topic in THINGS or topic is Topic.FIX else []
    found = [one for one in mentioned if one in THINGS]
    if named:  # in "why does api crash on bad data?", the thing may be beside the point
        found += [one for one in mentioned if one in TROUBLE - {Topic.HEALTH}][:1]
    if topic in TROUBLE:
        found += [Topic.DOMAINS for one in named if one in names.domains]
        found += [Topic.STORAGE for one in named if one in names.volumes]
        found += [Topic.NETWORK] if sum(one in names.nodes for one in named) > 1 else []
    elif topic in {Topic.ADDRESS, Topic.DEPENDENCIES} and len(named) > 1:  # "can web reach db?"
        found += [Topic.HEALTH, Topic.NETWORK]
    return tuple(one for one in dict.fromkeys(found) if one is not topic)


def _clause_topics(text: str, topics: Sequence[Topic | None], named: Sequence[str]) -> tuple[Topic, ...]:
    """Return the topics of the clauses that `topics` do not answer, as in "where is web, and why is it slow?"."""
    covered = {*topics, *(topic for group in (TROUBLE, HISTORY) if not group.isdisjoint(topics) for topic in group)}
    if Topic.TOLERANCE in topics:  # "can I restart n2, with n3 down?"
        covered |= TROUBLE | {Topic.LEADER}

    found: list[Topic] = []
    for clause in _CLAUSE_END.split(text):
        asked = topics_in(" ".join("…" if word in named else word for word in clause.split()))
        if covered.isdisjoint(asked):
            found += [topic for topic in asked[:1] if topic not in GENERAL]
    return tuple(found)


def _is_surely_a_name(word: str, names: NameIndex) -> bool:
    """Return whether `word` has the form of a name, or is a slip of the finger away from one."""
    if word in DESCRIPTIONS or re.search(r"[./]|^[a-z].*\d", word) or names.near(word, _TYPO_SIMILARITY):
        return True
    return any(sorted(name) == sorted(word) for name in names.near(word, _NAME_SIMILARITY))


def span_text(seconds: int) -> str:
    """Format a time range, as in `in the last 1h`."""
    return f"in the last {format_duration(seconds)}"


def _corrected(words: list[str], names: NameIndex) -> list[str]:
    """Correct typos that leave no doubt. Names with digits are never guessed: `web2` is not `web1`."""
    doubtful = [word for word in dict.fromkeys(words) if len(word) >= _TYPO_LETTERS_MIN and _is_doubtful(word, names)]
    spelled = [*KEYWORDS, *_UNITS, *(f"{one}s" for one in _UNITS), *(one for one in names.services if one.isalpha())]
    right = {
        one: match
        for one in doubtful[:COMPARED_MAX]
        for match in difflib.get_close_matches(one, spelled, n=1, cutoff=_TYPO_SIMILARITY)
        if match[0] == one[0] and match != f"{one}d"  # "hogging" is not "logging", nor "place" "placed"
    }
    right |= {word: name for word in words if _is_doubtful(word, names) and (name := names.with_stem(word))}
    return [right.get(one, one) for one in words]


def _is_doubtful(word: str, names: NameIndex) -> bool:
    return word.isalpha() and not (names.has(word) or word in STOP_WORDS or word in DESCRIPTIONS or topic_of(word))


def _bare(word: str) -> str:
    """Strip surrounding punctuation and a possessive, and reduce a URL to its host."""
    word = re.sub(r"^https?://([^/:]+).*", r"\1", word)
    return word.strip(".:'*_/\\-–—…").removesuffix("'s")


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


def _unrecognized_words(rest: str) -> tuple[str, ...]:
    """Return the words that are not names, keywords, numbers or stop words."""
    known = {"…", *STOP_WORDS, *phrase_words(rest)}
    words = [word for word in dict.fromkeys(rest.split()) if word not in known and topic_of(word) is None]
    return tuple(word for word in words if not (_NUMBER.fullmatch(word) or _SHORT_SPAN.fullmatch(word)))
