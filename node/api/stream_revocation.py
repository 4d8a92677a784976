"""Close streaming responses when the caller's token is revoked or expires."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import msgspec
import trio

from node.api.caller import RevocationWatcher
from node.api.streaming_responses import NDJSON, SSE, error_line, sse_message
from orca.errors import ErrorEnvelope, OrcaError, to_body
from orca.http import StreamResponse


def until_revoked(
    reply: StreamResponse, standing: RevocationWatcher, encode_error: Callable[[OrcaError], bytes] | None
) -> StreamResponse:
    """Wrap `reply` so that it ends with an error when `standing` returns: in its own format, or by being cut off."""
    media = next((value for name, value in reply.headers if name == "content-type"), "")
    tell = encode_error or {SSE: _error_event, NDJSON: error_line}.get(media, _cut_off)
    return msgspec.structs.replace(reply, content=_watched(reply.content, standing, tell))


def _cut_off(error: OrcaError) -> bytes:
    """In a download, an error line would pass for the end of the file."""
    raise error


def _error_event(error: OrcaError) -> bytes:
    return sse_message("error", ErrorEnvelope(error=to_body(error)))


@asynccontextmanager
async def _watched(
    content: AbstractAsyncContextManager[AsyncIterator[bytes]],
    standing: RevocationWatcher,
    tell: Callable[[OrcaError], bytes],
) -> AsyncGenerator[AsyncIterator[bytes]]:
    async with content as pieces, trio.open_nursery() as nursery:
        watched = _Watched(pieces, tell)
        nursery.start_soon(watched.watch, standing)
        yield watched
        nursery.cancel_scope.cancel()


class _Watched(AsyncIterator[bytes]):
    """Yields `pieces` until `watch` gets an error, then yields that error and stops."""

    def __init__(self, pieces: AsyncIterator[bytes], tell: Callable[[OrcaError], bytes]) -> None:
        self._pieces = pieces
        self._tell = tell
        self._scope = trio.CancelScope()
        self._error: OrcaError | None = None
        self._is_over = False

    async def watch(self, standing: RevocationWatcher) -> None:
        self._error = await standing()
        self._scope.cancel()

    async def __anext__(self) -> bytes:
        if self._is_over:
            raise StopAsyncIteration
        if self._error is None:
            with trio.CancelScope() as self._scope:
                return await anext(self._pieces)
        assert self._error is not None, "only `watch` cancels, after setting the error"
        self._is_over = True
        return self._tell(self._error)
