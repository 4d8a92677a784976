"""TLS on a non-blocking socket, without trio's stream layer.

Records are encrypted and decrypted in memory, so that one system call moves a whole batch. An `ssl.SSLSocket` makes one
for each record of 16 KiB, and with packets of the usual size, each of those passes through the network stack and wakes
the peer. Between two network namespaces, that takes almost three times the CPU time.

Everything except waiting is synchronous, so all connections on a thread share the receive buffers.
"""

import socket
import ssl
from contextlib import suppress
from typing import Final

import trio

from orca.errors import ForbiddenError, NodeUnreachableError, OrcaError, PeerProtocolError

RECEIVE_BYTES: Final = 256 * 1024
UNSENT_BYTES: Final = 128 * 1024
"""Limit on unsent bytes in the kernel, which bounds the delay of urgent data."""
UNACKNOWLEDGED_S: Final = 15.0
"""The connection is dropped if sent data stays unacknowledged this long."""
_TCP_NOTSENT_LOWAT: Final = 25
_RECORD_BYTES: Final = 16 * 1024
"""The maximum record size."""

_encrypted: Final = memoryview(bytearray(RECEIVE_BYTES))
_plain: Final = memoryview(bytearray(RECEIVE_BYTES + 3 * _RECORD_BYTES))
"""It has room for one read, for an incomplete record before it, and for what the handshake has read beyond its end."""


class TlsPipe:
    """A TLS connection. Any method may raise NodeUnreachableError, ForbiddenError or PeerProtocolError."""

    def __init__(self, sock: socket.socket, context: ssl.SSLContext, *, is_server: bool) -> None:
        self.socket = sock
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._unsent = memoryview(b"")
        """Encrypted bytes that the kernel has yet to accept."""
        self._read_error: OSError | None = None
        self._is_over = False
        self._is_down = False

    @property
    def alpn(self) -> str | None:
        """The negotiated ALPN protocol."""
        return self._tls.selected_alpn_protocol()

    @property
    def certificate(self) -> bytes | None:
        """The peer's leaf certificate in DER, or None if it sent none."""
        return self._tls.getpeercert(binary_form=True)

    @property
    def has_unsent(self) -> bool:
        """Whether some of the last write has not reached the kernel yet."""
        return bool(self._unsent)

    async def handshake(self, lock: trio.Lock) -> None:
        """Perform the handshake. `lock` serializes the CPU-heavy steps, so that other tasks run in between."""
        while True:
            async with lock:
                is_complete = self._advance_handshake()
            await self.drain()
            if is_complete:
                return

            await trio.lowlevel.wait_readable(self.socket)
            self._fill(_RECORD_BYTES)
            if self._read_error is not None:
                raise _translated(self._read_error) from self._read_error
            if self._is_over:
                raise NodeUnreachableError("the peer closed the connection")

    def _advance_handshake(self) -> bool:
        """Process what has arrived, and return whether the handshake is complete."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._collect_output()
            return False
        except OSError as error:
            self._collect_output()
            with suppress(OrcaError):
                self.flush()
                self._discard_input()  # or the peer gets a reset instead of the TLS alert
            raise _translated(error) from error
        self._collect_output()
        return True

    def receive(self) -> memoryview | None:
        """Return available data (possibly empty), or None at end of stream; valid only until the next await."""
        if self._is_over:
            return None
        if self._is_down:
            return self._discard_input()

        size = 0
        if self._read_error is None:
            self._fill(RECEIVE_BYTES)
            size = self._decrypt()
        if size:
            return _plain[:size]  # the next call reports an error or an end that follows this data
        if self._read_error is not None:
            raise _translated(self._read_error) from self._read_error
        return None if self._is_over else _plain[:0]

    def _fill(self, bytes_max: int) -> None:
        """Pass what the socket has to OpenSSL, or note its end or its error."""
        try:
            count = self.socket.recv_into(_encrypted, bytes_max)
        except BlockingIOError:
            return
        except OSError as error:
            self._read_error = error
            return

        if count:
            self._incoming.write(_encrypted[:count])
        else:
            self._is_over = True

    def _decrypt(self) -> int:
        """Decrypt every complete record into `_plain`, and return their size. The socket would not signal one later."""
        size = 0
        try:
            while True:
                count: int | bytes = self._tls.read(_RECORD_BYTES, _plain[size:])
                assert isinstance(count, int), "read() into a buffer returns a count"
                if not count:
                    self._is_over = True
                    break
                size += count
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError, ssl.SSLEOFError:
            self._is_over = True
        except OSError as error:
            self._read_error = error
        return size

    def _discard_input(self) -> memoryview | None:
        """Read and discard raw bytes; return None at end of stream."""
        try:
            count = self.socket.recv_into(_encrypted)
        except BlockingIOError:
            return _plain[:0]
        except OSError as error:
            raise _translated(error) from error
        return _plain[:0] if count else None

    def send(self, *parts: bytes | memoryview) -> None:
        """Encrypt `parts` and write what fits; must not be called while `has_unsent`."""
        assert not self._unsent, "flush first"
        try:
            for part in parts:
                self._tls.write(part)
        except OSError as error:
            raise _translated(error) from error
        self._collect_output()
        self.flush()

    def _collect_output(self) -> None:
        """Move what OpenSSL has produced behind the unsent data."""
        self._unsent = memoryview(bytes(self._unsent) + self._outgoing.read())

    def flush(self) -> None:
        """Write as much unsent data as the kernel accepts."""
        if not self._unsent:
            return
        try:
            written = self.socket.send(self._unsent)
        except BlockingIOError:
            return
        except OSError as error:
            raise _translated(error) from error
        # An empty slice would keep the whole batch in memory.
        self._unsent = self._unsent[written:] or memoryview(b"")

    async def send_all(self, data: bytes) -> None:
        """Encrypt `data` and wait until the kernel has accepted all of it."""
        await self.drain()
        self.send(data)
        await self.drain()

    async def drain(self) -> None:
        """Wait until the kernel has accepted all unsent data."""
        self.flush()
        while self._unsent:
            await trio.lowlevel.wait_writable(self.socket)
            self.flush()

    def shut_down(self) -> None:
        """Half-close the connection; incoming data is discarded from now on.

        The caller must keep reading: closing with unread input would discard data that the peer has not read yet.
        """
        self._is_down = True
        with suppress(OSError, ValueError):  # do not wait for the peer's close_notify
            self._tls.unwrap()
        self._collect_output()
        with suppress(OrcaError):
            self.flush()
        with suppress(OSError):  # already disconnected
            self.socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        """Close the socket; waiting tasks get trio.ClosedResourceError."""
        if self.socket.fileno() >= 0:
            trio.lowlevel.notify_closing(self.socket)
            self.socket.close()


def _translated(error: OSError) -> ForbiddenError | PeerProtocolError | NodeUnreachableError:
    """Convert an OpenSSL or socket error to an OrcaError."""
    if not isinstance(error, ssl.SSLError):
        return NodeUnreachableError(f"the connection was lost: {error.strerror or error}")
    words = (error.reason or str(error)).lower().replace("_", " ")
    if isinstance(error, ssl.SSLCertVerificationError):
        return ForbiddenError(f"the peer's certificate is invalid: {error.verify_message}")
    if "alert" in words and any(one in words for one in ("certificate", "unknown ca", "access denied")):
        return ForbiddenError(f"the peer rejected this node's certificate: {words}")
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return NodeUnreachableError("the peer closed the connection")
    return PeerProtocolError(f"TLS protocol error from the peer: {words}")


async def connect(host: str, port: int, context: ssl.SSLContext, *, local_host: str | None = None) -> TlsPipe:
    """Connect to `host` and `port` and complete the handshake. The caller sets the deadline.

    Raises NodeUnreachableError if the connection fails, or any handshake error.
    """
    try:
        stream = await trio.open_tcp_stream(host, port, local_address=local_host)
    except OSError as error:
        raise NodeUnreachableError(f"cannot connect to {host}:{port}: {error}") from error
    pipe = TlsPipe(detached(stream.socket), context, is_server=False)
    try:
        await pipe.handshake(trio.Lock())
    except BaseException:
        pipe.close()
        raise
    return pipe


def detached(sock: trio.socket.SocketType) -> socket.socket:
    """Detach a connected trio socket and configure it for `TlsPipe`."""
    plain = socket.socket(fileno=sock.detach())
    try:
        plain.setblocking(False)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        plain.setsockopt(socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, UNSENT_BYTES)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, round(UNACKNOWLEDGED_S * 1000))
    except OSError as error:
        plain.close()
        raise NodeUnreachableError(f"the peer disconnected: {error.strerror or error}") from error
    return plain


class TlsStream(trio.abc.Stream):
    """A trio stream over a `TlsPipe`, limited to `bytes_max` in each direction."""

    def __init__(self, pipe: TlsPipe, bytes_max: int) -> None:
        self.pipe = pipe
        self._bytes_max = bytes_max
        self._sent = self._received = 0
        self._rest = b""

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        """Send `data`. Raises trio.BrokenResourceError."""
        await trio.lowlevel.checkpoint()
        self._sent += len(data)
        if self._sent > self._bytes_max:
            raise trio.BrokenResourceError(f"tried to send more than {self._bytes_max} bytes")
        try:
            await self.pipe.send_all(bytes(data))
        except OrcaError as error:
            raise trio.BrokenResourceError(error.message) from error

    async def wait_send_all_might_not_block(self) -> None:
        """Wait until the socket is writable."""
        await trio.lowlevel.wait_writable(self.pipe.socket)

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Receive data; empty at end of stream. Raises trio.BrokenResourceError."""
        await trio.lowlevel.checkpoint()
        while not self._rest:
            try:
                data = self.pipe.receive()
            except OrcaError as error:
                raise trio.BrokenResourceError(error.message) from error
            if data is None:
                return b""
            self._rest = bytes(data)
            self._received += len(data)
            if self._received > self._bytes_max:
                raise trio.BrokenResourceError(f"received more than {self._bytes_max} bytes")
            if not data:
                await trio.lowlevel.wait_readable(self.pipe.socket)
        some, self._rest = self._rest[:max_bytes], self._rest[max_bytes or len(self._rest) :]
        return some

    async def aclose(self) -> None:
        """Send close_notify and close the socket."""
        self.pipe.shut_down()
        self.pipe.close()
        await trio.lowlevel.checkpoint()
