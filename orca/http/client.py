"""A client for one server, which reuses its connections.

httpcore's pool does not tell whether a connection was reused, which decides about a retry. It also keeps a connection
for ever if its first request is cancelled before it is sent.
"""

import contextlib
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

import msgspec
import trio

from orca.http.connection import HttpConnection, HttpStream
from orca.http.connectors_and_listeners import Connect
from orca.http.messages import Headers, HttpLimits

_IDEMPOTENT: Final = frozenset({"GET", "HEAD", "PUT", "DELETE", "OPTIONS"})
_IDLE_S_MAX: Final = 0.8 * HttpLimits().idle_timeout_s
"""Less than a node's idle timeout, so that no request is sent just as the node closes the connection."""


class HttpReply(msgspec.Struct, frozen=True, kw_only=True):
    """A complete response."""

    status: int
    headers: Headers
    body: bytes

    def header(self, name: str) -> str | None:
        """Return the first header called `name` (lowercase), or None."""
        return next((value for key, value in self.headers if key == name), None)


class HttpClient:
    """Client for one server, with `host` as the `Host` header. Tasks may share it."""

    def __init__(self, connect: Connect, *, host: str, idle_connections_max: int = 4) -> None:
        self._connect = connect
        self._host = host
        self._idle_since: dict[HttpConnection, float] = {}
        self._idle_max = idle_connections_max

    async def request(
        self,
        method: str,
        target: str,
        *,
        headers: Headers = (),
        body: bytes | AsyncIterator[bytes] = b"",
        timeout_s: float = 30.0,
        body_bytes_max: int = 64 * 2**20,
    ) -> HttpReply:
        """Return the complete response within `timeout_s`. See the package docstring for exceptions."""
        with trio.fail_after(timeout_s):
            async with self.stream(method, target, headers=headers, body=body, timeout_s=timeout_s) as stream:
                content = await stream.read(body_bytes_max)
                return HttpReply(status=stream.status, headers=stream.headers, body=content)

    @contextlib.asynccontextmanager
    async def stream(
        self,
        method: str,
        target: str,
        *,
        headers: Headers = (),
        body: bytes | AsyncIterator[bytes] = b"",
        timeout_s: float = 30.0,
    ) -> AsyncGenerator[HttpStream]:
        """Stream the response. `timeout_s` limits each step until the response head arrives.

        An iterator body is sent chunked. The connection is reused only if the response is read completely.
        """
        connection, response = await self._send(method, target, (("host", self._host), *headers), body, timeout_s)
        try:
            yield response
        finally:
            if len(self._idle_since) < self._idle_max and connection.is_reusable():
                self._idle_since[connection] = trio.current_time()
            else:
                await connection.aclose()

    async def aclose(self) -> None:
        """Close idle connections. The client remains usable."""
        while self._idle_since:
            connection, _ = self._idle_since.popitem()
            await connection.aclose()

    async def _send(
        self, method: str, target: str, headers: Headers, body: bytes | AsyncIterator[bytes], timeout_s: float
    ) -> tuple[HttpConnection, HttpStream]:
        is_repeatable = isinstance(body, bytes) and method in _IDEMPOTENT
        while True:
            idle = await self._take_idle()
            connection = idle or HttpConnection(await self._connect())
            try:
                return connection, await connection.send(method, target, headers, body, timeout_s)
            except BaseException as error:
                await connection.aclose()
                # The server may have closed the idle connection just as we wrote.
                was_stale = idle and isinstance(error, trio.BrokenResourceError) and not connection.has_responded
                if not (was_stale and is_repeatable):
                    raise

    async def _take_idle(self) -> HttpConnection | None:
        while self._idle_since:
            connection, since = self._idle_since.popitem()
            if trio.current_time() - since <= _IDLE_S_MAX and connection.is_reusable():
                return connection
            await connection.aclose()
        return None
