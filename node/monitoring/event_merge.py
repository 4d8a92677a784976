"""Merge and deduplicate the event logs of several nodes. No I/O.

Every node that was alive records the events derived from the Raft log, so each is shown once. Gossip events that
several nodes observe within `SAME_MS` are also shown once. The cursor for the previous page holds a position in each
node's log, plus the events already shown that a node may return again: Raft entries that its position has not passed
yet, and gossip events shortly before the page's first event.
"""

import math
import re
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from node.cluster.cut_off import without_false_reports
from node.core.monitoring.event_identity import fingerprint_of
from orca.errors import InvalidRequestError
from orca.model.events import CLUSTER_KINDS, NodeEvent
from orca.model.ids import NodeId

SAME_MS: Final = 10_000
REMEMBERED_MAX: Final = 2_000
SHOWN_MAX: Final = 400
"""The newest shown events in a cursor. With the positions of about 400 nodes they still fit in a URL."""

_SHOWN: Final = re.compile(r"([0-9a-f]{1,8})-([is])([0-9]{1,18})")
_PLACE: Final = re.compile(r"(.+)\.([0-9]{1,18})")


class ShownEvent(msgspec.Struct, frozen=True, kw_only=True):
    """An event already shown: its fingerprint, and its Raft index or else the time it was observed."""

    mark: int
    index: int | None = None
    at_ms: int | None = None


class Cursor(msgspec.Struct, frozen=True, kw_only=True):
    """A paging position: the lowest sequence number read from each node, and the events already shown."""

    places: Mapping[NodeId, int] = {}
    told: tuple[ShownEvent, ...] = ()


class NodePage(msgspec.Struct, frozen=True, kw_only=True):
    """One node's response: its events, oldest first, and the last sequence number that it scanned."""

    node: NodeId
    events: tuple[NodeEvent, ...]
    last_sequence: int


class MergedPage(msgspec.Struct, frozen=True, kw_only=True):
    """Merged events, oldest first. `earlier` is empty if there is no previous page."""

    events: tuple[NodeEvent, ...]
    earlier: str
    later: str


class Deduplicator:
    """Detects duplicates among the last `REMEMBERED_MAX` events.

    An event that several nodes observe at about the same time counts once; one that a node observes twice counts twice.
    """

    def __init__(self, told: Iterable[ShownEvent] = ()) -> None:
        self._seen: dict[tuple[object, ...], tuple[int, set[NodeId]]] = {}
        self._earlier: dict[tuple[int, int | None], int | None] = {(one.mark, one.index): one.at_ms for one in told}

    def is_new(self, event: NodeEvent) -> bool:
        """Return whether `event` has not been seen before, and remember it."""
        key = _identity(event)
        mark = (fingerprint_of(event), event.log_index)
        if mark in self._earlier:
            at_ms = self._earlier[mark]
            return at_ms is not None and abs(event.at_ms - at_ms) > SAME_MS
        before_ms, observers = self._seen.pop(key, (None, set()))
        is_new = before_ms is None or (
            event.log_index is None and (event.node in observers or abs(event.at_ms - before_ms) > SAME_MS)
        )
        self._seen[key] = event.at_ms, {event.node} if is_new else observers | {event.node}
        if len(self._seen) > REMEMBERED_MAX:
            del self._seen[next(iter(self._seen))]
        return is_new


def merge_pages(pages: Iterable[NodePage], cursor: Cursor, limit: int) -> MergedPage:
    """Return the newest `limit` events of all pages.

    Each page must hold its node's newest `limit` events below the cursor, or all of them if there are fewer.
    """
    known = tuple(pages)
    every = sorted((event for page in known for event in page.events), key=_order)
    repetitions = Deduplicator(cursor.told)
    events = [event for event in without_false_reports(every) if repetitions.is_new(event)]
    chosen = events[-limit:]
    cut = _order(chosen[0]) if len(events) > limit else None
    earlier = dict(cursor.places)
    is_more = False
    lowest = oldest_ms = -math.inf  # no node will return entries or gossip events beyond these again
    for page in known:
        left = [event for event in page.events if cut is not None and _order(event) < cut]
        taken = page.events[len(left) :]
        if taken:
            earlier[page.node] = taken[0].sequence
        if left or len(page.events) >= limit:
            is_more = True
            lowest = max(lowest, min((one.log_index for one in taken if one.log_index is not None), default=math.inf))
            oldest_ms = max(oldest_ms, taken[0].at_ms if taken else math.inf)
    later = Cursor(places={page.node: page.last_sequence for page in known})
    told = _still_relevant([*cursor.told, *(_shown(event) for event in reversed(chosen))], lowest, oldest_ms)
    before = write_cursor(Cursor(places=earlier, told=told)) if is_more else ""
    return MergedPage(events=tuple(chosen), earlier=before, later=write_cursor(later))


def merge_events(events: Iterable[NodeEvent]) -> tuple[NodeEvent, ...]:
    """Merge overlapping event lists in time order, without duplicates or the false reports of a cut-off node."""
    known, repetitions = {_order(one): one for one in events}, Deduplicator()
    return tuple(filter(repetitions.is_new, without_false_reports([known[key] for key in sorted(known)])))


def _still_relevant(told: Iterable[ShownEvent | None], lowest: float, oldest_ms: float) -> tuple[ShownEvent, ...]:
    """Keep the events that may recur: Raft entries below `lowest`, and gossip events up to about `oldest_ms`."""
    kept = [
        one
        for one in told
        if one is not None
        and (one.index < lowest if one.index is not None else (one.at_ms or 0) <= oldest_ms + SAME_MS)
    ]
    return tuple(kept[-SHOWN_MAX:])


def _shown(event: NodeEvent) -> ShownEvent | None:
    """Return the cursor entry for `event`, or None if only one node records it."""
    if event.log_index is not None:
        return ShownEvent(mark=fingerprint_of(event), index=event.log_index)
    return ShownEvent(mark=fingerprint_of(event), at_ms=event.at_ms) if event.kind in CLUSTER_KINDS else None


def write_cursor(cursor: Cursor) -> str:
    """Encode `cursor` for a URL."""
    parts = [f"{node}.{sequence}" for node, sequence in sorted(cursor.places.items())]
    parts += [f"{one.mark:x}-{'s' if one.index is None else 'i'}{one.index or one.at_ms or 0}" for one in cursor.told]
    return "~".join(parts)


def read_cursor(text: str) -> Cursor:
    """Decode the output of `write_cursor`. Raises InvalidRequestError."""
    places: dict[NodeId, int] = {}
    told: list[ShownEvent] = []
    for part in text.split("~") if text else ():
        if (found := _SHOWN.fullmatch(part)) is not None:
            number = int(found[3])
            is_entry = found[2] == "i"
            told.append(
                ShownEvent(
                    mark=int(found[1], 16), index=number if is_entry else None, at_ms=None if is_entry else number
                )
            )
        elif (found := _PLACE.fullmatch(part)) is not None:
            places[NodeId(found[1])] = int(found[2])
        else:
            raise InvalidRequestError("invalid cursor: pass the `earlier` or `later` value of a response unchanged")
    return Cursor(places=places, told=tuple(told))


def _order(event: NodeEvent) -> tuple[int, str, int]:
    return event.at_ms, event.node, event.sequence


def _identity(event: NodeEvent) -> tuple[object, ...]:
    if event.log_index is not None:
        return "log", event.log_index, event.kind, fingerprint_of(event)
    if event.kind in CLUSTER_KINDS:
        return "seen", event.kind, fingerprint_of(event)
    return "own", event.node, event.sequence
