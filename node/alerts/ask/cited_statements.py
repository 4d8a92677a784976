"""Build statements that cite their evidence. No I/O."""

import shlex
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from node.alerts.ask.fact_types import Facts
from node.core.secrets.redaction import QUOTE_CHARACTERS_MAX, quotable
from orca.model.alerts.ask import Citation, CitationKind, Statement
from orca.model.alerts.views import AlertRule, AlertView, EvidenceKind
from orca.model.events import EventKind, NodeEvent
from orca.model.monitoring.timeseries import SeriesPoint, SeriesView
from orca.model.replicas.allocation import Phase
from orca.model.units import WallMs, format_duration

CURRENT_MS: Final = 300_000
EVIDENCE_MAX: Final = 3
LISTED_MAX: Final = 12
CHECKS_MAX: Final = 8
_TELLING: Final = frozenset({EvidenceKind.LOG, EvidenceKind.CHANGE, EvidenceKind.DEPENDENCY})
USER_ACTIONS: Final = frozenset(
    {
        EventKind.SERVICE_DEPLOYED,
        EventKind.SERVICE_SCALED,
        EventKind.SERVICE_STOPPED,
        EventKind.SERVICE_STARTED,
        EventKind.SERVICE_RESTARTED,
        EventKind.SERVICE_ROLLED_BACK,
        EventKind.SERVICE_REMOVED,
        EventKind.ROLLOUT_PROMOTED,
        EventKind.ROLLOUT_PAUSED,
        EventKind.ROLLOUT_RESUMED,
        EventKind.MAINTENANCE_BEGUN,
        EventKind.MAINTENANCE_ENDED,
    }
)
"""Events for user actions on a service, such as `web was deployed by token:ci, revision 3`."""


class Check(NamedTuple):
    """The result of checking one thing, as a sentence without its period."""

    text: str
    is_good: bool = True


def check_statements(facts: Facts, checks: Iterable[Check], what: str, command: str) -> list[Statement]:
    """Return statements for the first results, problems first, and count the others."""
    ordered = sorted(checks, key=lambda one: one.is_good)
    texts, rest = [one.text for one in ordered[:CHECKS_MAX]], ordered[CHECKS_MAX:]
    if rest:
        texts.append(f"Results not listed: {len(rest)}, {sum(not one.is_good for one in rest)} of them with a problem")
    return [state_statement(facts, f"{one.removesuffix('.')}.", what, command) for one in texts]


def rule_statements(facts: Facts, *rules: AlertRule) -> list[Statement]:
    """Return the summaries of the firing alerts of `rules`."""
    alerts = [one for one in facts.firing if one.rule in rules][:CHECKS_MAX]
    return [one for alert in alerts for one in alert_statements(alert, has_cause=False)]


def listed(items: Sequence[str]) -> str:
    """Join the first `items`, and count the others."""
    more = f" and {len(items) - LISTED_MAX} more" if len(items) > LISTED_MAX else ""
    return ", ".join(items[:LISTED_MAX]) + more


def reason_of(problem: str) -> str:
    """Format a problem, if there is one, as the end of a sentence."""
    return f": {quotable(problem)}" if problem else ""


def ago(facts: Facts, at_ms: int) -> str:
    """Format a past time, as in `12m ago`."""
    return f"{format_duration(max(0, facts.now_ms - at_ms) // 1000)} ago"


def state_statement(facts: Facts, text: str, what: str, command: str) -> Statement:
    """Return a statement that cites the current state; `what` names the source."""
    return Statement(
        text=text, citation=Citation(kind=CitationKind.STATE, text=what, at_ms=facts.now_ms), command=command
    )


def safe_message(event: NodeEvent) -> str:
    """Return the event's message, safe to display. User actions contain only validated names and skip redaction."""
    if event.kind in USER_ACTIONS:
        return "".join(one if one.isprintable() else " " for one in event.message)[:QUOTE_CHARACTERS_MAX]
    return quotable(event.message)


def event_statement(facts: Facts, text: str, event: NodeEvent, command: str) -> Statement:
    """Return a statement that quotes an event."""
    return Statement(
        text=text,
        citation=Citation(
            kind=CitationKind.EVENT,
            text=safe_message(event),
            at_ms=event.at_ms,
            node=facts.node_name(event.node),
        ),
        command=command,
    )


def metric_statement(text: str, series: SeriesView, point: SeriesPoint, command: str) -> Statement:
    """Return a statement that cites a metric sample."""
    return Statement(
        text=text,
        citation=Citation(
            kind=CitationKind.FIGURE,
            text=f"{series.figure} {point.peak:.6g}",
            at_ms=WallMs(point.at_s * 1000),
            node=series.node_name or series.node,
        ),
        command=command,
    )


def about_alert(alert: AlertView, text: str, at_ms: WallMs | None = None) -> Statement:
    """Return a statement that cites an alert."""
    command = shlex.join(("orca", "alerts", "show", alert.id))
    return Statement(text=text, citation=Citation(kind=CitationKind.ALERT, text=alert.id, at_ms=at_ms), command=command)


def resolved_statement(facts: Facts, alert: AlertView) -> Statement:
    """Return a statement about a resolved alert."""
    assert alert.resolved_at_ms is not None, "the alert is still firing"
    (said,) = alert_statements(alert, has_cause=False)
    text = f"{alert.facts[0]} It began {ago(facts, alert.since_ms)}. Resolved {ago(facts, alert.resolved_at_ms)}."
    return Statement(text=text, citation=said.citation, command=said.command)


def alert_statements(alert: AlertView, *, has_cause: bool = True) -> list[Statement]:
    """Return statements for an alert's summary and, with `has_cause`, its evidence."""
    shown = shlex.join(("orca", "alerts", "show", alert.id))
    citation = Citation(
        kind=CitationKind.ALERT, text=alert.quotes[0] if alert.quotes else alert.id, at_ms=alert.last_ms
    )
    found = [Statement(text=alert.headline, citation=citation, command=shown)]
    if has_cause and (taken := alert.acknowledged) is not None:
        found.append(about_alert(alert, f"{taken.by} has acknowledged it{reason_of(taken.reason)}.", taken.at_ms))
    source = Citation(kind=CitationKind.ALERT, text=alert.id)
    for cause in alert.causes[:1] if has_cause else ():
        texts = [f"{one.text}." for one in alert.evidence if one.kind in _TELLING][:EVIDENCE_MAX]
        found += [Statement(text=text, citation=source, command=cause.command) for text in texts]
    return found


def series_of(facts: Facts, figure: str, **subject: object) -> list[SeriesView]:
    """Return the non-empty series of metric `figure` whose fields match `subject`."""
    return [
        one
        for one in facts.series
        if one.figure == figure and one.points and all(getattr(one, key) == value for key, value in subject.items())
    ]


def worst(series: Iterable[SeriesView], *, is_low: bool = False) -> tuple[SeriesView, SeriesPoint] | None:
    """Return the most extreme point and its series."""
    found = [(one, point) for one in series for point in one.points]
    if is_low:
        return min(found, key=lambda one: one[1].mean, default=None)
    return max(found, key=lambda one: one[1].peak, default=None)


def is_current(facts: Facts, series: SeriesView) -> bool:
    """Return whether `series` describes the present. That of a replica outlasts its process by days."""
    if series.service is not None and series.allocation is not None:
        service = facts.service(series.service)
        replicas = () if service is None else service.allocations
        if not any(replica.id == series.allocation and replica.phase is Phase.RUNNING for replica in replicas):
            return False
    return series.points[-1].at_s * 1000 >= facts.now_ms - CURRENT_MS


def newest(series: SeriesView) -> SeriesPoint:
    """Return the last point of `series`."""
    return series.points[-1]
