"""The session state machine: `step` takes an event and returns effects. No I/O."""

from typing import Final, assert_never

from node.mesh.session.control_messages import (
    Hello,
    Opening,
    Reason,
    decode_control,
    encode_control,
    negotiate_version,
    reason,
)
from node.mesh.session.effects import (
    Accepted,
    Broken,
    Closed,
    Draining,
    Effect,
    Ended,
    Established,
    Opened,
    OpenRefused,
    RoomMade,
    RoundTrip,
    Stopped,
    write_of,
)
from node.mesh.session.events import (
    Abort,
    Consumed,
    Drain,
    End,
    Event,
    Leave,
    Open,
    Ping,
    Received,
    Release,
    Send,
    Tick,
    Writable,
)
from node.mesh.session.framing import (
    CONTROL_BYTES_MAX,
    HEAD,
    SESSION,
    STREAM_MAX,
    FrameParser,
    Kind,
    Priority,
    StreamId,
    encode,
)
from node.mesh.session.heartbeat import Heartbeat
from node.mesh.session.limits import Counters, Limits
from node.mesh.session.receive_window import DataCoalescer, ReceiveWindow
from node.mesh.session.send_scheduler import SendScheduler
from node.mesh.session.stream_admission import StreamAdmission, check_peer_limits
from node.mesh.session.streams import Stream
from orca.errors import PeerProtocolError
from orca.model.units import Instant
from orca.timing.token_bucket import TokenBucket

CREDIT_MAX: Final = 2**31 - 1
FINAL: Final = 1
"""GOAWAY flag: close immediately rather than after the last stream."""


class Session:
    """One end of a session. The package docstring describes the protocol."""

    def __init__(self, *, is_dialler: bool, now: Instant, hello: Hello, limits: Limits) -> None:
        self.counters = Counters()
        self.is_draining = False
        """Whether new streams are no longer opened."""
        self.is_closed = False
        self._limits = limits
        self._hello = hello
        self._theirs: Hello | None = None
        self._parser = FrameParser()
        self._streams: dict[StreamId, Stream] = {}
        self._out = SendScheduler(limits.queue_bytes)
        self._next_id = StreamId(1 if is_dialler else 2)
        self._last_theirs = StreamId(0)
        self._ours_open = 0
        self._our_opens = TokenBucket(1, 1, now)
        self._admission = StreamAdmission(limits, now)
        self._pulse = Heartbeat(limits, now)
        self._in = ReceiveWindow(limits)
        self._lingering: dict[StreamId, None] = {}
        self._gathered = DataCoalescer()
        self._has_peer_drained = False
        self._out.send_control(encode(Kind.HELLO, SESSION, encode_control(hello)))

    @property
    def round_trip_s(self) -> float | None:
        """The smoothed round-trip time, or None before the first ping reply."""
        return self._pulse.round_trip_s

    @property
    def heard_at(self) -> Instant:
        """When data last arrived."""
        return self._pulse.heard_at

    @property
    def is_established(self) -> bool:
        """Whether HELLO was exchanged and the session is still open."""
        return self._theirs is not None and not self.is_closed

    @property
    def has_output(self) -> bool:
        """Whether `Writable` would produce a `Write`."""
        return self._out.has_output or self._in.has_output

    @property
    def streams(self) -> int:
        """The number of open streams."""
        return len(self._streams)

    def queued(self, stream: StreamId) -> int:
        """Return the bytes queued on `stream`."""
        found = self._streams.get(stream)
        return 0 if found is None else found.queued

    def step(self, event: Event, now: Instant) -> list[Effect]:
        """Apply `event` and return its effects. Never raises because of peer input."""
        effects: list[Effect] = []
        if self.is_closed:
            self._after_the_end(event, effects)
            return effects
        match event:
            case Received(data=data):
                self._on_received(data, now, effects)
            case Writable(bytes_max=bytes_max):
                self._on_writable(bytes_max, effects)
            case Tick():
                self._on_tick(now, effects)
            case _:
                self._on_user(event, now, effects)
        if self._has_peer_drained and not self.is_closed and not self._streams and not self._out.has_control:
            self._close("not_available", "replaced by another connection", effects, is_ours=True, is_clean=True)
        return effects

    def _on_user(
        self,
        event: Open | Send | End | Release | Abort | Consumed | Ping | Drain | Leave,
        now: Instant,
        effects: list[Effect],
    ) -> None:
        match event:
            case Send(stream=stream, data=data):
                self._on_send(stream, data)
            case Consumed(stream=stream, count=count):
                self._on_consumed(stream, count)
            case Open():
                self._on_open(event, now, effects)
            case End(stream=stream):
                self._on_end(stream)
            case Release(stream=stream):
                self._on_release(stream, now)
            case Abort(stream=stream, code=code, message=message):
                self._on_abort(stream, code, message)
            case Ping():
                self._ping(now)
            case Drain(message=message):
                self._drain(message, effects)
            case Leave(code=code, message=message):
                self._out.send_control(encode(Kind.GOAWAY, SESSION, reason(code, message), FINAL))
                self._close(code, message, effects, is_ours=True)
            case _:
                assert_never(event)

    # ------------------------------------------------------------------ from the user

    def _on_open(self, event: Open, now: Instant, effects: list[Effect]) -> None:
        refusal = self._why_not_open(event, now)
        if refusal:
            effects.append(OpenRefused(code="not_available", message=refusal))
            return
        assert self._theirs is not None, "open is rejected before HELLO"
        stream = self._add(self._next_id, event.priority, self._theirs)
        self._next_id = StreamId(self._next_id + 2)
        self._ours_open += 1
        self.counters.opened += 1
        payload = encode_control(Opening(purpose=event.purpose, subject=event.subject))
        self._out.send_control(encode(Kind.OPEN, stream.id, payload, event.priority))
        effects.append(Opened(stream=stream.id))

    def _why_not_open(self, event: Open, now: Instant) -> str:
        if self._theirs is None:
            return "the peer has not sent HELLO yet"
        if self.is_draining or self._next_id > STREAM_MAX:
            return "the connection is closing"
        return check_peer_limits(self._theirs, self._ours_open, self._our_opens, now, gives_way=event.gives_way)

    def _add(self, number: StreamId, priority: Priority, theirs: Hello) -> Stream:
        stream = Stream(id=number, priority=priority, credit=theirs.stream_bytes, allowance=self._limits.stream_bytes)
        self._streams[number] = stream
        return stream

    def _on_send(self, number: StreamId, data: bytes) -> None:
        stream = self._streams.get(number)
        if stream is not None and not stream.wants_end and data:
            self._out.queue(stream, data)

    def _on_end(self, number: StreamId) -> None:
        stream = self._streams.get(number)
        if stream is not None and not stream.wants_end:
            stream.wants_end = True
            if not stream.queue:
                self._out.send_control(self._finish_sending(stream))
                self._tidy(stream)

    def _on_release(self, number: StreamId, now: Instant) -> None:
        stream = self._streams.get(number)
        if stream is None or stream.is_released:
            return
        stream.is_released = True
        self._in.drop(stream)
        stream.wants_end = True
        if stream.queue:
            stream.linger_until = Instant(now + self._limits.linger_s)
            self._lingering[number] = None
        else:
            self._out.send_control(self._finish_sending(stream))
            self._tidy(stream)

    def _finish_sending(self, stream: Stream) -> bytes:
        """Return the frames that follow the last byte: END, plus RESET if the stream was released."""
        frames = b"" if stream.has_ended else encode(Kind.END, stream.id)
        stream.has_ended = stream.wants_end = True
        if stream.is_released and not stream.is_finished:
            frames += encode(Kind.RESET, stream.id, reason("node_unreachable", "the peer stopped reading"))
            stream.is_finished = True
        return frames

    def _on_abort(self, number: StreamId, code: str, message: str) -> None:
        stream = self._streams.get(number)
        if stream is not None:
            self._out.send_control(encode(Kind.RESET, number, reason(code, message)))
            self._remove(stream)

    def _on_consumed(self, number: StreamId, count: int) -> None:
        stream = self._streams.get(number)
        if stream is None or stream.is_released:
            return  # its credit was returned when it closed
        self._in.take(stream, count)
        self._tidy(stream)

    def _ping(self, now: Instant) -> None:
        if payload := self._pulse.ping(now):
            self._out.send_control(encode(Kind.PING, SESSION, payload))

    def _drain(self, message: str, effects: list[Effect]) -> None:
        if not self.is_draining:
            self.is_draining = True
            self._out.send_control(encode(Kind.GOAWAY, SESSION, reason("not_available", message)))
            effects.append(Draining(message=message))

    # ------------------------------------------------------------------ to the peer

    def _on_writable(self, bytes_max: int, effects: list[Effect]) -> None:
        parts: list[bytes | memoryview] = []
        self._in.windows(self._streams, parts)
        for stream in self._out.collect(parts, bytes_max):
            if stream.queue or not stream.wants_end:
                effects.append(RoomMade(stream=stream.id))
            else:
                parts.append(self._finish_sending(stream))
                self._tidy(stream)
        if parts:
            self._write(parts, effects)

    def _write(self, parts: list[bytes | memoryview], effects: list[Effect]) -> None:
        effects.append(write := write_of(parts))
        self.counters.sent_bytes += write.size

    # ------------------------------------------------------------------ from the peer

    def _on_received(self, data: bytes | bytearray | memoryview, now: Instant, effects: list[Effect]) -> None:
        self._pulse.on_received(now)
        self.counters.received_bytes += len(data)
        try:
            for kind, flags, number, payload in self._parser.parse(data):
                if kind is Kind.DATA and self._theirs is not None:
                    self._on_data(number, flags, payload, effects)
                    continue
                self._gathered.flush(effects)
                self._on_control(kind, flags, number, bytes(payload), now, effects)
                if self.is_closed:
                    return
                if self._out.reply_bytes > self._limits.answers_bytes_max:
                    raise PeerProtocolError("peer triggers replies faster than it reads them")
            self._gathered.flush(effects)
        except PeerProtocolError as error:
            self._gathered.flush(effects)
            self._fail(error.message, effects)

    def _on_data(self, number: StreamId, flags: int, data: bytes | memoryview, effects: list[Effect]) -> None:
        stream = self._streams.get(number)
        self._in.spend(flags, len(data))
        if stream is None or stream.is_released:
            self._ignore(number, stream)
            self._in.refund(flags, len(data))
            return
        self._in.arrive(stream, flags, len(data))
        self._gathered.add(number, data, effects)

    def _on_control(
        self, kind: Kind, flags: int, number: StreamId, payload: bytes, now: Instant, effects: list[Effect]
    ) -> None:
        if self._theirs is None and kind not in {Kind.HELLO, Kind.GOAWAY}:
            raise PeerProtocolError(f"peer sent {kind.name} before HELLO")
        match kind:
            case Kind.HELLO:
                self._on_hello(decode_control(payload, Hello), now, effects)
            case Kind.OPEN:
                self._on_peer_open(number, min(flags, Priority.BULK), decode_control(payload, Opening), now, effects)
            case Kind.WINDOW:
                self._on_window(number, payload)
            case Kind.END:
                self._on_peer_end(number, effects)
            case Kind.RESET:
                self._on_reset(number, decode_control(payload, Reason), effects)
            case Kind.PING:
                self._out.send_reply(encode(Kind.PONG, SESSION, payload[:8]))
            case Kind.PONG:
                self._on_pong(payload, now, effects)
            case Kind.GOAWAY:
                self._on_goaway(flags, decode_control(payload, Reason), effects)
            case Kind.DATA:
                raise AssertionError("DATA is handled separately")
            case _:
                assert_never(kind)

    def _on_hello(self, theirs: Hello, now: Instant, effects: list[Effect]) -> None:
        if self._theirs is not None:
            raise PeerProtocolError("peer sent HELLO twice")
        version = negotiate_version(self._hello, theirs)
        self._theirs = theirs
        self._out.credit = theirs.connection_bytes
        self._out.is_open = True
        self._our_opens = TokenBucket(theirs.opens_per_s * 0.9, max(1.0, theirs.opens_per_s * 0.9), now)
        effects.append(Established(version=version, boot=theirs.boot))

    def _on_peer_open(self, number: StreamId, flags: int, words: Opening, now: Instant, effects: list[Effect]) -> None:
        if number % 2 == self._next_id % 2 or number <= self._last_theirs:
            raise PeerProtocolError(f"peer opened stream {number} out of sequence")
        assert self._theirs is not None, "OPEN is rejected before HELLO"
        self._last_theirs = number
        priority = Priority(flags)
        refusal = self._admission.rejection_reason(priority, now)
        if refusal:
            self.counters.refused += 1
            self._out.send_reply(encode(Kind.RESET, number, reason("not_available", refusal)))
            return
        self._admission.opened(priority)
        self.counters.accepted += 1
        self._add(number, priority, self._theirs)
        effects.append(Accepted(stream=number, purpose=words.purpose, subject=words.subject, priority=priority))

    def _on_window(self, number: StreamId, payload: bytes) -> None:
        count = int.from_bytes(payload, "big")
        stream = self._streams.get(number)
        if len(payload) != 4 or not count:
            raise PeerProtocolError("peer sent an invalid window update")
        if number == SESSION:
            self._out.credit += count
            too_much = self._out.credit > CREDIT_MAX
        elif stream is None:
            self._ignore(number, stream)
            return
        else:
            stream.credit += count
            too_much = stream.credit > CREDIT_MAX
            self._out.schedule(stream)
        if too_much:
            raise PeerProtocolError("peer's window update exceeds the maximum window")

    def _on_peer_end(self, number: StreamId, effects: list[Effect]) -> None:
        stream = self._streams.get(number)
        if stream is None:
            self._ignore(number, stream)
            return
        if stream.is_finished:
            raise PeerProtocolError(f"peer closed stream {number} twice")
        stream.is_finished = True
        self._in.forgo(stream)
        if not stream.is_released:
            effects.append(Ended(stream=number))
        self._tidy(stream)

    def _on_reset(self, number: StreamId, why: Reason, effects: list[Effect]) -> None:
        stream = self._streams.get(number)
        if stream is None:
            self._ignore(number, stream)
            return
        if stream.is_finished and not stream.is_released:
            self._out.clear(stream)
            stream.has_ended = stream.wants_end = True
            effects.append(Stopped(stream=number, code=why.code, message=why.message))
            self._tidy(stream)
            return
        if not stream.is_released:
            effects.append(Broken(stream=number, code=why.code, message=why.message))
        self._remove(stream)

    def _ignore(self, number: StreamId, stream: Stream | None) -> None:
        """Count a frame for a closed stream. Raises PeerProtocolError if the stream never existed."""
        is_ours = number % 2 == self._next_id % 2
        if stream is None and (
            number == SESSION or (number >= self._next_id if is_ours else number > self._last_theirs)
        ):
            raise PeerProtocolError(f"peer referred to stream {number}, which was never opened")
        self.counters.stale += 1

    def _on_pong(self, payload: bytes, now: Instant, effects: list[Effect]) -> None:
        seconds = self._pulse.on_pong(payload, now)
        if seconds is not None:
            effects.append(RoundTrip(seconds=seconds))

    def _on_goaway(self, flags: int, why: Reason, effects: list[Effect]) -> None:
        if flags & FINAL or self._theirs is None:
            self._close(why.code, why.message, effects, is_ours=False)
            return
        self._has_peer_drained = True
        self._drain(why.message, effects)

    # ------------------------------------------------------------------ timers

    def deadline(self) -> Instant:
        """Return when the next `Tick` is due."""
        if self._theirs is None:
            return self._pulse.hello_deadline()
        wanted = [self._pulse.ping_deadline(), self._pulse.death_deadline()]
        wanted += [self._streams[one].linger_until for one in self._lingering]
        return min(one for one in wanted if one is not None)

    def _on_tick(self, now: Instant, effects: list[Effect]) -> None:
        if now < self.deadline():
            return
        if self._theirs is None:
            self._fail(f"the peer did not send HELLO within {self._limits.hello_s:g} s", effects)
            return
        for number in [one for one in self._lingering if self._streams[one].linger_until <= now]:
            self._on_abort(number, "node_unreachable", "timed out sending the remaining data")
        death_at, ping_at = self._pulse.death_deadline(), self._pulse.ping_deadline()
        if death_at is not None and death_at <= now:
            message = f"the peer was silent for {self._limits.silence_s:g} s"
            self._close("node_unreachable", message, effects, is_ours=True)
        elif ping_at is not None and ping_at <= now:
            self._ping(now)

    # ------------------------------------------------------------------ closing

    def _tidy(self, stream: Stream) -> None:
        """Remove `stream` if both directions are closed and all data was read."""
        if not stream.is_open and (stream.is_released or not stream.unread):
            self._remove(stream)

    def _remove(self, stream: Stream) -> None:
        self._in.drop(stream)
        self._out.clear(stream)
        self._lingering.pop(stream.id, None)
        del self._streams[stream.id]
        if stream.id % 2 == self._next_id % 2:
            self._ours_open -= 1
        else:
            self._admission.closed(stream.priority)

    def _fail(self, message: str, effects: list[Effect]) -> None:
        """Close the session because the peer violated the protocol."""
        self._out.send_control(encode(Kind.GOAWAY, SESSION, reason("peer_protocol", message), FINAL))
        self._close("peer_protocol", message, effects, is_ours=True)

    def _close(self, code: str, message: str, effects: list[Effect], *, is_ours: bool, is_clean: bool = False) -> None:
        for number, stream in self._streams.items():
            self._out.clear(stream)
            if not stream.is_released:
                effects.append(Broken(stream=number, code="node_unreachable", message=message))
        self._streams.clear()
        self._in.clear()
        self._lingering.clear()
        self.is_closed = True
        effects.append(Closed(code=code, message=message, is_ours=is_ours, is_clean=is_clean))

    def _after_the_end(self, event: Event, effects: list[Effect]) -> None:
        """Handle an event after closing: reject opens and flush the remaining control frames."""
        if isinstance(event, Open):
            effects.append(OpenRefused(code="not_available", message="the connection is closed"))
        elif isinstance(event, Writable) and self._out.has_control:
            parts: list[bytes | memoryview] = []
            self._out.collect_control(parts)
            self._write(parts, effects)

    def check_invariants(self) -> None:
        """Assert that the stream and credit accounting is consistent."""
        self._out.check_invariants(self._streams.values())
        assert self._parser.held_bytes <= HEAD.size + CONTROL_BYTES_MAX
        if self.is_closed:
            assert not self._streams
            return
        self._in.check_invariants(self._streams)
        assert all(number == stream.id for number, stream in self._streams.items())
        ours = sum(number % 2 == self._next_id % 2 for number in self._streams)
        assert self._ours_open == ours, f"counted {self._ours_open} local streams, found {ours}"
        assert self._admission.open == len(self._streams) - ours <= self._limits.streams_max
        assert all(number in self._streams for number in self._lingering)
