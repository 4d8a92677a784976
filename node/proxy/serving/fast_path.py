"""The fast path: plain requests served by callbacks, without a task per connection.

A connection stays here while it is idle or its requests are plain: the request arrived in one read, a replica is ready
and either in-process or reachable without waiting, the route's policy is plain, and the response has a length or is
chunked. Anything else (a fragmented head, a streamed body, Expect, Upgrade, a close-delimited response, no ready
replica, an error) moves the socket, the bytes read and any upstream request (`Handover`) to a slow path task. The
connection returns afterwards. A held response waits here for its confirmation.

The fast path never retries. The only responses it generates are policy rejections (`fast_path_rejections`), so that a
rate-limited client costs no more than one that is served, and the error that replaces an unconfirmed response.
"""

from collections.abc import Callable
from typing import Final, Protocol

import trio

from node.core.ingress.client_address import Origin
from node.proxy.errors import ClientGoneError
from node.proxy.http1.header_forwarding_rules import IDEMPOTENT
from node.proxy.http1.header_parser import Field
from node.proxy.routing.route_policy import RoutePolicy, cookie_in
from node.proxy.routing.route_table import Route
from node.proxy.serving.fast_parser import PlainReader, PlainRequest
from node.proxy.serving.fast_path_rejections import try_reject
from node.proxy.serving.fast_path_upstream import FastExchange, FastPathContext, FastPathProgress, Handover
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import READ_BYTES, BufferedSocket, Connected, reset_socket
from node.proxy.transport.epoll_reactor import BROKEN, ENDED, READABLE, WRITABLE, Reactor
from node.proxy.transport.splice_pipes import PipePool
from node.proxy.transport.tls_server_socket import TlsSocket
from node.proxy.transport.wasm_direct_calls import InProcessConnection

BODY_BYTES_MAX: Final = 32 * 1024
"""Longer request bodies are streamed on the slow path."""
IN_TRANSIT_S: Final = 0.5
"""For this long after connecting or receiving a response, a client may have a request in transit."""


class SlowPathHandler(Protocol):
    """Callback that moves a request to the slow path."""

    def __call__(self, connected: Connected, peer: str, received: bytes, handover: FastPathProgress, /) -> None:
        """Serve the client's next request, which starts with `received`, in its own task."""
        ...


class FastPath:
    """All fast path connections of one proxy.

    `give_way` serves one request on the slow path and may then call `adopt`; `linger` closes a socket gracefully.
    """

    def __init__(self, traffic: ProxyState, give_way: SlowPathHandler, linger: Callable[[Connected], None]) -> None:
        self.connections: dict[int, FastConnection] = {}
        self.reactor = Reactor(traffic.count_bug)
        self.linger = linger
        self.give_way = give_way
        self.tools = FastPathContext(
            traffic=traffic,
            reactor=self.reactor,
            reader=PlainReader(traffic.limits.head_lines_max, traffic.limits.target_bytes_max),
            pipes=PipePool(),
            limits=traffic.limits,
        )
        traffic.pool.reactor = self.reactor

    def adopt(self, connected: Connected, peer: str, received: bytes = b"") -> None:
        """Take over a client connection; `received` is the data already read from it."""
        self.reactor.now = trio.current_time()  # the last batch may have been hours ago
        connection = FastConnection(self, connected, peer)
        self.connections[connection.fd] = connection
        connection.start(received)

    def forget(self, connection: FastConnection) -> None:
        """Remove a connection from the fast path without closing it."""
        self.connections.pop(connection.fd, None)
        self.reactor.forget(connection.fd)

    def evict_idle(self) -> bool:
        """Close the oldest idle connection; return whether there was one."""
        for connection in self.connections.values():
            if connection.is_idle:
                connection.close()
                return True
        return False

    def is_idle(self, fd: int) -> bool:
        """Return whether `fd` has been idle here long enough that no request is likely in transit."""
        found = self.connections.get(fd)
        return found is not None and found.idle_s(trio.current_time()) > IN_TRANSIT_S

    def expire(self, now: float) -> None:
        """Enforce timeouts; call about once a second with trio time."""
        for connection in list(self.connections.values()):
            connection.expire(now)

    def close(self) -> None:
        """Close all connections, resetting any response in progress."""
        for connection in list(self.connections.values()):
            connection.abort()
        self.tools.pipes.close()
        self.tools.traffic.pool.close()
        self.reactor.close()


class FastConnection:
    """A client connection on the fast path; `_input` is its unprocessed data."""

    __slots__ = (
        *("_admitted_by", "_carriage", "_consumed", "_forwarded", "_has_ended", "_heard", "_input", "_is_readable"),
        *("_lane", "_since", "fd", "origin", "peer", "socket"),
    )

    def __init__(self, lane: FastPath, connected: Connected, peer: str) -> None:
        self.socket = connected
        self.fd = connected.fileno()
        self.peer = peer
        self.origin: Origin
        """Origin of the current request; recomputed with the forwarding lines when `_heard` changes."""
        self._forwarded = b""
        self._heard: tuple[bytes, tuple[Field, ...]] | None = None
        self._lane = lane
        self._since = lane.reactor.now
        self._input = b""
        self._consumed = 0
        self._is_readable = False
        self._has_ended = False
        self._carriage: FastExchange | None = None
        self._admitted_by: RoutePolicy | None = None
        """The policy whose address lists, which can be long, have already admitted this client."""

    @property
    def is_idle(self) -> bool:
        """Whether the connection is between requests."""
        return self._carriage is None

    def idle_s(self, now: float) -> float:
        """Return the time since the last request, or 0 during a request."""
        return now - self._since if self.is_idle else 0.0

    def start(self, received: bytes) -> None:
        """Start serving the connection."""
        self._lane.reactor.watch(self.fd, self.on_client)
        if received:
            self._input = received
            self._lane.reactor.guarded(self._next_request)
        elif isinstance(self.socket, TlsSocket) and self.socket.has_more:
            self._lane.reactor.guarded(self._read)  # already read from the kernel, so epoll will not report it

    @property
    def has_ended(self) -> bool:
        """Whether the client has stopped sending."""
        return self._has_ended

    def on_client(self, mask: int) -> None:
        """Handle an epoll event on the client socket."""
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
        # Edge-triggered: an EOF that arrived with these bytes is not reported again.
        self._is_readable = self._has_ended or len(received) == READ_BYTES
        self._input = received
        self._next_request()

    def _next_request(self) -> None:
        """Forward the request at the start of `_input`, or move it to the slow path."""
        tools, received = self._lane.tools, self._input
        end = received.find(b"\r\n\r\n")
        if (tracer := tools.traffic.tracer) is not None and end > 0 and tracer.should_sample(received[:end], self.fd):
            self._to_slow_path()
            return
        if end < 0 or end + 4 > tools.limits.head_bytes_max:
            self._to_slow_path()
            return
        request = tools.reader.read_request(received[:end])
        if request is None or request.length > BODY_BYTES_MAX or len(received) < end + 4 + request.length:
            self._to_slow_path()
            return
        if self._heard != (request.host_line, request.hearsay):
            self._update_origin(request)
        route = tools.traffic.find(request.host, request.path)
        if route is None or (
            not self.origin.is_secure and tools.traffic.should_redirect(route, request.host, request.hearsay)
        ):
            self._to_slow_path()
            return
        self._consumed = end + 4 + request.length
        if route.care is not None and not self._may_pass(route.care, request.length):
            self._reject(request, route)
            return
        self._forward(request, route, received[end + 4 : self._consumed])

    def _update_origin(self, request: PlainRequest) -> None:
        """Compute the origin: once for most connections, repeatedly for those from a load balancer."""
        self._heard = (request.host_line, request.hearsay)
        self.origin = self._lane.tools.traffic.origin_of(request.hearsay, self.peer, self.socket)
        self._forwarded = b"\r\n".join(map(b": ".join, self.origin.fields(request.host_line)))
        self._admitted_by = None

    def _may_pass(self, care: RoutePolicy, length: int) -> bool:
        """Return whether the policy admits a request with a `length`-byte body and needs no slow path."""
        if care is not self._admitted_by:
            if not care.admits(self.origin.client):
                return False
            self._admitted_by = care
        return self._lane.tools.traffic.access_control.would_admit(care, self.origin.client, length)

    def _reject(self, request: PlainRequest, route: Route) -> None:
        """Reject the request here if possible, otherwise move it to the slow path."""
        try:
            is_told = len(self._input) == self._consumed and try_reject(
                self._lane.tools.traffic, self.socket, self.origin.client, request, route
            )
        except ClientGoneError:
            self.abort()
            return
        if is_told:
            self.on_complete(is_last=request.is_last)
        else:
            self._to_slow_path()

    def _forward(self, request: PlainRequest, route: Route, body: bytes) -> None:
        """Forward the request along `route`, or move it to the slow path if that would block."""
        tools, care, cookie = self._lane.tools, route.care, b""
        if care is not None and care.rules.sticky is not None:
            cookie = cookie_in(request.values(b"cookie: "), care.rules.sticky)
        target = tools.traffic.choose(route, (), cookie)
        if target is None:
            self._to_slow_path()
            return
        hold = None if route.hold is None else route.hold_for(request.method)
        is_held_write = hold is not None and not hold.is_read
        door = tools.traffic.in_process_replicas.get(target.allocation)
        if door is not None and door.has_capacity:
            wire: BufferedSocket | None = InProcessConnection(door, tools.reactor, tools.limits.stall_timeout_s)
        else:
            pool = tools.traffic.pool
            may_replay = request.method in IDEMPOTENT and not request.length and not is_held_write
            wire = pool.take_watched(target, is_replayable=may_replay) or pool.connect_watched(target)
        if wire is not None and (request.length or is_held_write) and not wire.is_quiet():
            # Such a request cannot be retried, so the extra liveness check pays off.
            tools.traffic.pool.discard(wire)
            wire = None
        if wire is None:
            tools.traffic.not_sent(route, target, cookie)
            self._to_slow_path(target)
            return
        if not request.request_id:
            request.request_id = tools.traffic.fresh_request_id()
        self._carriage = carriage = FastExchange(tools, self, request, route, target, wire)
        carriage.hold = hold
        if care is not None:
            carriage.visit = tools.traffic.access_control.count(care, self.origin.client)
            carriage.cookie = cookie
        carriage.start(self._forwarded, body)

    def _to_slow_path(self, handover: FastPathProgress = None) -> None:
        """Move the next request to the slow path."""
        self._lane.forget(self)
        self._lane.give_way(self.socket, self.peer, self._input, handover)

    # ------------------------------------------------------------------ exchange callbacks

    def on_complete(self, *, is_last: bool) -> None:
        """Continue with the next request, or close the connection."""
        self._carriage = None
        self._since = self._lane.reactor.now
        self._input = self._input[self._consumed :]
        if is_last:
            if self._input or self._is_readable:
                # Unread bytes would turn the close into a reset, which could discard the response.
                self._lane.forget(self)
                self._lane.linger(self.socket)
            else:
                self.close()
        elif self._input:
            self._next_request()
        elif self._is_readable:
            self._read()

    def on_handover(self, handover: Handover | None) -> None:
        """Move the request to the slow path."""
        self._carriage = None
        self._to_slow_path(handover)

    def on_aborted(self) -> None:
        """Reset the connection to signal a truncated response."""
        self._carriage = None
        self.abort()

    # ------------------------------------------------------------------ closing

    def expire(self, now: float) -> None:
        """Enforce the response and idle timeouts."""
        if self._carriage is not None:
            self._carriage.expire(now)
        elif now - self._since > self._lane.tools.limits.idle_timeout_s:
            self.close()

    def close(self) -> None:
        """Close an idle connection."""
        self.socket.close()
        self._lane.connections.pop(self.fd, None)
        self._lane.reactor.closed(self.fd)

    def abort(self) -> None:
        """Reset the connection and abort any request in progress."""
        if self._carriage is not None:
            self._carriage.drop()
        self._lane.forget(self)
        reset_socket(self.socket)
