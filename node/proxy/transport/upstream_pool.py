"""Pool of upstream connections."""

import socket
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final
from weakref import WeakSet

import trio

from node.core.network.replica_connection import connect_to_replica, replica_socket
from node.proxy.errors import UpstreamLostError
from node.proxy.limits import ProxyLimits
from node.proxy.routing.route_table import Target
from node.proxy.transport.buffered_socket import BufferedSocket, bare_socket
from node.proxy.transport.epoll_reactor import BROKEN, READABLE, Reactor
from orca.model.ids import AllocationId
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Clock

type _Key = tuple[AllocationId, str, int, bool, str]
SILENCE_MS: Final = 5000
SAFE_IDLE_S: Final = 0.9
"""A request that cannot be sent twice gets no connection that has been idle for longer, because the server may be
closing it at that moment. gunicorn does so after two seconds, and others can be set to one."""


def _key(target: Target) -> _Key:
    # The address alone is not enough: a later allocation may get the same port.
    return (target.allocation, target.host, target.host_port, target.speaks_http2, target.client)


type Dial = Callable[[Target], Awaitable[trio.SocketStream]]
"""Connects to a target; raises OSError."""


async def dial_local(target: Target) -> trio.SocketStream:
    """Connect to a target whose address this node can reach. Raises OSError."""
    if target.needs_mesh:
        raise OSError(f"target is on {target.node}, but connections to other nodes are not available")
    return await connect_to_replica(target.host, target.host_port)


def dial_through(remote: Dial) -> Dial:
    """Return a dialer that connects directly where it can, and otherwise through `remote`."""

    async def dial(target: Target) -> trio.SocketStream:
        return await (remote(target) if target.needs_mesh else dial_local(target))

    return dial


class UpstreamPool:
    """Idle connections, reused newest first, bounded per target and closed after a timeout."""

    def __init__(self, clock: Clock, limits: ProxyLimits) -> None:
        self._clock = clock
        self._limits = limits
        self._idle: dict[_Key, deque[tuple[Instant, BufferedSocket]]] = {}
        self._addresses: dict[_Key, tuple[int, Any]] = {}
        """Family and address of each local target whose last connect succeeded."""
        self._direct: dict[_Key, WeakSet[socket.socket]] = {}
        """All connections, idle or not, to each target that is reached over the cluster network."""
        self._published: dict[AllocationId, WeakSet[socket.socket]] = {}
        """The same for the published ports of replicas on other nodes, whose requests have no timeout."""
        self.reactor: Reactor | None = None
        """The reactor that watches idle connections, if any."""
        self.dial: Dial = dial_local
        """The dialer; replaced by one that can reach other nodes."""

    def idle_count(self) -> int:
        """Return the number of idle connections."""
        return sum(len(kept) for kept in self._idle.values())

    def take(self, target: Target, *, is_replayable: bool = True) -> BufferedSocket | None:
        """Return an idle connection to `target`, checked to be open with no unread data, or None."""
        while (wire := self.take_watched(target, is_replayable=is_replayable)) is not None:
            self.unwatch(wire)
            if wire.is_quiet():
                return wire
            wire.close()
        return None

    def take_watched(self, target: Target, *, is_replayable: bool = True) -> BufferedSocket | None:
        """Return an idle connection for the fast path, or None. It stays watched and is not checked again."""
        key = _key(target)
        kept = self._idle.get(key)
        idle_s = self._limits.upstream_idle_timeout_s
        oldest = self._clock.now() - (idle_s if is_replayable else min(idle_s, SAFE_IDLE_S))
        while kept:
            since, wire = kept.pop()
            if since > oldest:
                wire.has_received = False
                return wire
            self.discard(wire)
        self._idle.pop(key, None)
        return None

    def unwatch(self, wire: BufferedSocket) -> None:
        """Remove `wire` from the reactor so that a task can wait on it."""
        wire.user = None
        if self.reactor is not None:
            self.reactor.forget(wire.socket.fileno())

    def discard(self, wire: BufferedSocket) -> None:
        """Close `wire`, which may be watched."""
        self.unwatch(wire)
        wire.close()

    async def connect(self, target: Target) -> BufferedSocket:
        """Open a new connection to `target`.

        Raises UpstreamLostError with `is_unsent` if it is refused or times out.
        """
        with trio.move_on_after(self._limits.connect_timeout_s):
            try:
                stream = await self.dial(target)
            except OSError as error:
                raise UpstreamLostError("upstream refused the connection", is_unsent=True) from error
            connected = bare_socket(stream)
            if target.is_direct:
                self._direct.setdefault(_key(target), WeakSet()).add(connected)
            if target.client and target.node is not None:
                self._published.setdefault(target.allocation, WeakSet()).add(connected)
            if target.node is None and not (target.speaks_http2 or target.client):
                with suppress(OSError):  # already reset; the caller finds out on first use
                    self._addresses[_key(target)] = (connected.family, connected.getpeername())
            return BufferedSocket(connected, UpstreamLostError, self._limits.stall_timeout_s)
        raise UpstreamLostError("timed out connecting to upstream", is_unsent=True)

    def connect_watched(self, target: Target) -> BufferedSocket | None:
        """Open a connection for the fast path; return None if it is refused or would block.

        On loopback the kernel usually completes the handshake inside `connect`, which keeps replicas that close after
        every response on the fast path.
        """
        known = self._addresses.pop(_key(target), None)
        if known is None or self.reactor is None:
            return None
        try:
            connected = replica_socket(known[0])
        except OSError:
            return None
        try:
            connected.connect_ex(known[1])
            connected.getpeername()
            connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError:
            connected.close()
            return None
        self._addresses[_key(target)] = known
        wire = BufferedSocket(connected, UpstreamLostError, self._limits.stall_timeout_s)
        self.reactor.watch(connected.fileno(), partial(_dispatch, wire))
        return wire

    def put(self, target: Target, wire: BufferedSocket) -> None:
        """Return `wire` to the pool, or close it if the pool is full."""
        if not wire.may_be_kept:
            self.discard(wire)
            return
        kept = self._idle.get(key := _key(target))
        if kept is None:
            kept = self._idle[key] = deque()
        if len(kept) >= (self._limits.tunnels_idle_max if target.needs_mesh else self._limits.upstream_idle_max):
            self.discard(wire)
            return
        wire.was_kept = True
        kept.append((self._clock.now(), wire))
        if self.reactor is not None:
            is_new = wire.user is None
            wire.user = partial(self._on_idle_event, target, wire)
            if is_new:
                self.reactor.watch(wire.socket.fileno(), partial(_dispatch, wire))

    def _on_idle_event(self, target: Target, wire: BufferedSocket, mask: int) -> None:
        """Discard an idle connection that was closed or received unsolicited data."""
        if not mask & (READABLE | BROKEN):
            return
        kept = self._idle.get(_key(target))
        for entry in kept or ():
            if entry[1] is wire and kept is not None:
                kept.remove(entry)
                self.discard(wire)
                return

    @property
    def has_idle(self) -> bool:
        """Whether any connection is pooled."""
        return any(self._idle.values())

    def expire(self) -> None:
        """Close connections that have been idle too long."""
        oldest = self._clock.now() - self._limits.upstream_idle_timeout_s
        for key, kept in list(self._idle.items()):
            while kept and kept[0][0] <= oldest:
                self.discard(kept.popleft()[1])
            if not kept:
                del self._idle[key]

    def keep_only(self, targets: tuple[Target, ...]) -> None:
        """Close the idle connections of every target that is not among `targets`."""
        wanted = {_key(target) for target in targets}
        self._addresses = {key: known for key, known in self._addresses.items() if key in wanted}
        direct = {_key(target) for target in targets if target.is_direct}
        for key in self._direct.keys() - direct:
            for connected in self._direct.pop(key):
                _fail_if_silent(connected)
        for allocation in self._published.keys() - {target.allocation for target in targets}:
            for connected in self._published.pop(allocation):
                _fail_if_silent(connected)
        for key in [key for key in self._idle if key not in wanted]:
            for _, wire in self._idle.pop(key):
                self.discard(wire)

    def close(self) -> None:
        """Close all idle connections."""
        self.keep_only(())


def _fail_if_silent(connected: socket.socket) -> None:
    """Have the kernel break the connection soon if its host has died, so that the request can be retried."""
    with suppress(OSError):  # already closed
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MS)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 1)
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def _dispatch(wire: BufferedSocket, mask: int) -> None:
    if wire.user is not None:
        wire.user(mask)
