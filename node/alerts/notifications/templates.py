"""Format notifications as plain text, from the same sentences as `orca alerts`. No I/O."""

import zlib
from collections.abc import Sequence
from typing import Final

import msgspec

from node.alerts.notifications.delivery_policy import Notification
from node.alerts.previous_occurrence import describe_occurrence
from orca.model.alerts.troubleshooting import troubleshooting_link
from orca.model.alerts.views import AlertView, Overview
from orca.model.events import Severity
from orca.model.units import format_duration

LINES_MAX: Final = 40
"""Alerts listed in one message; the rest are only counted."""
QUOTES_MAX: Final = 5


class Message(msgspec.Struct, frozen=True, kw_only=True):
    """An outgoing message. `kind` is info, success, warning or failure, for channels that color messages."""

    title: str
    body: str
    kind: str
    identity: str


def format_message(notices: Sequence[Notification], cluster: str, more: Sequence[AlertView] = ()) -> Message:
    """Return one message for `notices` and the updates in `more`. At least one must be non-empty."""
    assert notices or more, "a message needs content"
    known = "\n\n".join("\n".join((f"Update on {alert.id}:", *describe(alert))) for alert in more)
    if not notices:
        title = f"update on {more[0].id}" if len(more) == 1 else f"update on {len(more)} alerts"
        identity = f"{more[0].id}/{more[0].since_ms}/more/{zlib.crc32(known.encode()):08x}"
        return Message(title=f"[orca {cluster}] {title}", body=known, kind="info", identity=identity)
    identity = notices[0].identity if len(notices) == 1 else f"{notices[0].identity}+{len(notices) - 1}"
    title = _title(notices[0]) if len(notices) == 1 else _count(notices)
    body = _details(notices[0]) if len(notices) == 1 else _digest(notices)
    body = f"{body}\n\n{known}" if known else body
    return Message(title=f"[orca {cluster}] {title}", body=body, kind=_kind(notices), identity=identity)


def format_announcement(notice: Notification, cluster: str, title: str, text: str) -> Message:
    """Return the message of an announcement."""
    return Message(title=f"[orca {cluster}] {title}", body=text, kind=_kind([notice]), identity=notice.identity)


def format_summary(overview: Overview, cluster: str) -> Message:
    """Return the message with a model's summary of the firing alerts."""
    body = "\n".join(describe_overview(overview))
    identity = f"summary/{zlib.crc32(body.encode()):08x}"
    return Message(title=f"[orca {cluster}] summary", body=body, kind="info", identity=identity)


def test_message(cluster: str, channel: str, node: str) -> Message:
    """Return the message that tests a channel."""
    return Message(
        title=f"[orca {cluster}] test",
        body=f"This is a test notification for channel {channel}, sent by {node} on request.",
        kind="info",
        identity="test",
    )


def _title(notice: Notification) -> str:
    if not notice.state.is_firing:
        return f"resolved: {notice.alert}"
    return f"{'escalated to ' if notice.is_worse else ''}{notice.state.severity.value}: {notice.alert}"


def _count(notices: Sequence[Notification]) -> str:
    firing = sum(one.state.is_firing for one in notices)
    parts = [f"{firing} alerts" if firing > 1 else "1 alert"] if firing else []
    parts += [f"{len(notices) - firing} resolved"] if firing < len(notices) else []
    return ", ".join(parts)


def _kind(notices: Sequence[Notification]) -> str:
    firing = [one.state.severity for one in notices if one.state.is_firing]
    if not firing:
        return "success"
    return "failure" if Severity.ERROR in firing else "warning" if Severity.WARNING in firing else "info"


def _headline(notice: Notification) -> str:
    if notice.view is None:
        return "The alert no longer appears in any node's events."
    view = notice.view
    if notice.state.is_firing:
        return view.headline
    if view.resolved_by is not None:
        return f"{view.resolved_by.by} marked this problem with {view.subject} as resolved."
    fired_s = max(0, (view.resolved_at_ms or view.last_ms) - view.since_ms) // 1000
    return f"This problem with {view.subject} is over. The alert lasted {format_duration(fired_s)}."


def _evidence(view: AlertView) -> list[str]:
    quotes = [one.text for one in view.evidence] or view.quotes
    return [f"> {quote}" for quote in quotes[:QUOTES_MAX]]


def describe(view: AlertView) -> list[str]:
    """Return the lines that explain a firing alert."""
    return [*dict.fromkeys((view.headline, *view.facts)), *_evidence(view), *_timeline(view)]


def _timeline(view: AlertView) -> list[str]:
    steps = view.timeline if len(view.timeline) > 1 else ()
    lines = [f"- +{format_duration((one.at_ms - steps[0].at_ms) // 1000)} {one.text}" for one in steps]
    return ["Timeline:", *lines] if lines else []


def _details(notice: Notification) -> str:
    lines = [_headline(notice)]
    view = notice.view
    if view is not None:
        if notice.state.is_firing:
            lines = [*describe(view), *(describe_occurrence(one, view) for one in view.earlier[:1])]
        else:
            lines += _resolution(view)
        if view.stands_for:
            lines.append(f"Included alerts ({len(view.stands_for)}): {', '.join(view.stands_for[:5])}.")
    if notice.state.is_firing:
        lines += [*_manual([notice]), f"orca alerts show {notice.alert}"]
    return "\n".join(lines)


def _resolution(view: AlertView) -> list[str]:
    """The facts are in the present tense, so they are quoted as an earlier report."""
    lines = []
    if view.resolved_by is not None and view.resolved_by.reason:
        lines.append(f"Reason: {view.resolved_by.reason}")
    elif view.resolved_by is None and view.change:
        lines.append(f"Last change before it resolved: {view.change}")
    return [*lines, f"The earlier report was: “{view.facts[0]}”"]


def _manual(notices: Sequence[Notification]) -> list[str]:
    rules = (one.view.rule for one in notices if one.view is not None and one.state.is_firing)
    return [f"Manual: {link}" for link in dict.fromkeys(map(troubleshooting_link, rules))]


def describe_overview(overview: Overview) -> list[str]:
    """Return the lines of a summary: the model's words, or else the facts as a list."""
    prose = overview.prose
    if prose is not None and prose.text:
        return [overview.headline, f"{prose.label}: {prose.text}"]
    return [overview.headline, *(f"- {fact}" for fact in overview.facts)]


def _digest(notices: Sequence[Notification]) -> str:
    lines = [f"{_title(one)}: {_headline(one)}" for one in notices[:LINES_MAX]]
    if len(notices) > LINES_MAX:
        lines.append(f"… and {len(notices) - LINES_MAX} more")
    return "\n".join([*lines, *_manual(notices[:LINES_MAX]), "orca alerts"])
