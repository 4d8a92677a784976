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
from node.proxy.errors import ClientGoneError, TransportError
from node.proxy.published_web_ports import ForGate
from node.proxy.routing.route_table import Relay
from node.proxy.serving.tcp_passthrough import TcpPassthrough
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import BufferedSocket, reset_socket
from node.proxy.transport.client_hello import HELLO_BYTES_MAX, ClientHello, read_hello
from node.proxy.transport.tls_server_socket import TlsAcceptor, TlsSocket
from orca.model.ingress.published_ports import WEB_PORTS

_log = structlog.get_logger("orca.proxy")
SILENCE_S: Final = 0.5
"""A TLS client speaks at once, and repeats a lost packet within about this time."""
_PORT: Final = WEB_PORTS["https"]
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
        self._handshake_lock = trio.Lock()
        self._numbers = itertools.count()
        self._waiting: dict[int, trio.CancelScope] = {}

    @property
    def count(self) -> int:
        """The number of handshakes in progress."""
        return len(self._waiting)

    async def accept(self, bare: socket.socket, peer: str, received: bytes = b"") -> None:
        """Handle a new connection, of which `received` has already been read; never raises."""
        if self._traffic.relays.fallback is not None and not self._traffic.relays.projects:
            self._traffic.pass_to_gate(ForGate(listen=_PORT, peer=peer, received=received), [bare])
        else:
            await self._serve_by_name(bare, peer, received)

    async def _serve_by_name(self, bare: socket.socket, peer: str, received: bytes) -> None:
        limits = self._traffic.limits
        if self.count >= limits.handshakes_max:
            self._waiting.pop(next(iter(self._waiting))).cancel()
        number = next(self._numbers)
        tls: TlsSocket | None = None
        is_told = is_done = False
        with trio.CancelScope(deadline=trio.current_time() + limits.handshake_timeout_s) as scope:
            self._waiting[number] = scope
            try:
                if not received and await self._pass_on_if_server_speaks_first(bare, peer):
                    return
                tls, received = await self._begin(bare, received)
                if tls is not None:
                    await tls.handshake(self._handshake_lock)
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
            await self._pass_through(bare, peer, received)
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

    async def _pass_through(self, bare: socket.socket, peer: str, received: bytes) -> None:
        name = (read_hello(received) or ClientHello()).name

        def find_route() -> Relay | None:
            relay = self._traffic.relays.find(name)
            return None if relay is self._traffic.relays.fallback else relay

        if self._traffic.relays.find(name) is find_route():
            await self._relaying.forward(bare, peer, find_route, received)
        else:
            self._traffic.pass_to_gate(ForGate(listen=_PORT, peer=peer, received=received), [bare])

    async def _pass_on_if_server_speaks_first(self, bare: socket.socket, peer: str) -> bool:
        """Give a silent client to the service that publishes this port if that greets it, and return whether it did.

        Silence alone proves nothing: a slow client may be about to name another project's site.
        """
        if self._traffic.relays.fallback is None:
            return False
        is_passed_on = False

        async def wait_for_greeting() -> None:
            nonlocal is_passed_on
            await trio.sleep(SILENCE_S)
            relay = self._traffic.relays.fallback
            target = None if relay is None else self._traffic.pick_for(relay, ())
            if relay is None or target is None:
                return

            with contextlib.suppress(TransportError, OSError):
                replica = (await self._traffic.pool.connect(target.for_client(peer, _PORT))).detach()
                with replica:
                    await trio.lowlevel.wait_readable(replica)
                    if replica.recv(1, socket.MSG_PEEK) and not nursery.cancel_scope.cancel_called:
                        nursery.cancel_scope.cancel()
                        client = ForGate(listen=_PORT, peer=peer, target=target, hold=relay.hold)
                        self._traffic.pass_to_gate(client, [bare, replica.dup()])
                        is_passed_on = True

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_for_greeting)
            await trio.lowlevel.wait_readable(bare)
            nursery.cancel_scope.cancel()
        return is_passed_on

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
