"""Run the gossip machine on trio: one UDP socket, a TCP listener on the same port, and one timer.

Each event is stepped immediately on the trio thread, and its effects are performed before anything else. Notifications
go to a synchronous callback that must not block. A datagram that the kernel cannot take immediately is dropped and
counted, because probes time out within half a second.

The driver measures how late its timer fires and reports stalls to the machine, since a stalled event loop makes this
node the slow member (Lifeguard's local health).
"""

import errno
import math
import socket
from collections.abc import Callable, Generator, Sequence
from typing import Final, Protocol

import trio

from gossip.effects import OpenStream, ReplyStream, SendDatagram
from gossip.events import (
    DatagramReceived,
    DropCounted,
    IoEvent,
    StallDetected,
    StreamFailed,
    StreamReceived,
    StreamReplied,
    Tick,
)
from gossip.swim_and_serf_messages import Address, StreamMessage
from orca.errors import AddressInUseError, InvalidConfigError, NodeUnreachableError
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock

DATAGRAM_BYTES_MAX: Final = 65_536
DATAGRAMS_PER_TURN: Final = 64
"""Datagrams read before yielding, so that a flood cannot starve the timer."""
STREAMS_MAX: Final = 128
"""The limit on concurrent incoming connections; further ones are closed immediately."""
STREAM_TIMEOUT_S: Final = 10.0
EXCHANGES_MAX: Final = 64
STALL_S: Final = 0.1
"""A timer this late counts as a stall: a fifth of the shortest probe timeout."""
RECEIVE_BYTES: Final = 64 * 1024
_SOCKET_BUFFER_BYTES: Final = 2 * 2**20
_PORT_TRIES: Final = 20
_UNSPECIFIED: Final = frozenset({"", "0.0.0.0", "::"})  # noqa: S104
_TRY_LATER: Final = frozenset({errno.EAGAIN, errno.EWOULDBLOCK, errno.ENOBUFS})


class StreamInput(Protocol):
    """Parses one stream into a message; implemented in `gossip.codec.streams`."""

    def feeding(self, data: bytes) -> Generator[bool, bytes, StreamMessage | None]:
        """Add `data`, yielding every few milliseconds, and return the message once it is complete.

        Raises ValueError with a `cause` if the stream is invalid.
        """
        ...


class Machine(Protocol):
    """The state machine that the driver runs: `gossip.machine.Gossip`, or a part of it in tests."""

    def step(self, event: IoEvent, now: Instant) -> Sequence[object]:
        """Handle `event` and return the effects to perform, in order."""
        ...

    def deadline(self) -> Instant | None:
        """Return when the next Tick is due."""
        ...

    def stream_input(self) -> StreamInput:
        """Return a parser for one incoming stream or response."""
        ...


class GossipDriver:
    """The trio driver of a gossip machine.

    `publish` receives every effect that is not I/O, in order.
    """

    def __init__(self, machine: Machine, clock: Clock, *, publish: Callable[[object], None]) -> None:
        self.machine = machine
        self.datagrams_sent = 0
        self.datagrams_received = 0
        self.bytes_sent = 0
        self.bytes_received = 0
        self._clock = clock
        self._publish = publish
        self._socket: socket.socket | None = None
        self._host = ""
        self._nursery: trio.Nursery | None = None
        self._replies: dict[int, tuple[bytes, trio.Event]] = {}
        self._next_stream = 0
        self._exchanges = 0
        self._work = trio.Lock()
        self._timer = trio.CancelScope()
        self._due_at = Instant(math.inf)

    async def run(
        self, sockets: GossipSockets, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Run until cancelled."""
        with sockets.datagrams:
            self._socket = sockets.datagrams
            self._host = sockets.address.host
            async with trio.open_nursery() as nursery:
                self._nursery = nursery
                nursery.start_soon(self._receive)
                nursery.start_soon(self._run_timer)
                await nursery.start(trio.serve_listeners, self._serve, [sockets.listener])
                task_status.started()
                try:
                    await trio.sleep_forever()
                finally:
                    self._nursery = None  # A late event must not start a task in a closed nursery.

    def submit(self, event: object) -> None:
        """Step a local event and perform its effects before returning."""
        self._step(event)
        self._set_timer()

    def _step(self, event: object) -> None:
        for effect in self.machine.step(event, self._clock.now()):  # type: ignore[arg-type]
            self._perform(effect)

    def _perform(self, effect: object) -> None:
        match effect:
            case SendDatagram():
                self._send(effect)
            case OpenStream():
                self._open(effect)
            case ReplyStream():
                waiting = self._replies.get(effect.stream)
                if waiting is not None:
                    self._replies[effect.stream] = (effect.data, waiting[1])
                    waiting[1].set()
            case _:
                self._publish(effect)

    # Datagrams.

    def _send(self, effect: SendDatagram) -> None:
        assert self._socket is not None, "the driver is not running"
        try:
            # Bypass trio, whose send may block: a delayed packet is useless.
            sent = self._socket.sendto(effect.data, effect.to)
        except OSError as error:
            cause = "send_buffer_full" if error.errno in _TRY_LATER else "send_failed"
            self.machine.step(DropCounted(cause=cause), self._clock.now())
            return
        self.datagrams_sent += 1
        self.bytes_sent += sent

    async def _receive(self) -> None:
        assert self._socket is not None, "the driver is not running"
        while True:
            await trio.lowlevel.wait_readable(self._socket)
            for _ in range(DATAGRAMS_PER_TURN):
                try:
                    data, source = self._socket.recvfrom(DATAGRAM_BYTES_MAX)
                except BlockingIOError:
                    break
                except OSError:
                    continue  # an ICMP error for an earlier packet, whose probe accounts for the loss
                self.datagrams_received += 1
                self.bytes_received += len(data)
                self._step(DatagramReceived(source=_to_address(source), data=data))
            self._set_timer()

    # Timer.

    async def _run_timer(self) -> None:
        while True:
            self._timer = trio.CancelScope()
            self._set_timer()
            with self._timer:
                await trio.sleep_forever()
            late_s = self._clock.now() - self._due_at
            if late_s > STALL_S:
                self._step(StallDetected(stall_s=late_s))
            self._step(Tick())

    def _set_timer(self) -> None:
        """Move the timer to the current deadline in place; waking its task would cost as much as a packet."""
        if self._timer.cancel_called:
            return  # already fired; keep `_due_at` so that the lateness is still measured
        now = self._clock.now()
        deadline = self.machine.deadline()
        self._due_at = Instant(math.inf) if deadline is None else max(deadline, now)
        self._timer.deadline = trio.current_time() + (self._due_at - now)

    # Streams.

    async def _serve(self, stream: trio.SocketStream) -> None:
        """Serve one connection: one message and one response. Errors are counted, not raised."""
        number = self._next_stream
        self._next_stream += 1
        async with stream:
            if len(self._replies) >= STREAMS_MAX:
                self._step(DropCounted(cause="too_many_streams"))
                return
            answered = trio.Event()
            self._replies[number] = (b"", answered)
            try:
                with trio.move_on_after(STREAM_TIMEOUT_S):
                    message = await self._read(stream)
                    if message is None:
                        return
                    source = _to_address(stream.socket.getpeername())
                    self._step(StreamReceived(stream=number, source=source, message=message))
                    self._set_timer()
                    await answered.wait()
                    data = self._replies[number][0]
                    if data:
                        await stream.send_all(data)
                        self.bytes_sent += len(data)
            except OSError, trio.BrokenResourceError, trio.ClosedResourceError:
                self._step(DropCounted(cause="stream_broken"))
            finally:
                self._replies.pop(number, None)

    async def _read(self, stream: trio.SocketStream) -> StreamMessage | None:
        """Read one message. Return None if the stream closes early or is invalid; the latter is counted."""
        collected = self.machine.stream_input()
        while True:
            data = await stream.receive_some(RECEIVE_BYTES)
            if not data:
                return None
            self.bytes_received += len(data)
            try:
                message = await self._parse_incrementally(collected.feeding(bytes(data)))
            except ValueError as error:
                self._step(DropCounted(cause=getattr(error, "cause", "bad_stream")))
                return None
            if message is not None:
                return message

    async def _parse_incrementally(self, turns: Generator[bool, bytes, StreamMessage | None]) -> StreamMessage | None:
        """Run `turns` to completion. After its first slice, only one stream is parsed at a time."""
        try:
            next(turns)
            async with self._work:
                while True:
                    await trio.lowlevel.checkpoint()
                    next(turns)
        except StopIteration as end:
            found: StreamMessage | None = end.value
            return found

    def _open(self, effect: OpenStream) -> None:
        if self._nursery is None or self._exchanges >= EXCHANGES_MAX:
            self._step(StreamFailed(exchange=effect.exchange, reason="too many open streams"))
            return
        self._exchanges += 1
        self._nursery.start_soon(self._exchange, effect)

    async def _exchange(self, effect: OpenStream) -> None:
        reason = f"no response within {effect.timeout_s:g} s"
        reply: StreamMessage | None = None
        try:
            with trio.move_on_after(effect.timeout_s):
                reply = await self._send_request(effect)
                reason = "the stream closed without a valid response" if effect.wants_reply else ""
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            reason = str(error.__cause__ or error) or type(error).__name__
        finally:
            self._exchanges -= 1
        if reply is not None:
            self._step(StreamReplied(exchange=effect.exchange, message=reply))
        elif reason:
            self._step(StreamFailed(exchange=effect.exchange, reason=reason))
        self._set_timer()

    async def _send_request(self, effect: OpenStream) -> StreamMessage | None:
        family = trio.socket.AF_INET6 if ":" in effect.to.host else trio.socket.AF_INET
        with trio.socket.socket(family, trio.socket.SOCK_STREAM) as sock:
            if self._host not in _UNSPECIFIED:
                await sock.bind((self._host, 0))  # peers and firewalls expect the same source address as for UDP
            await sock.connect(effect.to)
            stream = trio.SocketStream(sock)
            await stream.send_all(effect.data)
            self.bytes_sent += len(effect.data)
            if not effect.wants_reply:
                return None
            return await self._read(stream)


class GossipSockets:
    """A member's UDP and TCP sockets, bound to the same port."""

    def __init__(self, datagrams: socket.socket, listener: trio.SocketListener, address: Address) -> None:
        self.datagrams = datagrams
        self.listener = listener
        self.address = address


async def open_sockets(host: str, port: int) -> GossipSockets:
    """Bind UDP and TCP to `host` and `port`; port 0 picks one that is free for both.

    Raises AddressInUseError, or InvalidConfigError if `host` is not a local address.
    """
    for _ in range(_PORT_TRIES if port == 0 else 1):
        try:
            return await _bind(host, port)
        except OSError as error:
            if error.errno == errno.EADDRNOTAVAIL:
                raise InvalidConfigError(f"gossip cannot bind {host}: not an address of this host") from error
            if error.errno != errno.EADDRINUSE:
                raise AddressInUseError(f"gossip cannot bind {host}:{port}: {error.strerror}") from error
            failure = error
    raise AddressInUseError(f"gossip cannot bind {host}:{port} for UDP and TCP: the port is in use") from failure


async def _bind(host: str, port: int) -> GossipSockets:
    family = trio.socket.AF_INET6 if ":" in host else trio.socket.AF_INET
    tcp = trio.socket.socket(family, trio.socket.SOCK_STREAM)
    try:
        tcp.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_REUSEADDR, 1)
        await tcp.bind((host, port))
        bound = int(tcp.getsockname()[1])
        tcp.listen(128)
        udp = socket.socket(family, socket.SOCK_DGRAM)
    except BaseException:
        tcp.close()
        raise
    try:
        udp.setblocking(False)
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, _SOCKET_BUFFER_BYTES)
        udp.bind((host, bound))
    except BaseException:
        udp.close()
        tcp.close()
        raise
    return GossipSockets(udp, trio.SocketListener(tcp), Address(host, bound))


async def resolve_seed(text: str, default_port: int) -> list[Address]:
    """Resolve `host`, `host:port` or `[v6]:port` to addresses.

    Raises NodeUnreachableError if the name does not resolve, and InvalidConfigError if `text` is malformed.
    """
    host, port = split_host_port(text, default_port)
    try:
        found = await trio.socket.getaddrinfo(host, port, type=trio.socket.SOCK_DGRAM)
    except OSError as error:
        raise NodeUnreachableError(f"cannot resolve {host!r}: {error.strerror or error}") from error
    addresses = [Address(str(entry[4][0]), port) for entry in found]
    return list(dict.fromkeys(addresses))


def split_host_port(text: str, default_port: int) -> tuple[str, int]:
    """Parse `host`, `host:port`, `[v6]:port` or a bare IPv6 address; raise InvalidConfigError otherwise."""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        port_text = rest.removeprefix(":")
        is_right = bool(bracket) and (not rest or rest.startswith(":"))
    elif text.count(":") > 1:
        host, port_text, is_right = text, "", True
    else:
        host, colon, port_text = text.partition(":")
        is_right = bool(port_text) or not colon
    port = int(port_text) if port_text.isdecimal() else default_port
    if not (is_right and host and (port_text.isdecimal() or not port_text) and 0 < port <= 65535):
        raise InvalidConfigError(f"invalid peer address {text!r}: expected HOST, HOST:PORT or [IPV6]:PORT")
    return host, port


def _to_address(name: tuple[object, ...]) -> Address:
    """Convert a socket name to an address, dropping scope and flow, and unmapping IPv4-mapped addresses."""
    host = str(name[0]).partition("%")[0]
    return Address(host.removeprefix("::ffff:") if "." in host else host, int(str(name[1])))
