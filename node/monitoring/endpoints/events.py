"""`GET /v1/events`: pages of events of this node or of all nodes, or a stream of server-sent events."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec
import trio

from node.api.caller import Caller
from node.api.permissions import VIEWER, Permission, Scope
from node.api.query_param_types import EVENTS_LIMIT_MAX, EventsQuery
from node.api.routing import Call, NoBody, route
from node.api.streaming_responses import KEEP_ALIVE, sse_message, sse_response, sse_stream, wait_or_keep_alive
from node.monitoring.event_merge import Deduplicator
from node.monitoring.event_queries import EventQueries, FeedItem
from orca.errors import InvalidRequestError
from orca.http import Request, StreamResponse
from orca.model.monitoring.views import EventsReply
from orca.model.observation import NodeSilence


@dataclass(frozen=True)
class EventEndpoints:
    """The route that lists and streams events."""

    events: EventQueries

    @route(
        "GET",
        "/v1/events",
        Permission(VIEWER, Scope.LIST),
        summary="List or stream events",
        tag="cluster",
        reply=EventsReply,
    )
    async def list_events(self, call: Call[EventsQuery, NoBody]) -> EventsReply | StreamResponse:
        """Return one page, or a stream if `follow` or the `Accept` header requests it.

        A reconnecting browser sends `Last-Event-ID`, which overrides the stale `after` in its URL.
        """
        query = call.query
        _check(query)
        if query.follow or "text/event-stream" in (call.request.header("accept") or ""):
            if query.before is not None or query.earlier:
                raise InvalidRequestError("'before' and 'earlier' apply only to pages, not to streams")
            if query.everywhere:
                return sse_stream(self._open_all(call))
            last = _last_event_id(call.request)
            if last is not None:
                query = msgspec.structs.replace(query, after=last)
            return sse_response(partial(self._follow, call.caller, query))
        if query.everywhere:
            return await self.events.page_of_all(call.caller, query)
        page = await self.events.page(call.caller, query, query.after, query.limit)
        return msgspec.structs.replace(page, standing=self.events.retained(call.caller, query))

    async def _follow(self, caller: Caller, query: EventsQuery) -> AsyncGenerator[bytes]:
        after, limit = query.after, query.limit
        said_at = trio.current_time()
        while True:
            page = await self.events.page(caller, query, after, limit)
            for event in page.events:
                yield sse_message("event", event, event.sequence)
                said_at = trio.current_time()
            after, limit = max(page.last_sequence, after or 0), EVENTS_LIMIT_MAX
            while await wait_or_keep_alive(partial(self._has_event, after), said_at) is None:
                yield KEEP_ALIVE
                said_at = trio.current_time()

    async def _has_event(self, after: int) -> bool:
        await self.events.local.wait_event(after)
        return True

    @asynccontextmanager
    async def _open_all(self, call: Call[EventsQuery, Any]) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the deduplicated events of all nodes, and `silent` when a node becomes unreachable."""
        async with (
            self.events.follow_all(call.caller, call.query) as news,
            aclosing(_encode_events(news)) as pieces,
        ):
            yield pieces


def _check(query: EventsQuery) -> None:
    if query.everywhere and (query.after is not None or query.before is not None):
        raise InvalidRequestError("sequence numbers are per node: with 'everywhere', page with 'earlier' and 'later'")
    if not query.everywhere and (query.earlier or query.later):
        raise InvalidRequestError(
            "'earlier' and 'later' require 'everywhere'; for one node, page with 'after' and 'before'"
        )


def _last_event_id(request: Request) -> int | None:
    text = request.header("last-event-id")
    if text is None:
        return None
    if not (text.isascii() and text.isdigit() and len(text) <= 18):
        raise InvalidRequestError(f"invalid Last-Event-ID header {text[:40]!r}: must be a numeric event ID")
    return int(text)


async def _encode_events(receive: trio.MemoryReceiveChannel[FeedItem]) -> AsyncGenerator[bytes]:
    repetitions = Deduplicator()
    said_at = trio.current_time()
    while True:
        news = await wait_or_keep_alive(receive.receive, said_at)
        if news is None:
            yield KEEP_ALIVE
        elif isinstance(news, NodeSilence):
            yield sse_message("silent", news)
        elif repetitions.is_new(news):
            yield sse_message("event", news)
        else:
            continue
        said_at = trio.current_time()
