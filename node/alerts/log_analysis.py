"""Find the most informative lines in a program's output, and the causes that they match. No I/O.

Log lines are untrusted. They are sanitized by `quotable`, searched for the phrases in `cause_catalog.py`, and counted.
Their content can only reorder the causes in that catalog.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from node.alerts.cause_catalog import CATALOGUE, OutputCause
from node.core.redaction import READ_CHARACTERS_MAX, quotable

LINES_MAX: Final = 200
"""Only the newest lines are examined."""
INFORMATIVE_MAX: Final = 8
_STRONG: Final = 3.0
_WEAK: Final = 1.0
_ALARMED: Final = re.compile(
    r"(?i)\b(?:error|fatal|panic|emerg|crit(?:ical)?|alert|exception|failed|failure|aborting|cannot|could not|can't|"
    r"refused|denied|unable)\b|error\b|exception\b"
)
_TROUBLED: Final = re.compile(
    r"(?i)\b(?:no|not|nobody|nothing|never|none|without|already|too|another|wrong|lost|ended|giving up|gave up|"
    r"exiting)\b|n't\b"
)
"""Words that suggest a failure without naming an error."""
_CALM: Final = re.compile(r"(?i)\b(?:info|debug|trace|notice)\b|^\S*\s*(?:hint|detail):")
_FRAME: Final = re.compile(r"^\s+\S|^at \S|^File \"|^[\s~^|]*$|^goroutine \d|^\s*(?:from|#\d+) ")
_NUMBERS: Final = re.compile(r"\d+")


class Line(msgspec.Struct, frozen=True, kw_only=True):
    """A sanitized log line. `weight` (0 to 1) rates how much it looks like an error; `fits` scores matching causes."""

    text: str
    weight: float
    fits: tuple[tuple[str, float], ...] = ()

    @property
    def score(self) -> float:
        """How informative the line is, judged by its keywords."""
        return self.weight * (1.0 + max((points for _, points in self.fits), default=0.0))


class CauseMatch(msgspec.Struct, frozen=True, kw_only=True):
    """The score of a cause. `sign` is the strongest matching phrase in the output."""

    cause: OutputCause
    points: float
    sign: str = ""


def informative_lines(texts: Iterable[str]) -> tuple[Line, ...]:
    """Return the most informative lines, best first, without repeats."""
    newest: dict[str, Line] = {}
    raw = list(texts)[-LINES_MAX:]
    for number, text in enumerate(raw):
        text = text[:READ_CHARACTERS_MAX]
        quote = quotable(text)
        if not quote:
            continue
        lateness = (number + 1) / len(raw)
        line = Line(text=quote, weight=_weight(text) * (0.8 + 0.2 * lateness), fits=_fits(quote.lower()))
        newest[_NUMBERS.sub("0", quote)] = line
    return tuple(sorted(newest.values(), key=lambda one: -one.score)[:INFORMATIVE_MAX])


def match_causes(lines: Sequence[Line]) -> tuple[CauseMatch, ...]:
    """Score every catalog cause against `lines`, best first. A cause with 0 points has no `sign`."""
    found = []
    for cause in CATALOGUE:
        points, sign = 0.0, ""
        said = [(line.weight * dict(line.fits).get(cause.key, 0.0), line) for line in lines]
        best, where = max(said, key=lambda one: one[0], default=(0.0, None))
        if where is not None and best > 0:
            points = best + 0.1 * (sum(one for one, _ in said) - best)
            sign = next(one for one in (*cause.strong, *cause.weak) if one in where.text.lower())
        found.append(CauseMatch(cause=cause, points=points, sign=sign))
    return tuple(sorted(found, key=lambda one: -one.points))


def _weight(text: str) -> float:
    if _FRAME.search(text):
        return 0.3
    if _ALARMED.search(text):
        return 1.0
    if _CALM.search(text):
        return 0.4
    return 0.9 if _TROUBLED.search(text) else 0.7


def _fits(text: str) -> tuple[tuple[str, float], ...]:
    found = []
    for cause in CATALOGUE:
        strong = sum(1 for one in cause.strong if one in text)
        weak = sum(1 for one in cause.weak if one in text)
        if strong or weak:
            found.append((cause.key, (_STRONG + 0.5 * (strong - 1) if strong else 0.0) + _WEAK * min(weak, 2)))
    return tuple(found)
