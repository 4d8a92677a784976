"""The TLS listener: runs each handshake in its own task, then passes the client to the proxy."""

import contextlib
import itertools
import socket
import ssl
from collections.abc import Callable
from typing import Final

import structlog
import trio

from node.proxy.acme_challenges import PROTOCOL
from node.proxy.errors import ClientGoneError
from node.proxy.serving.tcp_passthrough import TcpPassthrough
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import BufferedSocket, reset_socket
from node.proxy.transport.client_hello import HELLO_BYTES_MAX, ClientHello, read_hello
from node.proxy.transport.tls_server_socket import TlsAcceptor, TlsSocket

_log = structlog.get_logger("orca.proxy")
_PAGE: Final = b"400 Bad Request\nThis port requires TLS. Use an https:// URL.\n"
_PLAINTEXT_RESPONSE: Final = (
    b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: %d\r\n"
    b"Connection: close\r\n\r\n%b" % (len(_PAGE), _PAGE)
)


class TlsListener:
    """Performs handshakes and passes each client and its address to `admit`.

    Cryptography runs for one client at a time, with other tasks in between: with 100 simultaneous clients this cuts the
    event loop's stall from 75 ms to 6 ms. A handshake has `handshake_timeout_s`, and the oldest is aborted when there
    are too many.
    """

    def __init__(self, traffic: ProxyState, admit: Callable[[TlsSocket, str], None], relaying: TcpPassthrough) -> None:
        self.front = TlsAcceptor()
        self._traffic = traffic
        self._admit = admit
        self._relaying = relaying
        self._gate = trio.Lock()
        self._numbers = itertools.count()
        self._waiting: dict[int, trio.CancelScope] = {}

    @property
    def count(self) -> int:
        """The number of handshakes in progress."""
        return len(self._waiting)

    async def accept(self, bare: socket.socket, peer: str, received: bytes = b"") -> None:
        """Handle a new connection, of which `received` has already been read; never raises."""
        limits = self._traffic.limits
        if self.count >= limits.handshakes_max:
            self._waiting.pop(next(iter(self._waiting))).cancel()
        number = next(self._numbers)
        tls: TlsSocket | None = None
        is_told = is_done = False
        with trio.CancelScope(deadline=trio.current_time() + limits.handshake_timeout_s) as scope:
            self._waiting[number] = scope
            try:
                tls, received = await self._begin(bare, received)
                if tls is not None:
                    await tls.handshake(self._gate)
                is_done = True
            except ssl.SSLError as error:
                is_told = True
                _explain(bare, error)
            except OSError:
                pass  # The client disconnected.
            except trio.Cancelled:
                reset_socket(bare)
                raise
            except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
                self._traffic.counters.bugs += 1
                _log.exception("proxy_handshake_failed")
            finally:
                self._waiting.pop(number, None)
        if is_done and tls is None:
            name = (read_hello(received) or ClientHello()).name
            await self._relaying.forward(bare, peer, lambda: self._traffic.relays.find(name), received)
            return
        if is_done and tls is not None:
            self._traffic.counters.handshakes += 1
            if tls.protocol == PROTOCOL:
                tls.close()  # an ACME validation carries no application data (RFC 8737 §3)
            else:
                self._admit(tls, peer)
            return
        self._traffic.counters.handshakes_failed += 1
        if is_told:
            await BufferedSocket(bare, ClientGoneError, limits.stall_timeout_s).close_gracefully(
                limits.linger_timeout_s
            )
        else:
            reset_socket(bare)

    async def _begin(self, bare: socket.socket, received: bytes) -> tuple[TlsSocket | None, bytes]:
        """Return the TLS socket, or None for TLS passthrough, and the bytes read so far.

        The ClientHello is parsed first only while an ACME challenge is pending or a service uses TLS passthrough.
        """
        proofs, relays = self._traffic.acme_challenges, self._traffic.relays
        if relays.names or relays.fallback is not None or not proofs.is_empty:
            while (hello := read_hello(received)) is None:
                received += await receive_initial(bare)
            context = proofs.context(hello.name) if PROTOCOL in hello.protocols else None
            if context is not None:
                return TlsSocket(bare, context, received), received
            if relays.find(hello.name) is not None:
                return None, received
        return self.front.begin(bare, trio.current_time(), received), received


async def receive_initial(bare: socket.socket) -> bytes:
    """Wait for data and return it. Raises OSError, including at end of stream."""
    while True:
        try:
            received = bare.recv(HELLO_BYTES_MAX)
        except BlockingIOError:
            await trio.lowlevel.wait_readable(bare)
            continue
        if not received:
            raise ConnectionResetError("client disconnected before completing its first message")
        return received


def _explain(bare: socket.socket, error: ssl.SSLError) -> None:
    """Send a plaintext error to an HTTP client, which would not understand the TLS alert."""
    if error.reason == "HTTP_REQUEST":
        with contextlib.suppress(OSError):
            bare.send(_PLAINTEXT_RESPONSE)
