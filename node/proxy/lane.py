"""The fast lane: plain requests, carried by callbacks without a task of their own.

A connection lives here while it is idle and while its requests are plain: the whole request arrived in one read, a copy
is ready, a connection to it is had at once or it is a module of this process, the route's rules are plain and let it
pass, and the answer has a length or is chunked. Anything else (a head in pieces, a body that streams, Expect, Upgrade,
an answer that ends with its connection, nobody ready, a refusal) leaves the lane: the socket and all that was read go
to a task that does it the long way, together with what is on its way to a target already (`Handover`). Afterwards the
connection comes back.

So the lane never tries again, and has no answers of its own but one: who may not pass by the rules of a route is told
so at once (`refusing`), for a client that asks too often must not cost more than those who are served.
"""

from collections.abc import Callable
from typing import Final, Protocol

import trio

from node.proxy.carriage import Carriage, Handover, HeadStart, Tools
from node.proxy.faults import ClientGoneError
from node.proxy.heads import Field
from node.proxy.inside import InsideWire
from node.proxy.origin import Origin
from node.proxy.pipes import PipePool
from node.proxy.plain import PlainReader, PlainRequest
from node.proxy.reactor import BROKEN, ENDED, READABLE, WRITABLE, Reactor
from node.proxy.refusing import refuse
from node.proxy.routes import Route
from node.proxy.rules import Care, cookie_in
from node.proxy.tls import TlsSocket
from node.proxy.traffic import Traffic
from node.proxy.wires import READ_BYTES, Connected, Wire, reset_socket

BODY_BYTES_MAX: Final = 32 * 1024
"""Longer request bodies stream, the long way."""
ON_ITS_WAY_S: Final = 0.5
"""A client that has just connected, or just been answered, may have sent a request that is not here yet."""


class GiveWay(Protocol):
    """How a request leaves the lane."""

    def __call__(self, connected: Connected, peer: str, received: bytes, handover: HeadStart, /) -> None:
        """Serve the next request of a client, of which `received` is here, in a task of its own."""
        ...


class Lane:
    """All connections in the fast lane of one proxy.

    `give_way` serves one request the long way and may call `adopt` afterwards; `linger` closes a socket gently.
    """

    def __init__(self, traffic: Traffic, give_way: GiveWay, linger: Callable[[Connected], None]) -> None:
        self.connections: dict[int, LaneConnection] = {}
        self.reactor = Reactor(self._count_bug)
        self.linger = linger
        self.give_way = give_way
        self.tools = Tools(
            traffic=traffic,
            reactor=self.reactor,
            reader=PlainReader(traffic.limits.head_lines_max, traffic.limits.target_bytes_max),
            pipes=PipePool(),
            limits=traffic.limits,
        )
        traffic.pool.reactor = self.reactor

    def adopt(self, connected: Connected, peer: str, received: bytes = b"") -> None:
        """Serve the requests of a client from here on; `received` is what it has sent already."""
        self.reactor.now = trio.current_time()  # its last batch may be hours ago
        connection = LaneConnection(self, connected, peer)
        self.connections[connection.fd] = connection
        connection.start(received)

    def forget(self, connection: "LaneConnection") -> None:
        """The connection is not in the lane any more."""
        self.connections.pop(connection.fd, None)
        self.reactor.forget(connection.fd)

    def evict_idle(self) -> bool:
        """Close the connection that came first of those that are idle."""
        for connection in self.connections.values():
            if connection.is_idle:
                connection.close()
                return True
        return False

    def is_idle(self, fd: int) -> bool:
        """Whether that socket is here, between two requests for so long that none is likely on its way."""
        found = self.connections.get(fd)
        return found is not None and found.idle_s(trio.current_time()) > ON_ITS_WAY_S

    def expire(self, now: float) -> None:
        """End what has waited too long; to be called about once a second with trio's time."""
        for connection in list(self.connections.values()):
            connection.expire(now)

    def close(self) -> None:
        """Close all; an answer that is under way breaks off visibly."""
        for connection in list(self.connections.values()):
            connection.abort()
        self.tools.pipes.close()
        self.tools.traffic.pool.close()
        self.reactor.close()

    def _count_bug(self) -> None:
        self.tools.traffic.counters.bugs += 1


class LaneConnection:
    """One client in the lane; `_input` is what it has sent and nobody has answered."""

    __slots__ = (
        *("_admitted_by", "_carriage", "_consumed", "_forwarded", "_has_ended", "_heard", "_input", "_is_readable"),
        *("_lane", "_since", "fd", "origin", "peer", "socket"),
    )

    def __init__(self, lane: Lane, connected: Connected, peer: str) -> None:
        self.socket = connected
        self.fd = connected.fileno()
        self.peer = peer
        self.origin: Origin
        """Of the present request. It and the lines that tell it are made anew when other words for it are `_heard`."""
        self._forwarded = b""
        self._heard: tuple[bytes, tuple[Field, ...]] | None = None
        self._lane = lane
        self._since = lane.reactor.now
        self._input = b""
        self._consumed = 0
        self._is_readable = False
        self._has_ended = False
        self._carriage: Carriage | None = None
        self._admitted_by: Care | None = None
        """Whose networks the client is known to be in: they may be many."""

    @property
    def is_idle(self) -> bool:
        """Whether it is between two requests."""
        return self._carriage is None

    def idle_s(self, now: float) -> float:
        """For how long it has been between two requests; 0 while it is not."""
        return now - self._since if self.is_idle else 0.0

    def start(self, received: bytes) -> None:
        """Begin to serve."""
        self._lane.reactor.watch(self.fd, self.on_client)
        if received:
            self._input = received
            self._lane.reactor.guarded(self._next_request)
        elif isinstance(self.socket, TlsSocket) and self.socket.has_more:
            self._lane.reactor.guarded(self._read)  # the kernel has given it already, and tells of it no more

    def on_client(self, mask: int) -> None:
        """Something about the client's socket has changed."""
        if mask & ENDED:
            self._has_ended = True
        if mask & BROKEN:
            self.abort()
        elif self._carriage is None:
            if mask & READABLE:
                self._read()
        else:
            if mask & READABLE:
                self._is_readable = True
            if mask & WRITABLE:
                self._carriage.on_client_writable()

    def _read(self) -> None:
        self._is_readable = False
        try:
            received = self.socket.recv(READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            received = b""
        if not received:
            self.close()
            return
        # Edge-triggered: an end that came with these bytes is not told again.
        self._is_readable = self._has_ended or len(received) == READ_BYTES
        self._input = received
        self._next_request()

    def _next_request(self) -> None:
        """Carry the request at the start of `_input` to a target, or leave the lane."""
        tools, received = self._lane.tools, self._input
        end = received.find(b"\r\n\r\n")
        if (tracer := tools.traffic.tracer) is not None and end > 0 and tracer.picks(received[:end], self.fd):
            self._leave()
            return
        if end < 0 or end + 4 > tools.limits.head_bytes_max:
            self._leave()
            return
        request = tools.reader.read_request(received[:end])
        if request is None or request.length > BODY_BYTES_MAX or len(received) < end + 4 + request.length:
            self._leave()
            return
        if self._heard != (request.host_line, request.hearsay):
            self._hear_origin(request)
        route = tools.traffic.find(request.host, request.path)
        if route is None or (route.to_https and not self.origin.is_secure):
            self._leave()
            return
        self._consumed = end + 4 + request.length
        if route.care is not None and not self._may_pass(route.care, request.length):
            self._refuse(request, route)
            return
        self._carry(request, route, received[end + 4 : self._consumed])

    def _hear_origin(self, request: PlainRequest) -> None:
        """Once for most connections; that of a load balancer brings the requests of many clients."""
        self._heard = (request.host_line, request.hearsay)
        self.origin = self._lane.tools.traffic.origin_of(request.hearsay, self.peer, self.socket)
        self._forwarded = b"\r\n".join(map(b": ".join, self.origin.fields(request.host_line)))
        self._admitted_by = None

    def _may_pass(self, care: Care, length: int) -> bool:
        """Whether the rules of a route let a request with so long a body in, and leave nothing but the lane can do."""
        if care is not self._admitted_by:
            if not care.admits(self.origin.client):
                return False
            self._admitted_by = care
        return self._lane.tools.traffic.gate.is_open(care, self.origin.client, length)

    def _refuse(self, request: PlainRequest, route: Route) -> None:
        """Tell the client that the rules let its request not pass, or leave the lane where there is more to it."""
        try:
            is_told = len(self._input) == self._consumed and refuse(
                self._lane.tools.traffic, self.socket, self.origin.client, request, route
            )
        except ClientGoneError:
            self.abort()
            return
        if is_told:
            self.answered(is_last=request.is_last)
        else:
            self._leave()

    def _carry(self, request: PlainRequest, route: Route, body: bytes) -> None:
        """Send the request where `route` leads, or leave the lane when that has to be waited for."""
        tools, care, cookie = self._lane.tools, route.care, b""
        if care is not None and care.rules.sticky is not None:
            cookie = cookie_in(request.values(b"cookie: "), care.rules.sticky)
        target = tools.traffic.choose(route, (), cookie)
        if target is None:
            self._leave()
            return
        door = tools.traffic.doors.get(target.allocation)
        if door is not None and door.has_room:
            wire: Wire | None = InsideWire(door, tools.reactor, tools.limits.stall_timeout_s)
        else:
            wire = tools.traffic.pool.take_watched(target) or tools.traffic.pool.connect_watched(target)
        if wire is not None and request.length and not wire.is_quiet():
            # A request that may not be sent twice deserves the look.
            tools.traffic.pool.discard(wire)
            wire = None
        if wire is None:
            tools.traffic.not_sent(route, target, cookie)
            self._leave(target)
            return
        if not request.request_id:
            request.request_id = tools.traffic.fresh_request_id()
        self._carriage = carriage = Carriage(tools, self, request, route, target, wire)
        if care is not None:
            carriage.visit = tools.traffic.gate.count(care, self.origin.client)
            carriage.cookie = cookie
        carriage.start(self._forwarded, body)

    def _leave(self, handover: HeadStart = None) -> None:
        """Have the next request served the long way."""
        self._lane.forget(self)
        self._lane.give_way(self.socket, self.peer, self._input, handover)

    # ------------------------------------------------------------------ from the carriage

    def answered(self, *, is_last: bool) -> None:
        """Go on with the next request, or end the connection."""
        self._carriage = None
        self._since = self._lane.reactor.now
        self._input = self._input[self._consumed :]
        if is_last:
            if self._input or self._is_readable:
                # Unread bytes would turn the close into a reset, which may overtake the answer.
                self._lane.forget(self)
                self._lane.linger(self.socket)
            else:
                self.close()
        elif self._input:
            self._next_request()
        elif self._is_readable:
            self._read()

    def given_up(self, handover: Handover) -> None:
        """The request is finished elsewhere."""
        self._carriage = None
        self._leave(handover)

    def cut_off(self) -> None:
        """Only a reset tells the client that its answer is not whole."""
        self._carriage = None
        self.abort()

    # ------------------------------------------------------------------ the end

    def expire(self, now: float) -> None:
        """Act on a deadline that has passed."""
        if self._carriage is not None:
            self._carriage.expire(now)
        elif now - self._since > self._lane.tools.limits.idle_timeout_s:
            self.close()

    def close(self) -> None:
        """End an idle connection."""
        self.socket.close()
        self._lane.connections.pop(self.fd, None)
        self._lane.reactor.closed(self.fd)

    def abort(self) -> None:
        """End the connection visibly, with whatever is under way."""
        if self._carriage is not None:
            self._carriage.drop()
        self._lane.forget(self)
        reset_socket(self.socket)
