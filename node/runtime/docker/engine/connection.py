"""Streaming HTTP requests to the Docker Engine over trio sockets.

Each request uses its own connection: connecting locally is cheap, and closing the connection ends the stream.
"""

import os
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from typing import Any, Final
from urllib.parse import urlencode, urlsplit

import msgspec
import trio

from node.runtime.docker.errors import DockerApiError
from orca.errors import UNREADABLE, InvalidConfigError, PeerProtocolError, RuntimeUnavailableError
from orca.http import Headers, HttpConnection, HttpStream

DEFAULT_URL: Final = "unix:///var/run/docker.sock"
CONNECT_TIMEOUT_S: Final = 2.0
REPLY_BYTES_MAX: Final = 64 * 2**20
_FAILURES: Final = (trio.BrokenResourceError, OSError, PeerProtocolError)


class EngineAddress(msgspec.Struct, frozen=True, kw_only=True):
    """The engine's address: a Unix socket path, or a host and port."""

    url: str
    path: str = ""
    host: str = ""
    port: int = 0


def engine_address(base_url: str | None) -> EngineAddress:
    """Parse the address from `base_url`, DOCKER_HOST or the default socket, in that order.

    Raises InvalidConfigError for other kinds: the engine must be local, as containers are reached by bridge address.
    """
    url = base_url or os.environ.get("DOCKER_HOST") or DEFAULT_URL
    parts = urlsplit(url)
    if parts.scheme in ("unix", "http+unix"):
        return EngineAddress(url=f"unix://{parts.netloc}{parts.path}", path=f"{parts.netloc}{parts.path}")
    if parts.scheme in ("tcp", "http") and parts.hostname and not os.environ.get("DOCKER_TLS_VERIFY"):
        return EngineAddress(url=url, host=parts.hostname, port=parts.port or 2375)
    raise InvalidConfigError(
        f"unsupported Docker address {url}: use unix:///path/to/docker.sock, or tcp://host:port on this host"
    )


_BATCH_BYTES: Final = 256 * 2**10
_BATCH_S: Final = 0.01


class Exchange:
    """The response to one request: its body, or the raw stream after an upgrade."""

    def __init__(self, stream: trio.SocketStream, response: HttpStream, url: str) -> None:
        self._stream = stream
        self._response = response
        self._url = url

    @property
    def headers(self) -> dict[bytes, bytes]:
        """The response headers, by lowercase name."""
        return {name.encode(): value.encode("latin-1") for name, value in self._response.headers}

    def fileno(self) -> int:
        """Return the connection's file descriptor."""
        return self._stream.socket.fileno()

    def lost(self, error: BaseException | str) -> RuntimeUnavailableError:
        """Return the error for a lost connection."""
        return _lost(self._url, error)

    async def send_raw(self, chunk: bytes) -> None:
        """Send bytes on the raw stream."""
        try:
            await self._stream.send_all(chunk)
        except _FAILURES as error:
            raise self.lost(error) from error

    async def send_eof(self) -> None:
        """Half-close the connection."""
        try:
            await self._stream.send_eof()
        except _FAILURES as error:
            raise self.lost(error) from error

    async def receive(self) -> bytes | None:
        """Return the next chunk of the body or raw stream, or None at the end."""
        try:
            return await self._response.receive()
        except _FAILURES as error:
            is_reset = isinstance(error.__cause__, ConnectionResetError)
            if is_reset and self._response.status == 101 and self._url.startswith("unix:"):
                return None  # The command left input unread. Unlike TCP, a Unix socket delivers everything first.
            raise self.lost(error) from error

    async def receive_many(self) -> bytes | None:
        """Like `receive`, but for a body that nobody follows live. The engine sends even each log line as a chunk."""
        pieces: list[bytes] = []
        size, ends_at = 0, trio.current_time() + _BATCH_S
        while size < _BATCH_BYTES and (piece := await self.receive()) is not None:
            pieces.append(piece)
            size += len(piece)
            if trio.current_time() >= ends_at:
                break
        return b"".join(pieces) if pieces else None

    async def receive_all(self) -> bytes:
        """Return the whole body, up to 64 MiB."""
        try:
            return await self._response.read(REPLY_BYTES_MAX)
        except _FAILURES as error:
            raise self.lost(error) from error


def _lost(url: str, error: BaseException | str) -> RuntimeUnavailableError:
    return RuntimeUnavailableError(f"lost the connection to Docker at {url}: {error}")


def error_message(body: bytes) -> str:
    """Extract the engine's message from an error body."""
    try:
        decoded = msgspec.json.decode(body)
    except UNREADABLE:
        return body.decode(errors="replace")
    return str(decoded.get("message", "")) if isinstance(decoded, dict) else str(decoded)


class Engine:
    """An HTTP client for the engine at one address."""

    def __init__(self, address: EngineAddress) -> None:
        self.address = address
        self.api_version = ""

    async def _connect(self) -> trio.SocketStream:
        address = self.address
        try:
            with trio.fail_after(CONNECT_TIMEOUT_S):
                if address.path:
                    return await trio.open_unix_socket(address.path)
                return await trio.open_tcp_stream(address.host, address.port)
        except (OSError, trio.TooSlowError) as error:
            reason = "it is not accepting connections" if isinstance(error, trio.TooSlowError) else str(error)
            raise RuntimeUnavailableError(
                f"cannot connect to Docker at {address.url}: {reason}",
                hint="Start Docker (`systemctl start docker`), or configure its address on the node.",
            ) from error

    def target(self, path: str, query: dict[str, str] | None = None) -> str:
        """Return the request target for `path` with the negotiated API version."""
        prefix = f"/v{self.api_version}" if self.api_version else ""
        return prefix + path + (f"?{urlencode(query)}" if query else "")

    @asynccontextmanager
    async def exchange(
        self,
        method: str,
        target: str,
        *,
        headers: Headers = (),
        body: bytes | AsyncIterator[bytes] | None = None,
        head_timeout_s: float = 10.0,
    ) -> AsyncIterator[Exchange]:
        """Send a request and yield the exchange once the response head has arrived.

        Raises DockerApiError for an error status, or RuntimeUnavailableError after `head_timeout_s`.
        """
        url = self.address.url
        path = target.partition("?")[0]  # the query of a build has its arguments, which may be secret
        stream = await self._connect()
        async with HttpConnection(stream) as connection:
            with deadline(head_timeout_s, f"Docker at {url} did not respond to {method} {path}"):
                try:
                    response = await connection.send(method, target, (("host", "docker"), *headers), body or b"")
                except _FAILURES as error:
                    if connection.is_sending:
                        raise  # the source of the body failed, not Docker
                    raise _lost(url, error) from error
                exchange = Exchange(stream, response, url)
                if response.status >= 400:
                    raise DockerApiError(response.status, error_message(await exchange.receive_all()))
            yield exchange

    def upload(
        self, target: str, body: AsyncIterator[bytes], headers: Headers, *, timeout_s: float, method: str = "POST"
    ) -> AbstractAsyncContextManager[Exchange]:
        """Like `exchange`, with a streamed body that must be sent within `timeout_s`."""
        return self.exchange(method, target, headers=headers, body=body, head_timeout_s=timeout_s)

    async def get_json(self, target: str, *, timeout_s: float) -> Any:
        """Send a GET and return the decoded JSON response."""
        with deadline(timeout_s, f"Docker at {self.address.url} did not respond to GET {target}"):
            headers = (("connection", "close"),)
            async with self.exchange("GET", target, headers=headers, head_timeout_s=timeout_s) as exchange:
                return msgspec.json.decode(await exchange.receive_all())


@contextmanager
def deadline(seconds: float, reason: str) -> Iterator[None]:
    """Like `trio.fail_after`, but raises RuntimeUnavailableError with a reason."""
    with trio.move_on_after(seconds) as scope:
        yield
    if scope.cancelled_caught:
        raise RuntimeUnavailableError(f"{reason} within {seconds:g} s")
