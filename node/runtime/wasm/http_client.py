"""Send a guest's HTTP/1.1 request, on the event loop. Failures become `wasi:http` error codes."""

import errno
import functools
import math
import socket
import ssl
from collections.abc import Callable
from typing import Any, Final
from urllib.parse import quote

import h11
import msgspec
import trio

from node.core.network.egress_connector import DeniedError
from node.runtime.wasm.byte_pipe import Pipe
from node.runtime.wasm.guest_network import GuestNetwork
from node.runtime.wasm.wagi import Headers, Response
from orca.host.host_trust import client_context

_HEAD_BYTES_MAX: Final = 64 * 1024
_READ_BYTES: Final = 64 * 1024
_TIMEOUT_S: Final = 600.0
"""The default of each timeout, as in Wasmtime."""
_BODILESS_METHODS: Final = frozenset(("GET", "HEAD", "CONNECT"))
_PRINTABLE: Final = bytes(range(0x21, 0x7F))
_CONNECT_ERRORS: Final = {
    errno.ECONNREFUSED: "connection-refused",
    errno.ETIMEDOUT: "connection-timeout",
    errno.ENETUNREACH: "destination-IP-unroutable",
}


class OutboundRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A validated request. `headers` have no framing; `length` is the declared size of `body`."""

    method: str
    is_tls: bool
    host: str
    port: int
    target: str
    headers: Headers
    length: int | None
    body: Pipe | None


class Timeouts(msgspec.Struct):
    """The guest's timeouts; None for the default."""

    connect_ns: int | None = None
    first_byte_ns: int | None = None
    between_bytes_ns: int | None = None


class Exchange:
    """One request on its own connection. `on_head` is called once `head` is set; any error ends `response_body`."""

    def __init__(
        self, request: OutboundRequest, timeouts: Timeouts, response_body: Pipe, on_head: Callable[[], None]
    ) -> None:
        self.head: Response | None = None
        self.response_body = response_body
        self._request = request
        self._timeouts = timeouts
        self._on_head = on_head
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=_HEAD_BYTES_MAX)

    async def run(self, network: GuestNetwork) -> None:
        """Connect, and stream both bodies."""
        request = self._request
        try:
            with trio.move_on_after(_seconds(self._timeouts.connect_ns)) as scope:
                async with network.connect_to_name(request.host, request.port) as plain:
                    stream = await self._secure(plain) if request.is_tls else plain
                    if stream is not None:
                        scope.deadline = math.inf
                        async with trio.open_nursery() as nursery:
                            nursery.start_soon(self._send, stream, nursery.cancel_scope)
                            self.response_body.end(await self._receive(stream))
                            nursery.cancel_scope.cancel()
            self.response_body.end("connection-timeout")
        except OSError as error:
            self.response_body.end(_connect_error(error))
        finally:
            self.response_body.end("connection-terminated")
            if request.body is not None:
                request.body.abandon()

    async def _secure(self, plain: trio.abc.Stream) -> trio.abc.Stream | None:
        context = await trio.to_thread.run_sync(_tls_context)
        try:
            stream = trio.SSLStream(plain, context, server_hostname=self._request.host, https_compatible=True)
            await stream.do_handshake()
        except (trio.BrokenResourceError, ValueError) as error:
            is_untrusted = isinstance(error.__cause__, ssl.SSLCertVerificationError)
            self.response_body.end("TLS-certificate-error" if is_untrusted else "TLS-protocol-error")
            return None
        return stream

    def _framing(self) -> Headers:
        request = self._request
        if request.length is not None:
            return [(b"content-length", b"%d" % request.length)]
        if request.method in _BODILESS_METHODS:
            return []
        return [(b"content-length", b"0") if request.body is None else (b"transfer-encoding", b"chunked")]

    async def _send(self, stream: trio.abc.Stream, exchange: trio.CancelScope) -> None:
        request, body, framing = self._request, self._request.body, self._framing()
        headers = [*request.headers, *framing, (b"connection", b"close")]

        async def send(event: h11.Event) -> None:
            if data := self._http.send(event):
                await stream.send_all(data)

        try:
            await send(h11.Request(method=request.method, target=quote(request.target, _PRINTABLE), headers=headers))
            if body is None or not framing:
                return
            while piece := await body.receive():
                await send(h11.Data(data=piece))
            if body.error is None:
                await send(h11.EndOfMessage(headers=body.trailers if request.length is None else []))
                return
            self.response_body.end(body.error)
            exchange.cancel()
        except h11.LocalProtocolError:
            self.response_body.end("HTTP-protocol-error")
            exchange.cancel()
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return  # the server may have responded before it closed
        finally:
            if body is not None:
                body.abandon()

    async def _receive(self, stream: trio.abc.Stream) -> Any:
        """Read the response, and return its error code or None."""
        timeouts = self._timeouts
        try:
            while not isinstance(event := self._http.next_event(), h11.EndOfMessage):
                if event is h11.NEED_DATA:
                    timeout_ns = timeouts.first_byte_ns if self.head is None else timeouts.between_bytes_ns
                    with trio.fail_after(_seconds(timeout_ns)):
                        self._http.receive_data(bytes(await stream.receive_some(_READ_BYTES)))
                elif isinstance(event, h11.Response):
                    self.head = Response(status=event.status_code, headers=list(event.headers))
                    self._on_head()
                elif isinstance(event, h11.Data):
                    await self.response_body.send(bytes(event.data))
                elif not isinstance(event, h11.InformationalResponse):
                    return "HTTP-protocol-error"
        except trio.TooSlowError:
            return "connection-read-timeout"
        except trio.BrokenResourceError, trio.ClosedResourceError:
            return "connection-terminated"
        except h11.RemoteProtocolError:
            return "HTTP-response-incomplete" if self._http.trailing_data[1] else "HTTP-protocol-error"
        self.response_body.trailers = list(event.headers)
        return None


@functools.cache
def _tls_context() -> ssl.SSLContext:
    return client_context()


def _seconds(timeout_ns: int | None) -> float:
    return _TIMEOUT_S if timeout_ns is None else timeout_ns / 1e9


def _connect_error(error: OSError) -> Any:
    if isinstance(error, DeniedError):
        return "HTTP-request-denied"
    if isinstance(error, socket.gaierror):
        return "DNS-error", {"rcode": error.strerror, "info-code": None}
    return _CONNECT_ERRORS.get(error.errno or 0, "destination-unavailable")
