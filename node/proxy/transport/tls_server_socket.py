"""Server-side TLS behind a socket interface, usable by both the fast and the slow path.

OpenSSL works on memory buffers (`ssl.MemoryBIO`), so a request and its response each take one system call, where
`ssl.SSLSocket` takes two or three. epoll cannot see buffered data, so `recv` reads until the kernel has no more or the
requested size is reached, like a plain socket.

A `send` that the kernel only partly accepts raises BlockingIOError and must be repeated with the same bytes, whose
records are already encrypted. Callers therefore never track unsent ciphertext.
"""

import contextlib
import socket
import ssl
import sys
from collections import OrderedDict
from collections.abc import Iterator
from typing import Final

import structlog
import trio

from node.core.host.tls_key_loading import load_chain
from node.proxy.routing.sni_table import CertificateTable, Chain, build_certificate_table

_log = structlog.get_logger("orca.proxy")
HTTP2: Final = "h2"
"""The ALPN identifier of HTTP/2 (RFC 9113 §3.2)."""
CIPHERS: Final = "ECDHE+AESGCM:ECDHE+CHACHA20"
"""TLS 1.2 ciphers: forward-secret AEAD for any key type. TLS 1.3 has no other kind."""
CONTEXTS_KEPT: Final = 1024
"""Cached OpenSSL contexts, about 30 KB each; a miss costs about 0.5 ms."""
TICKET_KEY_LIFETIME_S: Final = 86_400.0
"""Lifetime of session ticket keys, which limits what a stolen key can decrypt."""
HANDSHAKE_BYTES_MAX: Final = 64 * 1024
_RECEIVE_BYTES: Final = 128 * 1024
_SEND_BYTES: Final = 256 * 1024
_UNSENT_MAX: Final = 64 * 1024
_cipher: Final = memoryview(bytearray(_RECEIVE_BYTES))  # never held across a wait, so shared by all connections


class TlsSocket:
    """The subset of `socket.socket` that the proxy uses, with TLS over the non-blocking socket `bare`."""

    __slots__ = ("_has_ended", "_has_said_end", "_incoming", "_outgoing", "_promised", "_tls", "_unsent", "bare")

    def __init__(self, bare: socket.socket, context: ssl.SSLContext, received: bytes = b"") -> None:
        """Wrap `bare`; `received` is the data already read from it."""
        self.bare = bare
        self._incoming = ssl.MemoryBIO()
        self._incoming.write(received)
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._unsent: bytes | memoryview = b""
        self._promised = 0
        self._has_ended = self._has_said_end = False

    def fileno(self) -> int:
        """Return the underlying descriptor, or -1 if closed."""
        return self.bare.fileno()

    @property
    def protocol(self) -> str:
        """The negotiated ALPN protocol, or empty if there is none."""
        return self._tls.selected_alpn_protocol() or ""

    @property
    def has_more(self) -> bool:
        """Whether data has been read from the kernel but not yet returned by `recv`."""
        return bool(self._incoming.pending or self._tls.pending())

    async def handshake(self, lock: trio.Lock) -> None:
        """Perform the handshake. `lock` serializes the CPU-heavy steps, so that other tasks run in between.

        Raises ssl.SSLError, after sending the alert, or OSError.
        """
        received = 0
        while True:
            is_begun = not received and self._incoming.pending
            try:
                count = self._incoming.pending if is_begun else self.bare.recv_into(_cipher)
            except BlockingIOError:
                await trio.lowlevel.wait_readable(self.bare)
                continue
            if not count:
                raise ConnectionResetError("client disconnected during the handshake")
            if received > HANDSHAKE_BYTES_MAX:  # excludes the latest read, which may contain a request
                raise ConnectionAbortedError("client handshake is too long")
            received += count
            if not is_begun:
                self._incoming.write(_cipher[:count])
            is_done = False
            async with lock:
                try:
                    self._tls.do_handshake()
                    is_done = True
                except ssl.SSLWantReadError:
                    pass
                except ssl.SSLError:
                    with contextlib.suppress(OSError):
                        self._push()
                    raise
            self._push()
            while self._unsent:
                await trio.lowlevel.wait_writable(self.bare)
                self._push()
            if is_done:
                return

    def recv(self, bytes_max: int) -> bytes:
        """Read up to `bytes_max` bytes, fewer only if no more are available; empty at end of stream.

        Raises BlockingIOError if there is no data, or OSError for a broken connection or record.
        """
        pieces: list[bytes] = []
        left, is_dry = bytes_max, False
        while left and not self._has_ended:
            if self.has_more:
                try:
                    piece = self._tls.read(left)
                except ssl.SSLWantReadError:
                    continue  # incomplete record
                except ssl.SSLZeroReturnError, ssl.SSLEOFError:
                    piece = b""
                if not piece:
                    self._has_ended = True
                    break
                pieces.append(piece)
                left -= len(piece)
            elif is_dry and pieces:
                break
            else:
                try:
                    count = self.bare.recv_into(_cipher)
                except BlockingIOError:
                    break
                if not count:
                    self._has_ended = True
                    break
                is_dry = count < _RECEIVE_BYTES
                self._incoming.write(_cipher[:count])
        if self._outgoing.pending:  # a key update reply or a renegotiation refusal
            self._push()
        if not (pieces or self._has_ended):
            raise BlockingIOError
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def send(self, payload: bytes | memoryview) -> int:
        """Send `payload` and return the bytes written. After BlockingIOError, call again with the same bytes."""
        if not payload:
            return 0
        if not self._promised:
            piece = payload if len(payload) <= _SEND_BYTES else memoryview(payload)[:_SEND_BYTES]
            self._promised = self._tls.write(piece)
        self._push()
        if self._unsent:
            raise BlockingIOError("client send buffer is full")
        taken, self._promised = self._promised, 0
        return taken

    def _push(self) -> None:
        """Write as much pending ciphertext as the kernel accepts. Raises OSError."""
        if self._outgoing.pending:
            made = self._outgoing.read()
            self._unsent = bytes(self._unsent) + made if self._unsent else made
        if not self._unsent:
            return
        try:
            sent = self.bare.send(self._unsent)
        except BlockingIOError:
            sent = 0
        self._unsent = memoryview(self._unsent)[sent:] if sent < len(self._unsent) else b""
        if not self._promised and len(self._unsent) > _UNSENT_MAX:
            raise ConnectionAbortedError("client requests key updates but does not read them")

    def shutdown(self, how: int) -> None:
        """Shut down like a socket, sending close_notify before closing the write side."""
        if how != socket.SHUT_RD:
            self._send_close_notify()
        self.bare.shutdown(how)

    def close(self) -> None:
        """Send close_notify and close, so that the client can tell a clean end from truncation (RFC 8446 §6.1)."""
        if self.bare.fileno() >= 0:
            self._send_close_notify()
            self.bare.close()

    def _send_close_notify(self) -> None:
        if self._unsent or self._has_said_end or self.has_more:
            return  # mid-record, or OpenSSL has unread input
        self._has_said_end = True
        with contextlib.suppress(ssl.SSLError, ValueError):
            self._tls.unwrap()
        with contextlib.suppress(OSError):
            self._push()


@contextlib.contextmanager
def suppress_sni_tracebacks() -> Iterator[None]:
    """Suppress the traceback that `ssl` prints for a non-ASCII server name.

    It rejects such a handshake before any callback runs, and a client could use the tracebacks to flood the log.
    """
    before = sys.unraisablehook

    def hook(unraisable: sys.UnraisableHookArgs) -> None:
        is_about_name = "ssl servername callback" in (unraisable.err_msg or "")
        if not (is_about_name and isinstance(unraisable.exc_value, UnicodeDecodeError)):
            before(unraisable)

    sys.unraisablehook = hook
    try:
        yield
    finally:
        sys.unraisablehook = before


def make_context() -> ssl.SSLContext:
    """Create a server context: TLS 1.2 and 1.3, HTTP/2 and HTTP/1.1, no renegotiation."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_ciphers(CIPHERS)
    context.set_alpn_protocols([HTTP2, "http/1.1"])
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    return context


class TlsAcceptor:
    """Starts TLS sessions, selecting the certificate by SNI.

    An unknown name gets an alert, never another domain's certificate.
    """

    def __init__(self) -> None:
        self._table = build_certificate_table(())
        self._ready: OrderedDict[bytes, ssl.SSLContext] = OrderedDict()
        self._front = self._make_front()
        self._made_at = 0.0

    def set_table(self, table: CertificateTable) -> None:
        """Use `table` for new handshakes; open connections are unaffected."""
        self._table = table
        for gone in [pem for pem in self._ready if not table.serves(pem)]:
            del self._ready[gone]

    def begin(self, bare: socket.socket, now: float, received: bytes = b"") -> TlsSocket:
        """Wrap a client socket before its handshake; `received` is the data already read and `now` is in seconds."""
        if now - self._made_at > TICKET_KEY_LIFETIME_S:
            self._front, self._made_at = self._make_front(), now
        return TlsSocket(bare, self._front, received)

    def _make_front(self) -> ssl.SSLContext:
        front = make_context()
        front.sni_callback = self._choose
        return front

    def _choose(self, tls: ssl.SSLSocket | ssl.SSLObject, name: str | None, _: ssl.SSLContext) -> int | None:
        """Select the certificate (OpenSSL's SNI callback); return an alert code, or None on success."""
        chain = self._table.find(name)
        if chain is None:
            return ssl.ALERT_DESCRIPTION_UNRECOGNIZED_NAME
        try:
            tls.context = self._context_of(chain)
        except (ssl.SSLError, ValueError, OSError) as error:
            _log.error("failed to load certificate", names=chain.names[:3], reason=str(error))
            return ssl.ALERT_DESCRIPTION_INTERNAL_ERROR
        return None

    def _context_of(self, chain: Chain) -> ssl.SSLContext:
        ready = self._ready.get(chain.pem)
        if ready is not None:
            self._ready.move_to_end(chain.pem)
            return ready
        made = make_context()
        load_chain(made, chain.pem)
        self._ready[chain.pem] = made
        if len(self._ready) > CONTEXTS_KEPT:
            self._ready.popitem(last=False)
        return made
