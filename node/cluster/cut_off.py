"""Tell a node that is cut off from peers that have failed. No I/O.

A node that loses most of its peers cannot know which side is at fault. It reports them all the same, and marks these
events with `cut_off_observer`. Readers discard a marked event if a node that was not cut off reported its author absent
at that time. The reports of a lone survivor have no such observer, and stand.
"""

import math
from collections.abc import Iterable, Sequence
from typing import Final

from node.core.monitoring.event_identity import Wording, event_subject
from orca.model.events import EventKind, NodeEvent
from orca.model.nodes.members import MemberState, MemberView

SILENT_MS: Final = 2_000
"""Less than gossip needs to declare a member dead."""
NOTICED_WITHIN_MS: Final = 30_000
"""A node may report its peers this long before they report it."""
CLOCK_SKEW_MS: Final = 2_000
"""Less than gossip needs to declare a member dead, so that a failure right after a node's return counts."""
_ABSENT: Final = frozenset({EventKind.MEMBER_SUSPECTED, EventKind.MEMBER_FAILED})
_ENDED: Final = frozenset({EventKind.MEMBER_REFUTED, EventKind.MEMBER_JOINED, EventKind.MEMBER_LEFT})


def may_be_cut_off(members: Iterable[MemberView], health_score: int) -> bool:
    """Return whether the observer of `members` lacks contact with a majority of the nodes.

    It suspects one peer at a time, so lost probes together with silence from all members count too.
    """
    peers = [member for member in members if not member.is_observer and not member.state.is_for_good]
    nodes = [peer for peer in peers if peer.id is not None]
    lost = sum(node.state in {MemberState.SUSPECT, MemberState.FAILED} for node in nodes)
    if 2 * lost >= len(nodes) + 1:
        return True
    ages_ms = [peer.heard_age_ms for peer in peers if peer.heard_age_ms is not None]
    return health_score > 0 and min(ages_ms, default=0) >= SILENT_MS


def cut_off_wording(member: str, observer: str) -> Wording:
    """Return the text of a marked event. Its own fingerprint keeps it from hiding a peer's report as a duplicate."""
    return Wording(
        f"{member} is out of reach of {observer}, which may itself be cut off",
        f"{member} is out of reach of a node that may be cut off",
    )


def without_false_reports(events: Sequence[NodeEvent]) -> Sequence[NodeEvent]:
    """Drop what a node reported about its peers while it was the one that was away."""
    if not any(event.cut_off_observer for event in events):
        return events
    absences = _absences(events)
    return [
        event
        for event in events
        if not any(
            since_ms - NOTICED_WITHIN_MS <= event.at_ms <= until_ms + CLOCK_SKEW_MS
            for since_ms, until_ms in absences.get(event.cut_off_observer, ())
        )
    ]


def _absences(events: Iterable[NodeEvent]) -> dict[str, list[tuple[float, float]]]:
    """Return when each member was absent according to nodes that were not cut off."""
    absences: dict[str, list[tuple[float, float]]] = {}
    since_ms: dict[str, int] = {}
    for event in sorted(events, key=lambda event: event.at_ms):
        if event.kind in _ABSENT and not event.cut_off_observer:
            since_ms.setdefault(event_subject(event), event.at_ms)
        elif event.kind in _ENDED and (name := event_subject(event)) in since_ms:
            absences.setdefault(name, []).append((since_ms.pop(name), event.at_ms))
    for name, at_ms in since_ms.items():
        absences.setdefault(name, []).append((at_ms, math.inf))
    absences.pop("", None)
    return absences
