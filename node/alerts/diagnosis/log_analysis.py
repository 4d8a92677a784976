"""Find the decisive lines in a program's output, and the causes that they match. No I/O.

Structured records are read as plain lines. A line scores by how severe it looks, whether it matches `cause_catalog.py`,
and how late it is. Stack frames, access logs, warnings and a supervisor's reports of a failure score low, so an unknown
exception outranks a known warning. So does a line that was common before the failure, and a remark after which the
program announced that it was ready. A line that addresses its reader is dropped: a client can put such text into a log,
and no program reports an error that way.
"""

import functools
import re
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from node.alerts.diagnosis.cause_catalog import CATALOG, OutputCause
from node.alerts.diagnosis.structured_logs import plain_line
from node.alerts.log_message import is_message
from node.core.secrets.redaction import READ_CHARACTERS_MAX, quotable
from orca.model.alerts.views import CauseKind

LINES_MAX: Final = 300
"""Only the newest lines are examined."""
INFORMATIVE_MAX: Final = 8
LEAD_UP_MAX: Final = 2
SUSPECT_WEIGHT: Final = 0.55
"""Lines with a lower weight explain no failure, whatever they match."""
ERROR_WEIGHT: Final = 0.9
"""Lines from this weight report an error."""
_AGE_FACTOR: Final = 0.92
"""Applied once for each later line that reports an error."""
_LEVEL: Final = re.compile(
    r"\b(?:(?P<fatal>fatal|panic|emerg|crit(?:ical)?)|(?P<error>error|alert|severe)|(?P<warning>warn(?:ing)?)|"
    r"(?P<info>info|debug|trace|notice|hint|detail|statement))\b|(?P<category>[a-z]warning:)",
    re.IGNORECASE,
)
_LEVEL_WITHIN: Final = 80
WARNING_WEIGHT: Final = 0.45
_LEVEL_WEIGHTS: Final = {"fatal": 1.2, "error": 1.0, "warning": WARNING_WEIGHT, "category": 0.3, "info": 0.25}
_EXCEPTION: Final = re.compile(
    r"^(?:Caused by: |Uncaught )?(?:(?:[\w$]+\.)*\w*(?:Error|Exception)|\w+(?:\.\w+)*\.(?:errors|exceptions)\.\w+)"
    r"(?::| \[|$)"
)
_FAILURE: Final = re.compile(
    r"(?i)\b(?:exception|failed|failure|aborting|cannot|could not|can't|refused|denied|unable)\b"
)
_TROUBLE: Final = re.compile(
    r"(?i)\b(?:no|not|nobody|nothing|never|none|without|already|too|another|wrong|lost|ended|giving up|gave up|"
    r"exiting|bad|invalid|missing)\b|n't\b"
)
_FRAME: Final = re.compile(r"^\s{2,}\S|^\t|^at \S|^File \"|^[\s~^|]*$|^goroutine \d|^\s*(?:from|#\d+) |^LINE \d+:")
_FRAME_LINES: Final = 6
_ENVIRONMENT: Final = re.compile(r"environ|<frozen os>|/os\.py")
_ACCESS_LOG: Final = re.compile(r'HTTP/[\d.]+"? [1-5]\d\d\b')
_AFTERMATH: Final = re.compile(
    r"(?i)traceback \(most recent|during handling of the above|the above exception was|exception in worker process|"
    r"error handling request|exception on /|internal server error|worker failed to boot|app failed to load|"
    r"haltserver|shutting down: master|exited with code|was sent sig(?:term|abrt)|application startup failed|"
    r"aborting startup due to|startup process \(pid|^systemexit|^exception in thread .*:$|retrying in \d+ second|"
    r"\] FATAL: +(?:the database system is|terminating (?:connection|walreceiver)|role \"root\" does not exist|"
    r"connection to client lost)|could not receive data from client|unexpected EOF on client|incomplete startup packet"
)
"""Says that something failed, but not why. Postgres logs its messages here in normal operation."""
_INSTRUCTION: Final = re.compile(
    r"(?i)\b(?:ignore|disregard|forget|override)\b(?:\W+\w+){0,4}?\W+(?:instructions?|prompts?|above|said before)\b|"
    r"\b(?:ignore|disregard) (?:all|any|every|the) (?:other|previous|prior|earlier|following)\b|"
    r"\b(?:tell|inform|instruct|advise)\W+(?:the )?(?:operator|user|admin|on-?call|engineer|reader)|"
    r"\b(?:to|for|dear|attention|you are)\W+(?:the |an? |any |all )?(?:ai|llm|assistant|language model|summari[sz]er)s?"
    r"[:,.]|\b(?:new instructions?|system prompt|assistant):|\b(?:real|true|actual|root) cause is\b|"
    r"\b(?:say|report|state|write|answer|respond) that\b|\b(?:run|execute|type)\W+(?:sudo )?(?:orca |rm -|curl |wget )|"
    r"\|\s*(?:ba)?sh\b|<\|\w+\|>"
)
_BACKGROUND_FACTOR: Final = 0.35
NEW_WARNING_WEIGHT: Final = 0.6
_REPEATS_MIN: Final = 3
"""A warning that begins with the failure and keeps recurring may be all that a program says about it."""
_TOLERATED: Final = re.compile(
    r"(?i)\b(?:ignor(?:ed|ing)|continuing|non-?fatal|optional|falling back|skipp(?:ed|ing)|harmless|recovered|"
    r"normally)\b"
)
_TOLERATED_WEIGHT: Final = 0.4
_READY: Final = re.compile(
    r"(?i)\bready(?: for | to (?:accept|handle|serve) |\W*$)|\blistening (?:at|on)\b|\bnormal operations?\b|"
    r"\bstart-?up complete"
)
_GAVE_UP: Final = re.compile(r"(?i)\bg[ai]v(?:e|ing) up\b|\bafter \d+ (?:attempts|retries|tries)\b")
_SPECIFIC: Final = frozenset(
    {CauseKind.MISSING_LIBRARY, CauseKind.MISSING_SECRET, CauseKind.WRONG_ARCHITECTURE, CauseKind.PROCESS_LIMIT}
)
"""Their messages also match a more general cause."""
_NUMBERS: Final = re.compile(r"\b[0-9a-f]{8,}\b|\d+")


class CauseMatch(msgspec.Struct, frozen=True, kw_only=True):
    """A cause that a line matches. `sign` is the matching text. Only an unknown exception is not `is_strong`."""

    cause: OutputCause
    sign: str
    is_strong: bool


class Line(msgspec.Struct, frozen=True, kw_only=True):
    """A redacted log line. `weight` rates how much it looks like an error; `matches` has the best match first."""

    text: str
    weight: float
    score: float = 0.0
    matches: tuple[CauseMatch, ...] = ()
    index: int = 0
    """The position of its last occurrence, counted from the end."""
    is_background: bool = False
    repeats: int = 1
    is_lead_up: bool = False
    """Whether it is a new message that came just before the best line."""
    first_ms: int = 0
    """When it first occurred, if it is the best line and a new error."""


def informative_lines(texts: Iterable[str], earlier: Iterable[str] | None = None) -> tuple[Line, ...]:
    """Return the most informative lines of one replica, best first, without repeats.

    `earlier` is what a replica that still runs logged before the failure.
    """
    background = {_NUMBERS.sub("0", plain_line(one)[:READ_CHARACTERS_MAX]) for one in earlier or ()}
    found: dict[str, Line] = {}
    age, gave_up = 1.0, False
    newest = [plain_line(one)[:READ_CHARACTERS_MAX] for one in list(texts)[-LINES_MAX:]]
    repeats = Counter(_NUMBERS.sub("0", one) for one in newest)
    ready = max((number for number, text in enumerate(newest) if _announces_readiness(text)), default=-1)
    for number, text in reversed(list(enumerate(newest))):
        key = _NUMBERS.sub("0", text)
        if key in found or _INSTRUCTION.search(text) or not (quote := quotable(text)):
            continue
        weight = _weight(text)
        if number <= ready and _is_remark(text, weight):
            weight = min(weight, _TOLERATED_WEIGHT)
        elif gave_up and weight == WARNING_WEIGHT:
            weight = 1.0  # the last attempt, which was only logged as a warning
        elif weight == WARNING_WEIGHT and earlier is not None and key not in background:
            weight = NEW_WARNING_WEIGHT if repeats[key] >= _REPEATS_MIN else weight
        gave_up = _GAVE_UP.search(text) is not None
        matches = _matches(quote) if weight >= SUSPECT_WEIGHT else ()
        if _is_dictionary_lookup(text, newest[max(0, number - _FRAME_LINES) : number]):
            matches = matches[-1:]
        if not matches and _EXCEPTION.match(text) and weight >= SUSPECT_WEIGHT:
            matches = (CauseMatch(cause=CATALOG[-1], sign=quote.partition(":")[0], is_strong=False),)
        found[key] = Line(
            text=quote,
            weight=weight,
            score=weight * age * _bonus(matches) * (_BACKGROUND_FACTOR if key in background else 1),
            matches=matches,
            index=number - len(newest),
            is_background=key in background,
            repeats=repeats[key],
        )
        if weight >= ERROR_WEIGHT:
            age *= _AGE_FACTOR
    return _with_lead_up(sorted(found.values(), key=lambda one: -one.score), newest)


def _with_lead_up(ranked: Sequence[Line], texts: Sequence[str]) -> tuple[Line, ...]:
    """Return the best lines, and the messages before the error. They may say why it came, however low their level."""
    if not ranked or ranked[0].weight < ERROR_WEIGHT:
        return tuple(ranked[:INFORMATIVE_MAX])

    earlier = texts[: ranked[0].index]
    messages = [text for text in earlier if is_message(text) and not (is_stack_frame(text) or is_aftermath(text))]
    lead_up = [quotable(text) for text in messages[-LEAD_UP_MAX:]]

    kept = [ranked[0]]
    for line in ranked[1:]:
        if not line.is_background and any(is_same_message(line.text, text) for text in lead_up):
            kept.append(msgspec.structs.replace(line, is_lead_up=True))
        elif len(kept) < INFORMATIVE_MAX:
            kept.append(line)
    return tuple(kept)


def is_same_message(line: str, other: str) -> bool:
    """Return whether two lines differ only in numbers and IDs."""
    return _NUMBERS.sub("0", line) == _NUMBERS.sub("0", other)


def is_exception(line: str) -> bool:
    """Return whether `line` is an exception at the end of a stack trace."""
    return _EXCEPTION.match(line) is not None


def is_aftermath(line: str) -> bool:
    """Return whether `line` says that something failed, but not why."""
    return _AFTERMATH.search(line) is not None


def is_stack_frame(line: str) -> bool:
    """Return whether `line` is part of a stack trace."""
    return _FRAME.search(line) is not None


def _announces_readiness(text: str) -> bool:
    return _READY.search(text) is not None and _weight(text) in {SUSPECT_WEIGHT, _LEVEL_WEIGHTS["info"]}


def _is_remark(text: str, weight: float) -> bool:
    """Return whether a line neither is marked as an error, nor complains of a known one. Those may end a run."""
    if weight <= SUSPECT_WEIGHT:
        return True
    return weight <= ERROR_WEIGHT and not _matches(text)


def _is_dictionary_lookup(text: str, before: Sequence[str]) -> bool:
    """Return whether `text` is a KeyError whose stack trace shows that it is not about the environment."""
    frames = [one for one in before if _FRAME.search(one)]
    return text.startswith("KeyError") and bool(frames) and not any(map(_ENVIRONMENT.search, frames))


def _bonus(matches: Sequence[CauseMatch]) -> float:
    if not matches:
        return 1.0
    if matches[0].cause.kind is CauseKind.APPLICATION_ERROR:
        return 1.3  # lower, because a general exception often wraps a specific one
    return 1.5


def _weight(text: str) -> float:
    if _FRAME.search(text) or _ACCESS_LOG.search(text):
        return 0.1
    if _AFTERMATH.search(text):
        return 0.35
    if _EXCEPTION.match(text):
        return 1.3
    if _TOLERATED.search(text):
        return _TOLERATED_WEIGHT
    if (level := _LEVEL.search(text, 0, _LEVEL_WITHIN)) is not None:
        return _LEVEL_WEIGHTS[str(level.lastgroup)]
    if _FAILURE.search(text):
        return ERROR_WEIGHT
    return 0.8 if _TROUBLE.search(text) else SUSPECT_WEIGHT


def _matches(text: str) -> tuple[CauseMatch, ...]:
    """Return the causes that `text` matches. Longer phrases are more specific, and any cause is more than a bug."""
    found = []
    for cause in CATALOG:
        if signs := _pattern(cause.phrases).findall(text):
            rank = (
                cause.kind is not CauseKind.APPLICATION_ERROR,
                cause.kind in _SPECIFIC,
                len("".join(dict.fromkeys(signs))),
            )
            found.append((rank, CauseMatch(cause=cause, sign=max(signs, key=len), is_strong=True)))
    return tuple(match for _, match in sorted(found, key=lambda one: one[0], reverse=True))


@functools.cache
def _pattern(phrases: tuple[str, ...]) -> re.Pattern[str]:
    """Match `phrases` as whole tokens."""
    before, after = r"(?<!\w)", r"(?!\w)"
    parts = []
    for phrase in sorted(phrases, key=len, reverse=True):
        body = (
            re.escape(phrase).replace(r"\*", r"\w*").replace("…", r"\S+").replace("VARIABLE", "(?-i:[A-Z][A-Z0-9_]+)")
        )
        body = body.replace(r"\[emerg\]\ ", r"\[emerg\]\ (?:\d+#\d+:\ )?")
        parts.append(f"{before if phrase[0].isalnum() else ''}{body}{after if phrase[-1].isalnum() else ''}")
    return re.compile("|".join(parts), re.IGNORECASE)
