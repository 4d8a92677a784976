"""Decode streaming responses into typed items."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Final

import trio

from orca.client.liveness import SILENT, NodeSilentError
from orca.client.node_discovery import NodeAddress
from orca.client.responses import BuildLine, LogLine, decode_error, decoded
from orca.client.stream_parser import LineSplitter, SseMessage, SseParser
from orca.errors import NodeUnreachableError, OrcaError, PeerProtocolError, from_body
from orca.http import HttpStream
from orca.model.events import NodeEvent
from orca.model.monitoring.views import LogRecord
from orca.model.observation import NodeSilence

SSE_SILENCE_S: Final = 45.0
"""Idle timeout: three times the node's keep-alive interval."""


class Guarded[T](AsyncIterator[T]):
    """Iterator that converts connection errors in `items` to `NodeUnreachableError`."""

    def __init__(self, items: AsyncIterator[T], address: NodeAddress) -> None:
        self._items = items
        self._address = address

    async def __anext__(self) -> T:
        try:
            return await anext(self._items)
        except NodeSilentError as error:
            raise self._cut_off(SILENT) from error
        except trio.BrokenResourceError as error:
            raise self._cut_off("the connection was closed mid-stream") from error
        except trio.TooSlowError as error:
            raise self._cut_off(f"no data for {SSE_SILENCE_S:g} s") from error

    def _cut_off(self, why: str) -> NodeUnreachableError:
        return NodeUnreachableError(
            f"lost the stream from {self._address}: {why}",
            hint="check `orca nodes`; if this node is down, select another with --node or ORCA_NODE",
        )


async def _messages(stream: HttpStream) -> AsyncGenerator[SseMessage]:
    parser = SseParser()
    async for piece in stream.chunks(idle_timeout_s=SSE_SILENCE_S):
        for message in parser.feed(piece):
            if message.event == "error":
                raise decode_error(200, message.data, "the stream")
            yield message


async def sse_items[T](stream: HttpStream, kind: type[T]) -> AsyncGenerator[T]:
    """Decode every message of `stream` as `kind`."""
    async with aclosing(_messages(stream)) as messages:
        async for message in messages:
            yield decoded(message.data, kind, "the stream")


async def events(stream: HttpStream, told: Callable[[NodeSilence], None]) -> AsyncGenerator[NodeEvent]:
    """Yield the events of `stream`, and pass unreachable nodes to `told`."""
    async with aclosing(_messages(stream)) as messages:
        async for message in messages:
            if message.event == "silent":
                told(decoded(message.data, NodeSilence, "the stream"))
            else:
                yield decoded(message.data, NodeEvent, "the stream")


async def _lines(stream: HttpStream) -> AsyncGenerator[bytes]:
    splitter = LineSplitter()
    async for piece in stream.chunks():
        for line in splitter.feed(piece):
            if line:
                yield line
    if splitter.rest:
        raise PeerProtocolError("the node's stream ended in the middle of a line")


def log_records(stream: HttpStream) -> AsyncGenerator[LogRecord]:
    """Decode the response of `GET /v1/logs`."""
    return line_items(stream, LogRecord)


async def line_items[T](stream: HttpStream, kind: type[T]) -> AsyncGenerator[T]:
    """Decode every JSON line of `stream` as `kind`, and raise the error that may end it."""
    async with aclosing(_lines(stream)) as lines:
        async for line in lines:
            if line.startswith(b'{"error":'):
                raise from_body(decoded(line, LogLine, "the stream").error)
            yield decoded(line, kind, "the stream")


async def build_lines(stream: HttpStream) -> AsyncGenerator[str]:
    """Yield a build's output lines, and raise its error if it fails."""
    async with aclosing(_lines(stream)) as lines:
        async for line in lines:
            message = decoded(line, BuildLine, "the stream")
            if message.error is not None:
                raise from_body(message.error)
            if message.image is not None:
                return
            yield message.line
    raise OrcaError("the build stream ended without a result")
