"""Streaming responses: server-sent events (HTML Standard §9.2) and JSON lines."""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, aclosing
from typing import Final

import msgspec
import trio

from orca.errors import ErrorEnvelope, OrcaError, to_body
from orca.http import StreamResponse

KEEP_ALIVE_S: Final = 15.0
SSE: Final = "text/event-stream"
NDJSON: Final = "application/x-ndjson"
KEEP_ALIVE: Final = b": keep-alive\n\n"


def sse_message(event: str, body: msgspec.Struct, event_id: int | None = None) -> bytes:
    """Encode one event. JSON contains no raw newlines, so the data is a single line."""
    head = b"" if event_id is None else b"id: %d\n" % event_id
    return head + b"event: " + event.encode("ascii") + b"\ndata: " + msgspec.json.encode(body) + b"\n\n"


def error_line(error: OrcaError) -> bytes:
    """Encode `error` as the last line of a stream whose headers were already sent."""
    return msgspec.json.encode(ErrorEnvelope(error=to_body(error))) + b"\n"


async def wait_or_keep_alive[T](wait: Callable[[], Awaitable[T]], said_at: float) -> T | None:
    """Return the result of `wait`, or None when a keep-alive is due.

    `said_at` is the trio time of the last write to the client, not the start of this wait: `wait` may repeatedly return
    results that this client does not receive.
    """
    with trio.move_on_at(said_at + KEEP_ALIVE_S):
        return await wait()
    return None


def sse_response(make: Callable[[], AsyncGenerator[bytes]]) -> StreamResponse:
    """Return a stream of server-sent events. An OrcaError becomes its last event, `error`."""
    return sse_stream(_closing(lambda: _with_error_event(make)))


def sse_stream(content: AbstractAsyncContextManager[AsyncIterator[bytes]]) -> StreamResponse:
    """Return a stream of server-sent events from a context manager."""
    return StreamResponse(
        headers=(("content-type", SSE), ("cache-control", "no-store"), ("x-accel-buffering", "no")), content=content
    )


def lines_response(content: AbstractAsyncContextManager[AsyncIterator[bytes]]) -> StreamResponse:
    """Return a stream of JSON lines."""
    return StreamResponse(headers=(("content-type", NDJSON), ("cache-control", "no-store")), content=content)


@contextlib.asynccontextmanager
async def _closing(make: Callable[[], AsyncGenerator[bytes]]) -> AsyncGenerator[AsyncIterator[bytes]]:
    async with aclosing(make()) as pieces:
        yield pieces


async def _with_error_event(make: Callable[[], AsyncGenerator[bytes]]) -> AsyncGenerator[bytes]:
    try:
        async with aclosing(make()) as pieces:
            async for piece in pieces:
                yield piece
    except OrcaError as error:
        yield sse_message("error", ErrorEnvelope(error=to_body(error)))
