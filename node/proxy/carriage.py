"""One plain request in the fast lane: to a target, and its answer back, by callbacks."""

import enum
import socket
from typing import Final, Protocol, TypeAlias

import msgspec

from node.proxy.access_lines import CLIENT_LEFT, Served
from node.proxy.bodies import LAST_CHUNK, ChunkedReader, encode_chunk
from node.proxy.compressing import GzipChunks, compressed_fields, is_compressible, takes_gzip
from node.proxy.faults import BadBodyError
from node.proxy.gate import Visit
from node.proxy.heads import Framing
from node.proxy.limits import ProxyLimits
from node.proxy.origin import Origin
from node.proxy.pipes import Pipe, PipePool
from node.proxy.plain import PlainReader, PlainRequest, PlainResponse
from node.proxy.reactor import BROKEN, READABLE, WRITABLE, Reactor
from node.proxy.routes import Route, Target
from node.proxy.rules import Care, fields_of
from node.proxy.traffic import Traffic
from node.proxy.wires import READ_BYTES, Connected, Wire, is_secure

SPLICE_FROM_BYTES: Final = 64 * 1024
"""From this much on the kernel moves a body by itself; below, two more system calls cost more than the copy."""
EXPIRE_INTERVAL_S: Final = 1.0
"""How often deadlines are looked at."""


class Handover(msgspec.Struct, kw_only=True):
    """A request that is on its way already: where it went, under which id, and what of it is unsent.

    `visit`: it counts as one of its client's until that is told that it is over.
    """

    wire: Wire
    route: Route
    target: Target
    request_id: bytes
    visit: Visit | None = None
    unsent: bytes = b""
    waited_s: float = 0.0


HeadStart: TypeAlias = Handover | Target | None
"""How far a request came in the lane: on its way, with a target that is yet to be connected to, or neither."""


class Tools(msgspec.Struct, frozen=True, kw_only=True):
    """What everything in the fast lane of one proxy uses."""

    traffic: Traffic
    reactor: Reactor
    reader: PlainReader
    pipes: PipePool
    limits: ProxyLimits


class Client(Protocol):
    """Whoever the request is carried for; one of the three is called in the end, or none after `drop`."""

    @property
    def socket(self) -> Connected:
        """Takes the answer."""
        ...

    @property
    def origin(self) -> Origin:
        """Whom the request is from."""
        ...

    def answered(self, *, is_last: bool) -> None:
        """The answer is out; `is_last` when it said that the connection ends."""
        ...

    def given_up(self, handover: Handover) -> None:
        """Nothing of an answer is out, and somebody else has to wait for it."""
        ...

    def cut_off(self) -> None:
        """Part of an answer is out and the rest will not come, or cannot be sent."""
        ...


class _State(enum.Enum):
    WAITING = enum.auto()
    RELAYING = enum.auto()
    OVER = enum.auto()


_WAITING, _RELAYING, _OVER = _State  # a member costs 0.1 us to look up, a dozen times a request


class Carriage:
    """Carries `request` to `target` over `wire`, and what comes back to `client`.

    What the rules of a route need is set before `start`: the `visit` that ends with the request, and the `cookie` by
    which the client asked for a copy.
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
        *("_unsent", "_wire", "cookie", "visit"),
    )

    def __init__(
        self, tools: Tools, client: Client, request: PlainRequest, route: Route, target: Target, wire: Wire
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
        self.visit: Visit | None = None
        self.cookie = b""

    def start(self, forwarded: bytes, body: bytes) -> None:
        """Send the request; `forwarded` are the lines that say who the client is."""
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
            self._send_request()  # what was just seen must still hold: an open connection, or room in a module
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
            self._give_up()
            return
        self._unsent = self._unsent[sent:] if sent < len(self._unsent) else b""

    # ------------------------------------------------------------------ events

    def on_upstream(self, mask: int) -> None:
        """Something about the target's socket has changed."""
        if self._state is _RELAYING:
            if mask & (READABLE | BROKEN):
                self._relay()
        elif self._state is _WAITING:
            if self._unsent and mask & WRITABLE:
                self._send_request()
            if mask & (READABLE | BROKEN):
                self._read_answer()

    def on_client_writable(self) -> None:
        """The client takes bytes again."""
        if self._state is _RELAYING:
            self._relay()

    def expire(self, now: float) -> None:
        """Act on a deadline that has passed by `now`, trio's time."""
        waited_s = now - self._since
        if self._state is _WAITING and waited_s > self._response_timeout_s() - EXPIRE_INTERVAL_S:
            self._give_up(waited_s)  # whoever waits on does so to the moment
        elif self._state is _RELAYING and waited_s > self._tools.limits.stall_timeout_s:
            self._break_off()

    def _response_timeout_s(self) -> float:
        care = self._route.care
        own = None if care is None else care.rules.timeout_s
        return self._tools.limits.response_timeout_s if own is None else own

    def cancel(self) -> None:
        """The target is drained and time is over."""
        if self._state is _WAITING:
            self._wire.socket.shutdown(socket.SHUT_RDWR)
            self._give_up()
        elif self._state is _RELAYING:
            self._break_off()

    # ------------------------------------------------------------------ the head of the answer

    def _read_answer(self) -> None:
        # Edge-triggered: what is not read now is not told again, so read on until nothing is left.
        while self._state is _WAITING:
            try:
                received = self._wire.socket.recv(READ_BYTES)
            except BlockingIOError:
                return
            except OSError:
                received = b""
            if not received:
                self._give_up()
                return
            self._may_hold_more = len(received) == READ_BYTES
            self._answer = self._answer + received if self._answer else received
            self._judge_answer(self._answer)

    def _judge_answer(self, answer: bytes) -> None:
        end = answer.find(b"\r\n\r\n")
        size = end + 4 if end >= 0 else len(answer)
        if size > self._tools.limits.head_bytes_max or self._unsent:
            self._give_up()
        elif end >= 0:
            head = self._tools.reader.read_response(answer[:end], self._request.method)
            if head is None:
                self._give_up()
            else:
                self._begin_answer(head, answer[size:])

    def _begin_answer(self, head: PlainResponse, body: bytes) -> None:
        care = self._route.care
        may_press = (
            care is not None
            and care.rules.compress
            and is_compressible(head.status, fields_of(head.lines), head.length)
        )
        if may_press and takes_gzip(self._request.values(b"accept-encoding: "), self._request.method, 1):
            self._gzip = GzipChunks()
        self._tools.traffic.answered(
            self._route, self._target.allocation, head.status, self._tools.reactor.now - self._since
        )
        lines = head.lines
        if not head.has_request_id:
            lines.append(b"X-Request-Id: " + self._request.request_id)
        if may_press:
            fields = compressed_fields(fields_of(lines), is_pressed=self._gzip is not None)
            lines = [lines[0], *(b"%b: %b" % field for field in fields)]
        if care is not None:
            lines = self._with_own_lines(care, lines)
        if self._is_last or self._tools.traffic.ending.is_set():
            self._is_last = True
            lines.append(b"Connection: close")
        lines.append(b"\r\n")
        self._is_reusable = not head.is_last
        self._status, self._length = head.status, head.length
        self._answer = b""
        self._state, self._since = _RELAYING, self._tools.reactor.now
        if head.framing is Framing.CHUNKED:
            self._chunks = ChunkedReader()
            self._output = b"\r\n".join(lines)
            self._relay(body)
        else:
            if len(body) > head.length:
                # What follows an answer belongs to nobody.
                body, self._is_reusable = body[: head.length], False
            self._left = head.length - len(body)
            self._output = b"\r\n".join(lines) + self._pressed(body)
            self._tools.reactor.defer(self._send_answer)

    def _send_answer(self) -> None:
        """Its beginning, which is mostly all of it; the books are kept when the others of this batch have sent."""
        if self._state is _RELAYING and self._output and self._flush():
            self._tools.reactor.defer(self.on_client_writable)

    def _with_own_lines(self, care: Care, lines: list[bytes]) -> list[bytes]:
        """What the route's rules make of the head of an answer."""
        by_tls = self._client.origin.is_secure
        lines = care.answer_lines(lines, is_secure=by_tls)
        cookie = care.cookie_for(self._target.allocation, self.cookie, is_secure=by_tls)
        return lines if cookie is None else [*lines, b"%b: %b" % cookie]

    # ------------------------------------------------------------------ its body

    def _relay(self, chunks: bytes = b"") -> None:
        """Move what can be moved; wait for an event otherwise. `chunks` came with the head."""
        try:
            if chunks:
                self._take_chunks(chunks)
            has_moved = False
            while True:
                if self._output and not self._flush():
                    return
                if self._is_answered():
                    self._finish()
                    return
                if has_moved and not self._tools.reactor.has_time():
                    break
                has_moved = True
                if not self._move_some():
                    if self._gzip is None or not (held := self._gzip.pause()):
                        return
                    self._output = held  # what is here must not wait for what is not
        except BadBodyError:
            self._break_off()
            return
        self._tools.reactor.call_again(self.on_client_writable)

    def _is_answered(self) -> bool:
        if self._chunks is not None:
            return self._chunks.is_over
        return self._left == 0 and (self._pipe is None or self._pipe.held == 0)

    def _flush(self) -> bool:
        """Give the kernel what is ready for the client; True when it took all."""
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
        """Take some of the body from the target; False when it has to be waited for. Raises BadBodyError."""
        if self._pipe is None and self._left > SPLICE_FROM_BYTES and self._may_splice():
            self._pipe = self._tools.pipes.take()
            self._may_hold_more = True
        if self._pipe is not None:
            return self._splice(self._pipe)
        try:
            received = self._wire.socket.recv(READ_BYTES)
        except BlockingIOError:
            return False
        except OSError:
            received = b""
        if not received:
            raise BadBodyError("the target ended inside its answer")
        self._since = self._tools.reactor.now
        self._may_hold_more = len(received) == READ_BYTES
        if self._chunks is not None:
            self._take_chunks(received)
            return True
        if len(received) > self._left:
            received, self._is_reusable = received[: self._left], False
        self._left -= len(received)
        self._output = self._pressed(received)
        return True

    def _pressed(self, piece: bytes) -> bytes:
        """A piece of a body whose length was known, as it is sent."""
        return piece if self._gzip is None else self._gzip.add(piece, is_last=self._left == 0)

    def _may_splice(self) -> bool:
        """Whether the bytes go to the client as they come: not in chunks, nor in TLS."""
        return self._chunks is None and self._gzip is None and isinstance(self._client.socket, socket.socket)

    def _take_chunks(self, received: bytes) -> None:
        """Decode strictly and encode anew. Raises BadBodyError."""
        assert self._chunks is not None, "no chunks are expected"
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
        """Let the kernel move bytes from the target to the client. Raises BadBodyError."""
        if not pipe.held:
            try:
                taken = pipe.fill_from(self._wire.socket.fileno(), self._left)
            except BlockingIOError:
                return False
            except OSError:
                taken = 0
            if not taken:
                raise BadBodyError("the target ended inside its answer")
            self._left -= taken
        try:
            pipe.empty_into(self._client.socket.fileno())
        except BlockingIOError:
            return False
        except OSError:
            self._lose_client()
            return False
        self._since = self._tools.reactor.now
        return True

    # ------------------------------------------------------------------ the end

    def _end(self) -> None:
        self._state = _OVER
        if self.visit is not None:
            self.visit.leave()
        self._tools.traffic.end(self._target.allocation, self)

    def _finish(self) -> None:
        """The answer is out: keep the target's connection if nothing more can be in it."""
        self._end()
        if (log := self._tools.traffic.access_log) is not None:
            log.add(self._served())
        if self._pipe is not None:
            self._tools.pipes.put(self._pipe)
        if self._is_reusable and not (self._may_hold_more and not self._wire.is_quiet()):
            self._tools.traffic.pool.put(self._target, self._wire)
        else:
            self._tools.traffic.pool.discard(self._wire)
        self._client.answered(is_last=self._is_last)

    def _give_up(self, waited_s: float = 0.0) -> None:
        """Have somebody else wait for the answer, with all that is known of the request."""
        visit, self.visit = self.visit, None
        self._end()
        wire = self._wire
        self._tools.traffic.counters.requests -= 1  # it will be counted where it is answered
        self._tools.traffic.pool.unwatch(wire)
        wire.buffer += self._answer
        wire.has_heard = bool(self._answer)
        handover = Handover(
            wire=wire,
            route=self._route,
            target=self._target,
            request_id=self._request.request_id,
            visit=visit,
            unsent=self._unsent,
            waited_s=waited_s,
        )
        self._client.given_up(handover)

    def _break_off(self) -> None:
        """Only a reset says that the rest will not come."""
        self._tools.traffic.counters.broken += 1
        self._lose_client()

    def _lose_client(self) -> None:
        self.drop()
        self._client.cut_off()

    def drop(self) -> None:
        """The client is gone: end the request visibly for the target."""
        self._end()
        if (log := self._tools.traffic.access_log) is not None:
            log.add(self._served())
        self._tools.traffic.pool.unwatch(self._wire)
        self._wire.reset()
        if self._pipe is not None:
            self._pipe.close()

    def _served(self) -> Served:
        """How it went, for the access log."""
        request, traffic = self._request, self._tools.traffic
        return Served(
            ended_at_ms=traffic.clock.wall(),
            client=self._client.origin.client,
            scheme="https" if is_secure(self._client.socket) else "http",
            method=request.method,
            host=request.host,
            target=self._asked,
            minor=1,
            lines=request.lines,
            status=self._status or CLIENT_LEFT,
            sent=self._length - self._left if self._gzip is None else self._gzip.sent,
            seconds=self._tools.reactor.now - self._begun,
            request_id=request.request_id,
            service=self._route.service,
            copy=self._target.allocation,
        )
