"""Detect when a metric crosses a threshold and when it recovers. No I/O."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

import msgspec

from node.monitoring.alert_rules import THRESHOLD_RULES
from node.monitoring.alert_rules.spec import ThresholdRule
from node.monitoring.timeseries.series_names import Subject
from orca.messages.times import format_time
from orca.model.events import Severity
from orca.model.units import Instant, format_duration

GONE_S: Final = 60.0
"""A metric without samples for this long counts as recovered, unless its rule `outlasts_silence`."""
UNCONFIRMED: Final = "no longer seen, but too few requests have succeeded to confirm a recovery"


class Exceeded(msgspec.Struct, frozen=True, kw_only=True):
    """A metric crossed a threshold, or its severity changed. `value` is None if a silence made it a warning."""

    figure: str
    subject: str
    value: float | None
    severity: Severity


class Recovered(msgspec.Struct, frozen=True, kw_only=True):
    """A metric recovered. `value` is None if it is no longer measured."""

    figure: str
    subject: str
    value: float | None


class OpenCase(msgspec.Struct, frozen=True, kw_only=True):
    """An active breach, persisted across restarts."""

    figure: str
    subject: str
    severity: Severity
    raised_ms: int = 0


class _Case:
    """A subject that is, or recently was, beyond its threshold."""

    __slots__ = ("bad_since", "calm_since", "eased_since", "error_since", "level", "raised_ms", "seen_at")

    def __init__(self, now: Instant) -> None:
        self.bad_since: Instant | None = None
        self.error_since: Instant | None = None
        self.calm_since: Instant | None = None
        self.eased_since: Instant | None = None
        self.level: Severity | None = None
        self.raised_ms = 0
        self.seen_at = now


class ThresholdMonitor:
    """Evaluates all threshold rules. A healthy subject costs one comparison.

    `is_dismissed` takes the metric, subject and `raised_ms` of a breach that outlasts silence, and returns whether its
    alert has ended in another way. The breach then ends too, because a change of severity would reopen the alert.
    """

    def __init__(
        self,
        rules: tuple[ThresholdRule, ...] = THRESHOLD_RULES,
        is_dismissed: Callable[[str, str, int], bool] = lambda _figure, _subject, _raised_ms: False,
    ) -> None:
        self._is_dismissed = is_dismissed
        self._rules = {one.figure: one for one in rules}
        self._cases: dict[str, dict[str, _Case]] = {one.figure: {} for one in rules}

    def replace(self, gone: Iterable[str], rules: Iterable[ThresholdRule]) -> list[Exceeded | Recovered]:
        """Remove the rules of the metrics in `gone`, returning their breaches as recovered, and add `rules`."""
        changes: list[Exceeded | Recovered] = []
        for figure in gone:
            self._rules.pop(figure, None)
            for subject, case in self._cases.pop(figure, {}).items():
                if case.level is not None:
                    changes.append(Recovered(figure=figure, subject=subject, value=None))
        for one in rules:
            self._rules[one.figure] = one
            self._cases[one.figure] = {}
        return changes

    def restore(self, cases: tuple[OpenCase, ...], now: Instant) -> None:
        """Restore the breaches that were active before a restart."""
        for one in cases:
            if one.figure in self._cases:
                case = self._cases[one.figure][one.subject] = _Case(now)
                case.level, case.raised_ms = one.severity, one.raised_ms

    @property
    def open(self) -> tuple[OpenCase, ...]:
        """The active breaches."""
        return tuple(
            OpenCase(figure=figure, subject=subject, severity=case.level, raised_ms=case.raised_ms)
            for figure, cases in self._cases.items()
            for subject, case in cases.items()
            if case.level is not None
        )

    def is_open(self, figure: str, subject: str) -> bool:
        """Return whether `subject` has an active breach of the metric."""
        case = self._cases[figure].get(subject)
        return case is not None and case.level is not None

    @property
    def awaiting_requests(self) -> set[str]:
        """The subjects with an active or pending breach that outlasts silence."""
        return {one for figure, rule in self._rules.items() if rule.outlasts_silence for one in self._cases[figure]}

    def step(
        self, figures: Mapping[str, Mapping[str, float]], now: Instant, at_ms: int = 0
    ) -> list[Exceeded | Recovered]:
        """Evaluate the current values, given by metric and subject. `at_ms` is the wall time."""
        changes: list[Exceeded | Recovered] = []
        for figure, rule in self._rules.items():
            values, cases = figures.get(figure, {}), self._cases[figure]
            if rule.is_sparse and cases:
                values = {**dict.fromkeys(cases, 0.0), **values}
            # Normalize so that high is bad: one comparison then dismisses almost every subject.
            sign = -1.0 if rule.is_low else 1.0
            warn = sign * rule.warn
            for subject, value in values.items():
                if sign * value < warn and subject not in cases:
                    continue
                case = cases.get(subject)
                if case is None:
                    case = cases[subject] = _Case(now)
                case.seen_at = now
                was_error = case.level is Severity.ERROR
                for change in _evaluate(rule, case, subject, value, sign, now):
                    if was_error and case.level is Severity.WARNING and self._has_ended(rule, subject, case):
                        del cases[subject]
                        changes.append(Recovered(figure=figure, subject=subject, value=value))
                    else:
                        case.raised_ms = at_ms
                        changes.append(change)
            if cases:
                changes += self._forget(rule, cases, now)
        return changes

    def _has_ended(self, rule: ThresholdRule, subject: str, case: _Case) -> bool:
        return rule.outlasts_silence and self._is_dismissed(rule.figure, subject, case.raised_ms)

    def _forget(self, rule: ThresholdRule, cases: dict[str, _Case], now: Instant) -> list[Exceeded | Recovered]:
        """Drop healthy cases, and end or lower those that are no longer measured."""
        changes: list[Exceeded | Recovered] = []
        for subject, case in list(cases.items()):
            is_gone = now - case.seen_at >= GONE_S
            if case.level is None:
                if is_gone or case.bad_since is None:
                    del cases[subject]
            elif (is_gone and not rule.outlasts_silence) or (
                case.seen_at < now and self._has_ended(rule, subject, case)
            ):
                del cases[subject]
                changes.append(Recovered(figure=rule.figure, subject=subject, value=None))
            elif is_gone:
                case.bad_since = case.error_since = case.calm_since = None
                if case.level is Severity.ERROR:
                    case.level = Severity.WARNING
                    changes.append(Exceeded(figure=rule.figure, subject=subject, value=None, severity=case.level))
        return changes


def _evaluate(
    rule: ThresholdRule, case: _Case, subject: str, value: float, sign: float, now: Instant
) -> list[Exceeded | Recovered]:
    height = sign * value
    case.bad_since = _since(case.bad_since, now, holds=height >= sign * rule.warn)
    is_error = rule.error is not None and height >= sign * rule.error
    case.error_since = _since(case.error_since, now, holds=is_error)
    has_eased = case.level is Severity.ERROR and not is_error
    case.eased_since = _since(case.eased_since, now, holds=has_eased)
    is_calm = (rule.ends_with_error and has_eased) or height < sign * rule.clear
    case.calm_since = _since(case.calm_since, now, holds=is_calm)
    reached: Severity | None = None
    if case.bad_since is not None and now - case.bad_since >= rule.hold_s:
        reached = rule.severity
    error_hold_s = rule.hold_s if rule.error_hold_s is None else rule.error_hold_s
    if case.error_since is not None and now - case.error_since >= error_hold_s:
        reached = Severity.ERROR
    if reached is not None and (case.level is None or (case.level, reached) == (Severity.WARNING, Severity.ERROR)):
        case.level = reached
        return [Exceeded(figure=rule.figure, subject=subject, value=value, severity=reached)]
    if case.level is not None and case.calm_since is not None and now - case.calm_since >= rule.calm_s:
        case.level = case.bad_since = None
        return [Recovered(figure=rule.figure, subject=subject, value=value)]
    if rule.becomes_warning and case.eased_since is not None and now - case.eased_since >= rule.calm_s:
        case.level = Severity.WARNING
        return [Exceeded(figure=rule.figure, subject=subject, value=value, severity=Severity.WARNING)]
    return []


def _since(before: Instant | None, now: Instant, *, holds: bool) -> Instant | None:
    if not holds:
        return None
    return now if before is None else before


_TEXTS: Final = {one.figure: one.text for one in THRESHOLD_RULES}


def threshold_message(change: Exceeded | Recovered, subject: Subject, node: str) -> str:
    """Return a message such as `web.1: 94% of its memory limit in use`. The reader adds the reporting node."""
    name = subject.name or node
    if change.value is None:
        if isinstance(change, Exceeded):
            return f"{name}: a high {change.figure} is {UNCONFIRMED}"
        return f"{name}: {change.figure} is no longer measured"
    again = " (recovered)" if isinstance(change, Recovered) else ""
    is_time = "{since}" in _TEXTS[change.figure] and change.value > 0
    text = _TEXTS[change.figure].format(
        since=f" since {format_time(round(change.value * 1000))}" if is_time else "",
        percent=f"{change.value * 100:.0f}%",
        number=f"{change.value:.0f}",
        duration=format_duration(round(abs(change.value), 3 if change.value < 10 else 0)),
        peer=subject.peer,
        status=subject.status,
    )
    return f"{name}: {text}{again}"
