"""A non-blocking TCP connection with a receive buffer and timeouts."""

import contextlib
import math
import select
import socket
import struct
from collections.abc import Callable
from typing import Final

import trio

from node.proxy.errors import BadHeadError, TransportError
from node.proxy.http1.header_parser import HeadScanner
from node.proxy.transport.tls_server_socket import TlsSocket


class SecureSocket(socket.socket):
    """An internal plaintext socket that carries traffic decrypted from an HTTPS client."""

    __slots__ = ()


type Connected = socket.socket | TlsSocket
"""A non-blocking connection, plaintext or TLS."""
READ_BYTES: Final = 64 * 1024
WATCH_AFTER_S: Final = 0.2
"""Time a read waits before it also starts watching the other side for a reset."""

RESET_POLL_S: Final = 1.0
"""Polling interval for resets on a socket that has unread bytes or is half-closed."""
HALF_CLOSED_S: Final = 5.0
"""How long a client that has stopped sending waits for a silent app, before it counts as gone.

Nearly always it has left, but only a send would prove that. A script may half-close after its request, and still read.
"""

_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
_FLUSH_ON_CLOSE: Final = struct.pack("ii", 0, 0)
_LINGER_BYTES_MAX: Final = 4 * 1024 * 1024


def bare_socket(stream: trio.SocketStream) -> socket.socket:
    """Detach and return the non-blocking socket of `stream`, which becomes unusable."""
    inner = stream.socket
    family, kind, protocol = inner.family, inner.type, inner.proto
    bare = socket.socket(family, kind, protocol, fileno=inner.detach())
    bare.setblocking(False)
    return bare


def is_secure(connected: Connected) -> bool:
    """Return whether the client connected over TLS."""
    return isinstance(connected, TlsSocket | SecureSocket)


def reset_socket(connected: Connected) -> None:
    """Close with a TCP reset, so that the peer sees an error rather than end of stream."""
    if isinstance(connected, TlsSocket):
        connected = connected.bare
    with contextlib.suppress(OSError):
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
    connected.close()


class BufferedSocket:
    """A non-blocking connection to a client or an upstream.

    Every wait has a deadline, and every error is raised as `failure`. `buffer` grows only in `fill`, by at most one
    read, so it stays small if the caller consumes it before reading more. `has_received` is set whenever data arrives.

    `partner` is the other side of the exchange while nothing reads from it; if it is reset, a pending read here fails
    with the partner's error. `user` receives epoll events while a reactor watches the socket. `may_be_kept` allows
    pooling; a connection that `was_kept` may have been closed since by a healthy upstream.
    """

    def __init__(self, connected: Connected, failure: type[TransportError], stall_timeout_s: float) -> None:
        self.socket = connected
        self.buffer = bytearray()
        self.has_received = False
        self.partner: BufferedSocket | None = None
        self.user: Callable[[int], None] | None = None
        self.may_be_kept = True
        self.was_kept = False
        self._failure = failure
        self._stall_timeout_s = stall_timeout_s

    @property
    def scheme(self) -> str:
        """The URL scheme that the client used."""
        return "https" if is_secure(self.socket) else "http"

    async def fill(self, timeout_s: float | None = None) -> bool:
        """Receive into `buffer`; return False at end of stream. `timeout_s` defaults to the stall timeout."""
        limit_s = self._stall_timeout_s if timeout_s is None else timeout_s
        await trio.lowlevel.checkpoint_if_cancelled()
        received = self._try_receive()
        if received is None and limit_s == math.inf and self.partner is None:
            received = await self._wait_and_take()  # no cancel scope: thousands of connections wait here
        elif received is None:
            with trio.move_on_after(limit_s):
                received = await self._receive()
            if received is None:
                raise self._failure(f"no data received for {limit_s:g} s", is_timeout=True)
        if received:
            self.has_received = True
            self.buffer += received
        await trio.lowlevel.cancel_shielded_checkpoint()
        return bool(received)

    async def take(self, bytes_max: int) -> bytes:
        """Remove and return `buffer`, or else the next read; empty at end of stream. This waits without a limit.

        A relay has nothing to parse, so its reads need not be copied into `buffer` and out again.
        """
        await trio.lowlevel.checkpoint()
        if self.buffer:
            buffered = bytes(self.buffer)
            self.buffer.clear()
            return buffered
        received = self._try_receive(bytes_max)
        if received is None:
            received = await self._receive()
        self.has_received = self.has_received or bool(received)
        return received

    def _try_receive(self, bytes_max: int = READ_BYTES) -> bytes | None:
        """Read without blocking; return empty at end of stream, or None if no data is available."""
        try:
            return self.socket.recv(bytes_max)
        except BlockingIOError:
            return None
        except OSError as error:
            raise self._failure("connection lost while receiving") from error

    async def _receive(self) -> bytes:
        if self.partner is None:
            return await self._wait_and_take()
        # Most responses arrive quickly; only a long wait justifies a second task.
        with trio.move_on_after(WATCH_AFTER_S):
            return await self._wait_and_take()
        return await self._receive_unless_reset(self.partner)

    async def _wait_and_take(self) -> bytes:
        while True:
            try:
                await trio.lowlevel.wait_readable(self.socket)
            except (trio.ClosedResourceError, OSError) as error:
                raise self._failure("connection closed while receiving") from error
            received = self._try_receive()
            if received is not None:
                return received

    async def _receive_unless_reset(self, partner: BufferedSocket) -> bytes:
        received: bytes | None = None
        failure: TransportError | None = None

        async def watch() -> None:
            await partner.wait_reset()
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            try:
                received = await self._wait_and_take()
            except TransportError as error:
                failure = error
            nursery.cancel_scope.cancel()
        if failure is not None:
            raise failure
        if received is None:
            raise partner.reset_error()
        return received

    async def wait_reset(self) -> None:
        """Wait until the peer resets the connection, or has been half-closed for `HALF_CLOSED_S`. Consumes no data."""
        try:
            await trio.lowlevel.wait_readable(self.socket)
        except trio.ClosedResourceError, OSError:
            return

        # Unread bytes keep the socket readable, so this has to poll.
        gone_at = math.inf
        while not self.is_reset() and trio.current_time() < gone_at:
            if gone_at == math.inf and self._has_event(select.POLLRDHUP):
                gone_at = trio.current_time() + HALF_CLOSED_S
            await trio.sleep(RESET_POLL_S)

    def is_reset(self) -> bool:
        """Return whether the peer reset the connection or both directions are closed."""
        return self._has_event(0)  # errors and hang-ups are always reported

    def _has_event(self, mask: int) -> bool:
        poller = select.poll()
        poller.register(self.socket.fileno(), mask)
        return bool(poller.poll(0))

    def reset_error(self) -> TransportError:
        """Return the error for a connection reset by the peer."""
        return self._failure("connection reset by peer")

    async def read_head(self, scanner: HeadScanner) -> bytes:
        """Remove and return the next head, including its empty line. The caller sets the deadline.

        Raises BadHeadError, or `failure` if the stream ends before a head begins.
        """
        while True:
            end = scanner.find_end(self.buffer)
            if end:
                head = bytes(self.buffer[:end])
                del self.buffer[:end]
                return head
            if not await self.fill(float("inf")):
                if self.buffer:
                    raise BadHeadError("The connection closed before the headers were complete.")
                raise self._failure("connection closed before any headers")

    async def send(self, payload: bytes) -> None:
        """Send all of `payload` within the stall timeout."""
        await trio.lowlevel.checkpoint_if_cancelled()
        sent = self._try_send(payload)
        if sent == len(payload):
            return
        with trio.move_on_after(self._stall_timeout_s), memoryview(payload) as whole:
            while sent < len(whole):
                try:
                    await trio.lowlevel.wait_writable(self.socket)
                except (trio.ClosedResourceError, OSError) as error:
                    raise self._failure("connection closed while sending") from error
                with whole[sent:] as rest:
                    sent += self._try_send(rest)
            return
        raise self._failure(f"send timed out after {self._stall_timeout_s:g} s", is_timeout=True)

    def _try_send(self, payload: bytes | memoryview) -> int:
        """Send without blocking and return the number of bytes written."""
        try:
            return self.socket.send(payload)
        except BlockingIOError:
            return 0
        except OSError as error:
            raise self._failure("connection lost while sending") from error

    def end_sending(self) -> None:
        """Half-close the connection, ignoring errors."""
        with contextlib.suppress(OSError):
            self.socket.shutdown(socket.SHUT_WR)

    def is_quiet(self) -> bool:
        """Return whether the connection is open with nothing to read, as an idle one must be."""
        if self.buffer:
            return False
        poller = select.poll()
        poller.register(self.socket.fileno(), select.POLLIN | select.POLLRDHUP)
        return not poller.poll(0)

    def close(self) -> None:
        """Close immediately; the kernel still sends buffered data."""
        self._notify_closing()
        self.socket.close()

    def reset(self) -> None:
        """Close with a TCP reset, so that the peer sees an error rather than end of stream."""
        self._notify_closing()
        reset_socket(self.socket)

    def set_reset_on_close(self, *, is_on: bool) -> None:
        """Make every close a reset, including the kernel's if this process dies."""
        bare = self.socket.bare if isinstance(self.socket, TlsSocket) else self.socket
        with contextlib.suppress(OSError):
            bare.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE if is_on else _FLUSH_ON_CLOSE)

    def detach(self) -> socket.socket:
        """Return the plaintext socket for another owner. Closing or resetting this object then does nothing."""
        assert isinstance(self.socket, socket.socket), "the state of a TLS connection cannot be passed on"
        self._notify_closing()
        detached = socket.socket(fileno=self.socket.detach())
        detached.setblocking(False)
        return detached

    def _notify_closing(self) -> None:
        """Wake tasks waiting on the socket before its descriptor can be reused."""
        if self.socket.fileno() >= 0:
            trio.lowlevel.notify_closing(self.socket)

    async def close_gracefully(self, timeout_s: float) -> None:
        """Close after giving the peer time to read everything.

        Closing with unread input sends a reset that discards data the peer has not read yet (RFC 9112 §9.6), so input
        is drained briefly first.
        """
        if self.socket.fileno() < 0:
            return
        try:
            self.end_sending()
            dropped = 0
            with trio.move_on_after(timeout_s), contextlib.suppress(TransportError):
                while dropped < _LINGER_BYTES_MAX:
                    received = await self._wait_and_take()
                    if not received:
                        break
                    dropped += len(received)
        finally:
            self.close()
