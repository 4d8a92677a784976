"""Forward one plain request and relay its response on the fast path, using callbacks."""

import enum
import socket
from typing import Final, Protocol

import msgspec
import trio

from node.core.ingress.client_address import Origin
from node.proxy.access.access_control import Admission
from node.proxy.access_log_format import CLIENT_LEFT, AccessRecord
from node.proxy.errors import BadBodyError, RejectedRequestError
from node.proxy.holding.cacheability import is_cacheable
from node.proxy.holding.held_response import HeldResponse
from node.proxy.http1.body_framing import LAST_CHUNK, ChunkedReader, encode_chunk
from node.proxy.http1.compression import GzipChunks, accepts_gzip, compressed_fields, is_compressible
from node.proxy.http1.header_parser import RESPONSE_HEAD_END, Framing
from node.proxy.limits import ProxyLimits
from node.proxy.output_hold import READ_AHEAD_BYTES, unconfirmed
from node.proxy.routing.route_policy import RoutePolicy, fields_of
from node.proxy.routing.route_table import Route, Target
from node.proxy.serving.fast_parser import PlainReader, PlainRequest, PlainResponse
from node.proxy.serving.fast_path_rejections import encode_rejection
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import HALF_CLOSED_S, READ_BYTES, BufferedSocket, Connected, is_secure
from node.proxy.transport.epoll_reactor import BROKEN, READABLE, WRITABLE, Reactor
from node.proxy.transport.splice_pipes import Pipe, PipePool
from orca.model.failover.settings import WriteHold

SPLICE_FROM_BYTES: Final = 64 * 1024
"""Minimum body size for splicing; below it, the two extra system calls cost more than copying."""
EXPIRE_INTERVAL_S: Final = 1.0
"""Interval between deadline checks."""
_REUSE_AFTER_WAIT_S_MAX: Final = 0.05


class Handover(msgspec.Struct, kw_only=True):
    """A request passed to the slow path after sending began: its upstream, id and unsent bytes.

    `visit` counts towards the client's concurrency limit until it is released.
    """

    wire: BufferedSocket
    route: Route
    target: Target
    request_id: bytes
    visit: Admission | None = None
    unsent: bytes = b""
    waited_s: float = 0.0


type FastPathProgress = Handover | Target | None
"""A request's progress on the fast path: already sent, target chosen but not connected, or neither."""


class FastPathContext(msgspec.Struct, frozen=True, kw_only=True):
    """Dependencies shared by all fast path connections of one proxy."""

    traffic: ProxyState
    reactor: Reactor
    reader: PlainReader
    pipes: PipePool
    limits: ProxyLimits


class Client(Protocol):
    """The client side of an exchange. Exactly one of the three callbacks is called, or none after `drop`."""

    @property
    def socket(self) -> Connected:
        """The socket that receives the response."""
        ...

    @property
    def origin(self) -> Origin:
        """The origin of the request."""
        ...

    @property
    def has_ended(self) -> bool:
        """Whether the client has stopped sending."""
        ...

    def on_complete(self, *, is_last: bool) -> None:
        """Handle a fully sent response; `is_last` if it announced that the connection closes."""
        ...

    def on_handover(self, handover: Handover | None) -> None:
        """Pass the request to the slow path, with None to send it again; no response bytes have been sent."""
        ...

    def on_aborted(self) -> None:
        """Handle a response that was started but cannot be completed."""
        ...


class _State(enum.Enum):
    WAITING = enum.auto()
    READING_AHEAD = enum.auto()
    """A held response waits briefly for its own rest, so that one confirmation covers all of it."""
    CONFIRMING = enum.auto()
    RELAYING = enum.auto()
    OVER = enum.auto()


# Looking up an enum member costs 0.1 us, a dozen times per request.
_WAITING, _READING_AHEAD, _CONFIRMING, _RELAYING, _OVER = _State


class FastExchange:
    """Forwards `request` to `target` over `wire` and relays the response to `client`.

    If the route has a policy, set `visit` (released when the request ends) and the sticky `cookie` before `start`.
    Also set `hold` if the response may have to wait for a standby.
    """

    __slots__ = (
        *(
            "_answer",
            "_chunks",
            "_client",
            "_gzip",
            "_is_last",
            "_is_reusable",
            "_left",
            "_may_hold_more",
            "_output",
            "_pipe",
        ),
        *("_asked", "_begun", "_length", "_request", "_route", "_since", "_state", "_status", "_target", "_tools"),
        *("_has_wire", "_held", "_held_status", "_unsent", "_wire", "cookie", "hold", "visit"),
    )

    def __init__(
        self,
        tools: FastPathContext,
        client: Client,
        request: PlainRequest,
        route: Route,
        target: Target,
        wire: BufferedSocket,
    ) -> None:
        self._tools = tools
        self._client = client
        self._request = request
        self._asked = request.target
        self._route = route
        self._target = target
        self._wire = wire
        self._state = _WAITING
        self._since = self._begun = tools.reactor.now
        self._status = self._length = 0
        self._unsent: bytes = b""
        self._answer = b""
        self._output: bytes | memoryview = b""
        self._left = 0
        self._chunks: ChunkedReader | None = None
        self._pipe: Pipe | None = None
        self._is_last = request.is_last
        self._is_reusable = self._may_hold_more = False
        self._gzip: GzipChunks | None = None
        self.visit: Admission | None = None
        self.cookie = b""
        self.hold: WriteHold | None = None
        self._held: HeldResponse | None = None
        self._held_status = 0
        """The status of a held response, until its head is released."""
        self._has_wire = True

    def start(self, forwarded: bytes, body: bytes) -> None:
        """Send the request; `forwarded` holds the forwarding header lines."""
        traffic = self._tools.traffic
        traffic.counters.requests += 1
        traffic.begin(self._target.allocation, self)
        self._wire.user = self.on_upstream
        request, route = self._request, self._route
        if route.strip_path:
            request.target = route.forwarded_target(request.target)
            if route.prefix:
                request.lines.append(b"X-Forwarded-Prefix: " + route.prefix.encode("ascii", "ignore"))
        head = request.forwarded_bytes(forwarded)
        if route.care is not None and route.care.request_changes is not None:
            head = route.care.request_changes.apply_to_head(head)
        self._unsent = head + body
        if request.has_length or not self._wire.may_be_kept:
            self._send_request()  # send now, while the liveness or capacity check is still valid
        else:
            self._tools.reactor.defer(self._send_request)

    def _send_request(self) -> None:
        if self._state is not _WAITING or not self._unsent:
            return
        try:
            sent = self._wire.socket.send(self._unsent)
        except BlockingIOError:
            return
        except OSError:
            self._hand_over()
            return
        self._unsent = self._unsent[sent:] if sent < len(self._unsent) else b""

    # ------------------------------------------------------------------ events

    def on_upstream(self, mask: int) -> None:
        """Handle an epoll event on the upstream socket."""
        if self._state is _RELAYING:
            if mask & (READABLE | BROKEN):
                self._relay()
        elif self._state is _WAITING:
            if self._unsent and mask & WRITABLE:
                self._send_request()
            if mask & (READABLE | BROKEN):
                self._read_response()
        elif self._state is _READING_AHEAD and mask & (READABLE | BROKEN):
            self._read_ahead()

    def on_client_writable(self) -> None:
        """Resume relaying when the client socket becomes writable."""
        if self._state is _RELAYING:
            self._relay()

    def expire(self, now: float) -> None:
        """Enforce deadlines; `now` is trio time."""
        waited_s = now - self._since
        is_app_silent = self._state is _WAITING or (self._state is _RELAYING and not self._has_unsent_output())
        if is_app_silent and waited_s > HALF_CLOSED_S and self._client.has_ended:
            self._lose_client()
        elif self._state is _WAITING:
            if waited_s > (self._route_timeout_s() or self._tools.limits.response_timeout_s) - EXPIRE_INTERVAL_S:
                self._hand_over()  # the slow path waits out the rest precisely
        elif self._state is _RELAYING and waited_s > max(self._tools.limits.stall_timeout_s, self._route_timeout_s()):
            self._abort_response()

    def _has_unsent_output(self) -> bool:
        return bool(self._output) or (self._pipe is not None and self._pipe.held > 0)

    def _route_timeout_s(self) -> float:
        """Return 0 if the route sets none."""
        care = self._route.care
        return 0.0 if care is None else care.rules.timeout_s or 0.0

    def cancel(self) -> None:
        """Abort the request because the target's drain timed out."""
        if self._state is _WAITING:
            self._wire.socket.shutdown(socket.SHUT_RDWR)
            self._hand_over()
        elif self._held_status:
            self._is_last = True
            self._replace_with(unconfirmed(may_keep_alive=False))
        elif self._state is not _OVER:
            self._abort_response()

    # ------------------------------------------------------------------ response head

    def _read_response(self) -> None:
        # Edge-triggered: unread data is not reported again, so read until the socket is empty.
        while self._state is _WAITING:
            try:
                received = self._wire.socket.recv(READ_BYTES)
            except BlockingIOError:
                return
            except OSError:
                received = b""
            if not received:
                self._hand_over()
                return
            self._may_hold_more = len(received) == READ_BYTES
            self._answer = self._answer + received if self._answer else received
            self._parse_response(self._answer)

    def _parse_response(self, answer: bytes) -> None:
        end = answer.find(b"\r\n\r\n")
        size = end + 4 if end >= 0 else len(answer)
        if size > self._tools.limits.head_bytes_max or self._unsent:
            self._hand_over()
        elif end >= 0:
            head = self._tools.reader.read_response(answer[:end], self._request.method)
            if head is None:
                self._hand_over()
            else:
                self._begin_response(head, answer[size:])
        elif RESPONSE_HEAD_END.search(answer):  # it has bare line feeds
            self._hand_over()

    def _begin_response(self, head: PlainResponse, body: bytes) -> None:
        hold = self.hold
        if hold is not None and hold.is_read and self._is_cacheable(head):
            hold = None
        care = self._route.care
        may_press = (
            care is not None
            and care.rules.compress
            and is_compressible(head.status, fields_of(head.lines), head.length)
        )
        if may_press and accepts_gzip(self._request.values(b"accept-encoding: "), self._request.method, 1):
            self._gzip = GzipChunks()
        if hold is None:
            self._record_response(head.status)
        lines = head.lines
        if not head.has_request_id:
            lines.append(b"X-Request-Id: " + self._request.request_id)
        if may_press:
            fields = compressed_fields(fields_of(lines), is_pressed=self._gzip is not None)
            lines = [lines[0], *(b"%b: %b" % field for field in fields)]
        if care is not None:
            lines = self._apply_response_policy(care, lines)
        if self._is_last or self._tools.traffic.shutting_down.is_set():
            self._is_last = True
            lines.append(b"Connection: close")
        lines.append(b"\r\n")
        self._is_reusable = not head.is_last
        self._length = head.length
        self._answer = b""
        self._state, self._since = _RELAYING, self._tools.reactor.now
        if head.framing is Framing.CHUNKED:
            self._chunks = ChunkedReader(is_response=True)
            self._output = b"\r\n".join(lines)
        else:
            if len(body) > head.length:
                # Discard extra bytes after the response.
                body, self._is_reusable = body[: head.length], False
            self._left = head.length - len(body)
            self._output = b"\r\n".join(lines) + self._compress(body)
            body = b""

        if hold is not None:
            self._begin_holding(hold, head.status, body)
        elif self._chunks is not None:
            self._relay(body)
        else:
            self._tools.reactor.defer(self._send_response)

    def _record_response(self, status: int) -> None:
        """Count the response, whose head the client is about to get."""
        self._status = status
        waited_s = self._tools.reactor.now - self._begun
        self._tools.traffic.record_response(
            self._route, self._target.allocation, status, waited_s, self._request.method, self._asked
        )

    def _send_response(self) -> None:
        """Send the first part of the response, usually all of it; bookkeeping waits until the batch has sent."""
        if self._state is _RELAYING and self._output and self._flush():
            self._tools.reactor.defer(self.on_client_writable)

    def _apply_response_policy(self, care: RoutePolicy, lines: list[bytes]) -> list[bytes]:
        """Apply the route's policy to the response head."""
        by_tls = self._client.origin.is_secure
        lines = care.response_lines(lines, is_secure=by_tls)
        cookie = care.cookie_for(self._target.allocation, self.cookie, is_secure=by_tls)
        return lines if cookie is None else [*lines, b"%b: %b" % cookie]

    # ------------------------------------------------------------------ holding

    def _is_cacheable(self, head: PlainResponse) -> bool:
        has_credentials = bool(self._request.values(b"authorization: "))
        return is_cacheable(self._request.method, fields_of(head.lines), has_credentials=has_credentials)

    def _begin_holding(self, hold: WriteHold, status: int, chunks: bytes) -> None:
        """Keep the response in `_output` back. `chunks` is chunked data that arrived with the head."""
        traffic = self._tools.traffic
        if status < 500 and self._target.allocation in traffic.outliers.failing:
            traffic.record_recovery(self._route.service, self._target.allocation)  # even if the confirmation fails
        self._held = HeldResponse(traffic.confirmations.queue_of(hold))
        self._held_status = status
        self._state = _READING_AHEAD
        self._read_ahead(chunks)

        if self._state is _READING_AHEAD:
            if traffic.confirmations.is_likely_free(hold):
                self._confirm()
            else:
                traffic.confirmations.call_after_read_ahead(self._end_read_ahead)

    def _read_ahead(self, chunks: bytes = b"") -> None:
        """Add what has arrived to `_output`, and ask for the confirmation once that is all, or enough."""
        try:
            if chunks:
                self._take_chunks(chunks)
            while not self._is_complete() and len(self._output) < READ_AHEAD_BYTES:
                if not self._copy_some():
                    return
        except BadBodyError:
            self._tools.traffic.record_upstream_error(self._target.allocation, has_refused=False)
            self._replace_with(RejectedRequestError(502))
            return
        self._end_read_ahead()

    def _end_read_ahead(self) -> None:
        if self._state is _READING_AHEAD:
            self._tools.traffic.confirmations.cancel_call(self._end_read_ahead)
            self._confirm()

    def _confirm(self) -> None:
        """Stop until a standby has everything that was written so far."""
        assert self._held is not None, "the response is not held"
        self._state = _CONFIRMING
        if self._is_read():
            self._give_up_wire()  # now, because the pool must know how long a connection has really been idle
        self._held.ask(self._wire if self._has_wire else None, self._on_outcome)

    def _on_outcome(self, is_confirmed: bool) -> None:
        if self._state is not _CONFIRMING:  # the client has left, or a drain has ended the wait
            return
        if is_confirmed:
            if self._held_status:
                self._record_response(self._held_status)
                self._held_status = 0
            # After a long wait, the server may be about to close a connection whose response it has sent long ago.
            if self._tools.reactor.now - self._since > _REUSE_AFTER_WAIT_S_MAX:
                self._is_reusable = False
            self._state = _RELAYING
            self._since = self._tools.reactor.now
            self._relay()
        elif not self._held_status:
            self._lose_client()
        elif self._may_read_again():
            self._read_again()
        else:
            self._replace_with(unconfirmed(may_keep_alive=True))

    def _present_hold(self) -> WriteHold | None:
        path = self._asked.partition("?")[0]
        return self._tools.traffic.present_hold(self._request.method, self._request.host, path)

    def _may_read_again(self) -> bool:
        """Return whether this is a read that would now get another hold, as after a switchover."""
        is_read = self.hold is not None and self.hold.is_read
        return is_read and self._present_hold() != self.hold

    def _read_again(self) -> None:
        self._is_reusable = False
        self._give_up_wire()
        self._end()
        self._tools.traffic.counters.requests -= 1  # the slow path counts it again
        self._tools.traffic.counters.retries += 1
        self._client.on_handover(None)

    def _replace_with(self, error: RejectedRequestError) -> None:
        """Send an error instead of a held response, of which the client has got nothing."""
        traffic, request = self._tools.traffic, self._request
        self._is_reusable = False
        self._give_up_wire()
        traffic.counters.responses[error.status // 100] += 1
        waited_s = trio.current_time() - self._begun
        traffic.metrics.unanswered(self._route.service, self._route.name, waited_s)
        traffic.record_proxy_error(self._route, waited_s, self._asked)

        head, page = encode_rejection(traffic, error, request, request.request_id, self._route, is_last=self._is_last)
        self._output = head + page
        self._status = error.status
        self._length = len(page)
        self._left = 0
        self._chunks = None
        self._gzip = None
        self._held = None
        self._held_status = 0
        self._state = _RELAYING
        self._since = trio.current_time()
        self._relay()

    def _on_read(self, size_bytes: int) -> None:
        """Record a read of the body. Raises BadBodyError if a stream has to end, because it should now be held."""
        if self._held is not None:
            self._held.on_read(size_bytes)
        elif self._tools.traffic.has_begun_to_hold(self._route) and self._present_hold() is not None:
            raise BadBodyError("the service has begun to fail over")

    # ------------------------------------------------------------------ response body

    def _relay(self, chunks: bytes = b"") -> None:
        """Relay body data until it would block. `chunks` is chunked data that arrived with the head."""
        try:
            if chunks:
                self._take_chunks(chunks)
            has_moved = False
            while True:
                if self._held is not None and self._held.must_wait:
                    self._confirm()
                    return
                if self._output and not self._flush():
                    return
                if self._is_complete():
                    self._finish()
                    return
                if has_moved and not self._tools.reactor.has_time():
                    break
                has_moved = True
                if not self._move_some():
                    if self._gzip is None or not (held := self._gzip.flush()):
                        return
                    self._output = held  # flush before waiting for more
        except BadBodyError:
            self._abort_response()
            return
        self._tools.reactor.call_again(self.on_client_writable)

    def _is_read(self) -> bool:
        return self._left == 0 if self._chunks is None else self._chunks.is_over

    def _is_complete(self) -> bool:
        return self._is_read() and (self._pipe is None or self._pipe.held == 0)

    def _flush(self) -> bool:
        """Write pending output to the client; return whether all of it was written."""
        try:
            sent = self._client.socket.send(self._output)
        except BlockingIOError:
            return False
        except OSError:
            self._lose_client()
            return False
        self._since = self._tools.reactor.now
        if sent == len(self._output):
            self._output = b""
            return True
        self._output = memoryview(self._output)[sent:]
        return False

    def _move_some(self) -> bool:
        """Read some of the body from the upstream; return False if it would block. Raises BadBodyError."""
        if self._pipe is None and self._left > SPLICE_FROM_BYTES and self._may_splice():
            self._pipe = self._tools.pipes.take()
            self._may_hold_more = True
        return self._copy_some() if self._pipe is None else self._splice(self._pipe)

    def _copy_some(self) -> bool:
        """Add some of the body to `_output`; return False if it would block. Raises BadBodyError."""
        wanted_bytes = READ_BYTES if self._held is None else self._held.read_limit(READ_BYTES)
        try:
            received = self._wire.socket.recv(wanted_bytes)
        except BlockingIOError:
            return False
        except OSError:
            received = b""
        if not received:
            raise BadBodyError("upstream closed mid-response")
        self._since = self._tools.reactor.now
        self._may_hold_more = self._held is not None or len(received) == READ_BYTES
        self._on_read(len(received))
        if self._chunks is not None:
            self._take_chunks(received)
            return True
        if len(received) > self._left:
            received, self._is_reusable = received[: self._left], False
        self._left -= len(received)
        self._output = bytes(self._output) + self._compress(received)
        return True

    def _compress(self, piece: bytes) -> bytes:
        """Compress part of a fixed-length body, if compression is on."""
        return piece if self._gzip is None else self._gzip.add(piece, is_last=self._left == 0)

    def _may_splice(self) -> bool:
        """Return whether the body passes through unchanged: not chunked, compressed or encrypted."""
        return self._chunks is None and self._gzip is None and isinstance(self._client.socket, socket.socket)

    def _take_chunks(self, received: bytes) -> None:
        """Decode chunks strictly and re-encode them. Raises BadBodyError."""
        assert self._chunks is not None, "response is not chunked"
        buffer = bytearray(self._answer + received)
        try:
            piece = self._chunks.take(buffer)
        finally:
            self._answer = bytes(buffer)
        self._length += len(piece)
        output = bytes(self._output)
        if self._gzip is not None:
            output += self._gzip.add(piece, is_last=self._chunks.is_over)
        elif piece:
            output += encode_chunk(piece)
        if self._chunks.is_over:
            output += LAST_CHUNK if self._gzip is None else b""
            self._is_reusable = self._is_reusable and not self._answer
        self._output = output

    def _splice(self, pipe: Pipe) -> bool:
        """Splice bytes from the upstream to the client. Raises BadBodyError."""
        if not pipe.held:
            wanted_bytes = self._left if self._held is None else self._held.read_limit(self._left)
            try:
                taken = pipe.fill_from(self._wire.socket.fileno(), wanted_bytes)
            except BlockingIOError:
                return False
            except OSError:
                taken = 0
            if not taken:
                raise BadBodyError("upstream closed mid-response")
            self._left -= taken
            self._on_read(taken)
            if self._held is not None and self._held.must_wait:
                return True
        try:
            pipe.empty_into(self._client.socket.fileno())
        except BlockingIOError:
            return False
        except OSError:
            self._lose_client()
            return False
        self._since = self._tools.reactor.now
        return True

    # ------------------------------------------------------------------ completion

    def _end(self) -> None:
        self._state = _OVER
        if self.visit is not None:
            self.visit.release()
        self._tools.traffic.end(self._target.allocation, self)

    def _finish(self) -> None:
        """Complete the exchange."""
        self._end()
        if (log := self._tools.traffic.access_log) is not None:
            log.add(self._access_record())
        if self._pipe is not None:
            self._tools.pipes.put(self._pipe)
        self._give_up_wire()
        self._client.on_complete(is_last=self._is_last)

    def _give_up_wire(self) -> None:
        """Pool the upstream connection if it has no unread data, or else close it. Only the first call counts."""
        if not self._has_wire:
            return
        self._has_wire = False
        if self._is_reusable and not (self._may_hold_more and not self._wire.is_quiet()):
            self._tools.traffic.pool.put(self._target, self._wire)
        else:
            self._tools.traffic.pool.discard(self._wire)

    def _hand_over(self) -> None:
        """Hand the request to the slow path, which waits for the response."""
        visit, self.visit = self.visit, None
        self._end()
        wire = self._wire
        self._tools.traffic.counters.requests -= 1  # the slow path counts it again
        self._tools.traffic.pool.unwatch(wire)
        wire.buffer += self._answer
        wire.has_received = bool(self._answer)
        handover = Handover(
            wire=wire,
            route=self._route,
            target=self._target,
            request_id=self._request.request_id,
            visit=visit,
            unsent=self._unsent,
            waited_s=trio.current_time() - self._begun,
        )
        self._client.on_handover(handover)

    def _abort_response(self) -> None:
        """Reset the client to signal a truncated response."""
        self._tools.traffic.counters.broken += 1
        self._lose_client()

    def _lose_client(self) -> None:
        self.drop()
        self._client.on_aborted()

    def drop(self) -> None:
        """Reset the upstream connection after the client has disconnected."""
        if not self._status:
            waited_s = self._tools.reactor.now - self._begun
            self._tools.traffic.metrics.unanswered(self._route.service, self._route.name, waited_s)
            self._tools.traffic.metrics.abandoned(self._route.service, self._route.name, waited_s)
        self._end()
        if (log := self._tools.traffic.access_log) is not None:
            log.add(self._access_record())
        if self._has_wire:
            self._tools.traffic.pool.unwatch(self._wire)
            self._wire.reset()
        if self._pipe is not None:
            self._pipe.close()

    def _access_record(self) -> AccessRecord:
        request, traffic = self._request, self._tools.traffic
        sent_bytes = self._length - self._left if self._gzip is None else self._gzip.sent
        return AccessRecord(
            ended_at_ms=traffic.clock.wall(),
            client=self._client.origin.client,
            scheme="https" if is_secure(self._client.socket) else "http",
            method=request.method,
            host=request.host,
            target=self._asked,
            minor=1,
            lines=request.lines,
            status=self._status or CLIENT_LEFT,
            sent=0 if self._held_status else sent_bytes,
            seconds=self._tools.reactor.now - self._begun,
            request_id=request.request_id,
            service=self._route.service,
            copy=self._target.allocation,
        )
