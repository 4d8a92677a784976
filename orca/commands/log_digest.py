"""`orca logs --summarize`: group log lines into patterns. No I/O.

Lines share a pattern if they differ only in times, numbers, IDs, addresses and quoted text. A pattern's severity comes
from its first line: an explicit level, or else keywords such as `failed`. Indented lines continue the previous line, as
in a traceback. Memory is bounded: at `KINDS_MAX` patterns, the less relevant half is dropped and only counted.
"""

import re
from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from orca.model.events import Severity
from orca.model.ids import AllocationId, display_name
from orca.model.monitoring.views import LogRecord
from orca.model.units import WallMs

KINDS_MAX: Final = 2_000
SHOWN_MAX: Final = 200
READ_CHARACTERS_MAX: Final = 400
REPLICAS_MAX: Final = 50
_VARIES: Final = re.compile(
    r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z|[+-]\d\d:?\d\d)?"
    r"|\"[^\"]{0,200}\"|'[^']{0,200}'"
    r"|(?<![A-Za-z0-9])(?=[a-fA-F-]*\d)[0-9a-fA-F]{6,}(?:-[0-9a-fA-F]{4,}){0,4}(?![A-Za-z0-9])"
    r"|\d[\d.,:_]*"
)
_KEYS: Final = re.compile(r"\"([A-Za-z_.@-]{1,40})\"\s*:")
"""JSON keys are quoted but not variable."""
_LEVEL: Final = re.compile(
    r"(?i)(?:\b(?:level|lvl|severity|log\.level)\W{1,4}|^\W*(?:[\d:.,TZ+-]+\W+){0,4})"
    r"(trace|debug|info|information|notice|warn|warning|err|error|fatal|critical|crit|alert|emerg|panic)\b"
)
_LEVELS: Final = {
    **dict.fromkeys(("trace", "debug", "info", "information", "notice"), Severity.INFO),
    **dict.fromkeys(("warn", "warning"), Severity.WARNING),
}
_BAD: Final = re.compile(
    r"(?i)(?<!no )(?<!0 )(?<!without )\b(?:errors?|fatal|panic\w*|critical|exception|traceback|segfault|killed|"
    r"fail(?:ed|ure|s|ing)?|refused|denied|cannot|can't|unable|out of memory|no space left)\b|\w+(?:Error|Exception)\b"
)
_WORRYING: Final = re.compile(r"(?i)\b(?:warn\w*|deprecated|retry\w*|timed? ?out|timeouts?|slow|unhealthy|dropped)\b")
_RANKS: Final = {Severity.ERROR: 0, Severity.WARNING: 1, Severity.INFO: 2}


class LogPattern(msgspec.Struct, frozen=True, kw_only=True):
    """A log pattern: its count, time range, replicas and latest line."""

    severity: Severity
    count: int
    first_ms: WallMs
    last_ms: WallMs
    copies: tuple[str, ...]
    line: str


class LogDigest(msgspec.Struct, frozen=True, kw_only=True):
    """Log patterns, most relevant first. `other_lines` counts the lines of omitted patterns."""

    lines: int
    copies: int
    first_ms: WallMs | None
    last_ms: WallMs | None
    kinds: tuple[LogPattern, ...]
    other_kinds: int = 0
    other_lines: int = 0


class _Kind:
    """Mutable accumulator for one pattern."""

    __slots__ = ("copies", "count", "first_ms", "last_ms", "line", "severity")

    def __init__(self, severity: Severity, at_ms: WallMs) -> None:
        self.severity = severity
        self.count = 0
        self.first_ms = self.last_ms = at_ms
        self.line = ""
        self.copies: dict[str, None] = {}

    @property
    def rank(self) -> tuple[int, int, int]:
        """Sort key: most severe first, then most frequent, then most recent."""
        return _RANKS[self.severity], -self.count, -self.last_ms


class Summary:
    """Accumulates log lines in any order."""

    def __init__(self) -> None:
        self._kinds: dict[str, _Kind] = {}
        self._last: dict[AllocationId, _Kind] = {}
        self._names: dict[AllocationId, str] = {}
        self._lines = self._gone_kinds = self._gone_lines = 0
        self._first_ms: WallMs | None = None
        self._last_ms: WallMs | None = None

    def take(self, record: LogRecord) -> None:
        """Add a line."""
        at_ms, text = record.at_ms, record.text[:READ_CHARACTERS_MAX]
        self._lines += 1
        if self._first_ms is None or at_ms < self._first_ms:
            self._first_ms = at_ms
        if self._last_ms is None or at_ms > self._last_ms:
            self._last_ms = at_ms
        name = self._names.get(record.allocation)
        if name is None:
            name = self._names[record.allocation] = f"{display_name(record.service)}.{record.slot + 1}"
        if text[:1] in {" ", "\t"} and record.allocation in self._last:
            return  # continuation line
        shape = shape_of(text)
        kind = self._kinds.get(shape)
        if kind is None:
            if len(self._kinds) >= KINDS_MAX:
                self._evict()
            kind = self._kinds[shape] = _Kind(severity_of(text), at_ms)
        kind.count += 1
        kind.first_ms = min(kind.first_ms, at_ms)
        if at_ms >= kind.last_ms:
            kind.last_ms, kind.line = at_ms, text
        if len(kind.copies) < REPLICAS_MAX:
            kind.copies[name] = None
        self._last[record.allocation] = kind

    def digest(self) -> LogDigest:
        """Return the summary of the lines so far."""
        ranked = sorted(self._kinds.values(), key=lambda one: one.rank)
        shown, others = ranked[:SHOWN_MAX], ranked[SHOWN_MAX:]
        return LogDigest(
            lines=self._lines,
            copies=len(self._names),
            first_ms=self._first_ms,
            last_ms=self._last_ms,
            kinds=tuple(
                LogPattern(
                    severity=one.severity,
                    count=one.count,
                    first_ms=one.first_ms,
                    last_ms=one.last_ms,
                    copies=tuple(sorted(one.copies)),
                    line=one.line,
                )
                for one in shown
            ),
            other_kinds=self._gone_kinds + len(others),
            other_lines=self._gone_lines + sum(one.count for one in others),
        )

    def _evict(self) -> None:
        ranked = sorted(self._kinds.items(), key=lambda one: one[1].rank)
        for shape, kind in ranked[KINDS_MAX // 2 :]:
            del self._kinds[shape]
            self._gone_kinds += 1
            self._gone_lines += kind.count


def summarize(records: Iterable[LogRecord]) -> LogDigest:
    """Group `records` by pattern."""
    summary = Summary()
    take: Callable[[LogRecord], None] = summary.take
    for one in records:
        take(one)
    return summary.digest()


def shape_of(text: str) -> str:
    """Replace the variable parts of `text` with `*`."""
    if text[:1] == "{":
        text = _KEYS.sub(r"\1:", text)
    return _VARIES.sub("*", text)


def severity_of(text: str) -> Severity:
    """Return the line's explicit level, or infer one from keywords."""
    found = _LEVEL.search(text[:200])
    if found is not None:
        return _LEVELS.get(found[1].lower(), Severity.ERROR)
    if _BAD.search(text) is not None:
        return Severity.ERROR
    return Severity.WARNING if _WORRYING.search(text) is not None else Severity.INFO
