"""Find earlier occurrences of an alert and the change that preceded each resolution. No I/O.

Occurrences of the same alert come first, newest first, then alerts of the same service with the same most likely cause.
Whether a change fixed the alert cannot be known, so only the order of events is reported.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from node.core.redaction import quotable, quotable_actor
from orca.model.alert import AlertView, EarlierRun
from orca.model.event import EventKind, NodeEvent
from orca.model.units import format_duration

RUNS_MAX: Final = 3
GRACE_MS: Final = 60_000
"""The time for which replicas may keep failing after the change that replaces them."""
CHANGES: Final = frozenset(
    {
        EventKind.SERVICE_DEPLOYED,
        EventKind.SERVICE_SCALED,
        EventKind.SERVICE_STOPPED,
        EventKind.SERVICE_REMOVED,
        EventKind.SERVICE_RESTARTED,
        EventKind.SERVICE_ROLLED_BACK,
        EventKind.ROLLOUT_PROMOTED,
    }
)


class Occurrence(msgspec.Struct, frozen=True, kw_only=True):
    """One occurrence of an alert. `last_ms` is the time of the last event that raised it."""

    since_ms: int
    last_ms: int
    until_ms: int


def change_before_end(run: Occurrence, changes: Sequence[NodeEvent]) -> str:
    """Return the message of the change after which the failures stopped, or an empty string.

    `changes` are those of the alert's service, oldest first.
    """
    within = [one for one in changes if run.since_ms <= one.at_ms <= run.until_ms]
    before = [one for one in within if one.at_ms <= run.last_ms + GRACE_MS]
    found = before[-1:] or within[:1]
    if not found:
        return ""
    what, by, rest = found[0].message.partition(" by ")
    return quotable(what) + by + quotable_actor(rest)


def with_similar(alerts: Sequence[AlertView]) -> tuple[AlertView, ...]:
    """Add to each alert the earlier resolved alerts of its service that had the same most likely cause."""
    over: dict[tuple[str, str], list[AlertView]] = {}
    for one in alerts:
        if one.service is not None and one.resolved_at_ms is not None and one.causes:
            over.setdefault((one.service, one.causes[0].cause), []).append(one)
    return tuple(
        _with(one, over.get((one.service or "", one.causes[0].cause), ())) if one.causes else one for one in alerts
    )


def _with(alert: AlertView, others: Iterable[AlertView]) -> AlertView:
    runs = [
        EarlierRun(alert=one.id, since_ms=one.since_ms, until_ms=one.resolved_at_ms, change=one.change)
        for one in others
        if one.id != alert.id and one.resolved_at_ms is not None and one.resolved_at_ms <= alert.since_ms
    ]
    if not runs:
        return alert
    runs.sort(key=lambda one: -one.until_ms)
    return msgspec.structs.replace(alert, earlier=(*alert.earlier, *runs)[:RUNS_MAX])


def describe_occurrence(run: EarlierRun, alert: AlertView) -> str:
    """Describe an earlier occurrence in one sentence."""
    lasted = format_duration((run.until_ms - run.since_ms) // 1000)
    ago = format_duration((alert.since_ms - run.until_ms) // 1000)
    what = "It" if run.alert == alert.id else run.alert
    change = (
        f"; last change before it resolved: {run.change}"
        if run.change
        else "; it resolved without a change to the service"
    )
    return f"{what} previously fired for {lasted}, ending {ago} before this occurrence{change}."
