"""TCP passthrough for service ports and for TLS that replicas terminate themselves.

Targets come from the route table, so a stopping replica is drained as usual: it gets no new connections, and existing
ones go on until it exits. Like a request, a connection waits if no replica is ready.
"""

import contextlib
import socket
from collections.abc import Awaitable, Callable, Collection
from typing import Final, Protocol

import structlog
import trio

from node.core.ingress.client_address import plain_address
from node.proxy.byte_relay import run_tunnel
from node.proxy.errors import ClientGoneError, TransportError, UpstreamLostError
from node.proxy.routing.request_queue import QueueDeadline
from node.proxy.routing.route_table import Relay, Relays
from node.proxy.shared_state import ProxyState
from node.proxy.transport.buffered_socket import BufferedSocket
from node.proxy.transport.proxy_protocol import make_proxy_header
from node.proxy.transport.udp_port import DatagramPort
from orca.errors import AddressInUseError
from orca.model.ids import AllocationId

_log = structlog.get_logger("orca.proxy")
RETRY_S: Final = 0.5
"""Retry interval for a port that could not be opened."""
OpenPort = Callable[[int], Awaitable[list[trio.SocketListener]]]
"""Listens on a TCP ingress port. Raises AddressInUseError."""
OpenDatagramPort = Callable[[int], Awaitable[list[DatagramPort]]]
"""Listens on a UDP ingress port. Raises AddressInUseError."""
FindRelay = Callable[[], Relay | None]


class TcpPassthrough:
    """Forwards TCP connections, using the table and counters in `traffic`."""

    def __init__(self, traffic: ProxyState) -> None:
        self._traffic = traffic

    async def forward(self, bare: socket.socket, peer: str, find: FindRelay, received: bytes = b"") -> None:
        """Forward one connection until it closes; never raises. `find` returns its current relay."""
        limits = self._traffic.limits
        client = BufferedSocket(bare, ClientGoneError, limits.stall_timeout_s)
        client.buffer += received
        is_clean = False
        try:
            is_clean = await self._through(client, peer, find)
        except TransportError as error:
            _log.debug("failed to forward connection", peer=peer, reason=error.reason)
        except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
            self._traffic.counters.bugs += 1
            _log.exception("proxy_relay_failed", peer=peer)
        finally:
            with contextlib.suppress(OSError):
                if is_clean:
                    client.close()
                else:
                    client.reset()

    async def _through(self, client: BufferedSocket, peer: str, find: FindRelay) -> bool:
        """Connect to a target and relay; return whether the connection closed cleanly. Raises TransportError."""
        tried: list[AllocationId] = []
        queue_deadline = QueueDeadline()
        while (relay := find()) is not None:
            deadline = queue_deadline.after(relay.queue_timeout_s)
            target = self._traffic.pick_for(relay, tried)
            if target is None or len(tried) >= self._traffic.limits.attempts_max:
                tried.clear()
                if not await self._traffic.wait_table(deadline):
                    return False
                continue
            tried.append(target.allocation)
            is_over = is_clean = False
            with self._traffic.serving(target.allocation) as scope:
                try:
                    replica = await self._traffic.pool.connect(target)
                except UpstreamLostError:
                    self._traffic.counters.upstream_errors += 1
                else:
                    is_clean = await self._join(client, replica, peer, relay, find)
                    is_over = True
            if is_over or scope.cancelled_caught:  # cancelled by a drain timeout
                return is_clean
        return False

    async def _join(
        self, client: BufferedSocket, replica: BufferedSocket, peer: str, relay: Relay, find: FindRelay
    ) -> bool:
        def is_held_now() -> bool:
            current = find()
            return current is not None and current.hold is not None

        tunnel_hold = self._traffic.tunnel_hold(client, relay.hold, is_held_now)
        is_clean = False
        try:
            if relay.proxy_protocol:
                own = client.socket.bare if not isinstance(client.socket, socket.socket) else client.socket
                source, (host, port) = (peer, own.getpeername()[1]), own.getsockname()[:2]
                await replica.send(make_proxy_header(relay.proxy_protocol, source, (plain_address(host), port)))
            is_clean = await run_tunnel(client, replica, self._traffic.limits.tunnel_idle_timeout_s, tunnel_hold)
        finally:
            if is_clean:
                replica.close()
            else:
                replica.reset()
        return is_clean


class Listening(Protocol):
    """A TCP or UDP listener on an ingress port."""

    @property
    def socket(self) -> socket.socket | trio.socket.SocketType:
        """The socket to close when the port is released."""
        ...


class PassthroughPorts[Open: Listening]:
    """Keeps open the ports that services request.

    `wanted` selects the ports, `accept` serves a listener until cancelled, and `tell` reports failures to open one.
    """

    def __init__(
        self,
        traffic: ProxyState,
        wanted: Callable[[Relays], Collection[int]],
        accept: Callable[[Open, int], Awaitable[None]],
        open_port: Callable[[int], Awaitable[list[Open]]],
        tell: Callable[[str], None],
    ) -> None:
        self._traffic = traffic
        self._wanted = wanted
        self._accept = accept
        self._open_port = open_port
        self._report = tell

    async def run(self) -> None:
        """Open and close ports to follow the route table, until cancelled."""
        held: dict[int, trio.CancelScope] = {}
        async with trio.open_nursery() as nursery:
            while True:
                wanted = set(self._wanted(self._traffic.relays))
                for gone in held.keys() - wanted:
                    held.pop(gone).cancel()
                for port in sorted(wanted - held.keys()):
                    held[port] = trio.CancelScope()
                    nursery.start_soon(self._hold, port, held[port])
                await self._traffic.wait_table(None)

    async def _hold(self, port: int, scope: trio.CancelScope) -> None:
        with scope:
            listeners = await self._open(port)
            try:
                async with trio.open_nursery() as nursery:
                    for listener in listeners:
                        nursery.start_soon(self._accept, listener, port)
            finally:
                for listener in listeners:
                    listener.socket.close()

    async def _open(self, port: int) -> list[Open]:
        """Open `port`, retrying until it is available."""
        is_told = False
        while True:
            try:
                return await self._open_port(port)
            except AddressInUseError as error:
                if not is_told:
                    is_told = True
                    self._report(f"cannot open ingress port {port} on this node: {error.message}; retrying")
                await trio.sleep(RETRY_S)
