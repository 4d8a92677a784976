"""Find earlier occurrences of an alert and the change that preceded each resolution. No I/O.

Whether a change fixed the alert cannot be known, so only the order of events is reported.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from node.core.secrets.redaction import quotable, quotable_actor
from orca.model.alerts.views import AlertView, EarlierRun
from orca.model.events import EventKind, NodeEvent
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


def describe_occurrence(run: EarlierRun, alert: AlertView) -> str:
    """Describe an earlier occurrence in one sentence."""
    lasted = format_duration((run.until_ms - run.since_ms) // 1000)
    ago = format_duration((alert.since_ms - run.until_ms) // 1000)
    change = (
        f"; last change before it resolved: {run.change}"
        if run.change
        else "; it resolved without a change to the service"
    )
    return f"It previously fired for {lasted}, ending {ago} before this occurrence{change}."
