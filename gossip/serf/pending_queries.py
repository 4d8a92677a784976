"""Track running queries: outgoing ones with their responders, and incoming ones awaiting a response.

Both tables are bounded. Each member's response counts once, and a query accepts about twice as many responses as there
were members when it started, so that no peer can flood the caller.
"""

from typing import Final, NamedTuple

import msgspec

from gossip.serf.effects import QueryEnded, QueryKey
from gossip.swim_and_serf_messages import Query, QueryResponse
from orca.model.units import Instant

OPEN_MAX: Final = 256
PENDING_MAX: Final = 1024
TIMEOUT_MAX_S: Final = 600.0
_NEVER: Final = Instant(float("inf"))


class _Open(msgspec.Struct):
    """The mutable state of an outgoing query."""

    handle: int
    key: QueryKey
    deadline: Instant
    expected: int
    wants_ack: bool
    acked: dict[str, None]
    answered: dict[str, None]


class PendingQuery(NamedTuple):
    """An incoming query that this node may respond to."""

    query: Query
    deadline: Instant


class QueryTracker:
    """Bookkeeping for queries; it sends nothing and ignores their content."""

    def __init__(self) -> None:
        self._open: dict[int, _Open] = {}
        self._handle_of: dict[QueryKey, int] = {}
        self._pending: dict[QueryKey, PendingQuery] = {}

    def is_open(self, handle: int) -> bool:
        """Return whether the outgoing query `handle` is still running."""
        return handle in self._open

    @property
    def is_full(self) -> bool:
        """Whether the limit on outgoing queries is reached."""
        return len(self._open) >= OPEN_MAX

    def open(self, handle: int, key: QueryKey, deadline: Instant, expected: int, *, wants_ack: bool) -> None:
        """Register an outgoing query."""
        self._open[handle] = _Open(
            handle=handle,
            key=key,
            deadline=deadline,
            expected=expected,
            wants_ack=wants_ack,
            acked={},
            answered={},
        )
        self._handle_of[key] = handle

    def response(self, response: QueryResponse, now: Instant) -> int | str:
        """Record `response` and return its query's handle, or the cause for dropping it."""
        handle = self._handle_of.get(QueryKey(response.ltime, response.query_id))
        if handle is None:
            return "query_unknown"
        query = self._open[handle]
        if now > query.deadline:
            return "query_over"
        if response.is_ack and not query.wants_ack:
            return "query_ack_unwanted"
        seen = query.acked if response.is_ack else query.answered
        if response.node in seen:
            return "query_duplicate"
        if len(seen) >= 2 * query.expected + 16:
            return "query_flood"
        seen[response.node] = None
        return handle

    def close(self, handle: int) -> QueryEnded | None:
        """End an outgoing query; return None if it had already ended."""
        query = self._open.pop(handle, None)
        if query is None:
            return None
        del self._handle_of[query.key]
        return QueryEnded(handle=handle, acks=len(query.acked), answers=len(query.answered), expected=query.expected)

    def receive(self, query: Query, deadline: Instant) -> None:
        """Track an incoming query until it gets a response or expires, evicting the oldest if needed."""
        if len(self._pending) >= PENDING_MAX:
            del self._pending[next(iter(self._pending))]
        self._pending[QueryKey(query.ltime, query.query_id)] = PendingQuery(query, deadline)

    def pending(self, key: QueryKey) -> PendingQuery | None:
        """Return the incoming query with `key`, if it is still pending."""
        return self._pending.get(key)

    def mark_responded(self, key: QueryKey) -> None:
        """Stop tracking an incoming query, which allows only one response."""
        self._pending.pop(key, None)

    def overdue(self, now: Instant) -> list[int]:
        """Return the handles of expired outgoing queries, and drop expired incoming ones."""
        for key in [key for key, pending in self._pending.items() if pending.deadline < now]:
            del self._pending[key]
        return sorted(handle for handle, query in self._open.items() if query.deadline <= now)

    def deadline(self) -> Instant:
        """Return when the next outgoing query expires."""
        return min(query.deadline for query in self._open.values()) if self._open else _NEVER

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        assert len(self._open) <= OPEN_MAX, f"{len(self._open)} outgoing queries, {OPEN_MAX} allowed"
        assert len(self._pending) <= PENDING_MAX, f"{len(self._pending)} incoming queries, {PENDING_MAX} allowed"
        keys = {query.key: handle for handle, query in self._open.items()}
        assert keys == self._handle_of, "query keys and handles do not match"
