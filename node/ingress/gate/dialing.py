"""Connect a gate's client to a replica."""

import random
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from node.ingress.gate.daemon_requests import DaemonRequests
from node.ingress.gate.links import LinkRequest, NoLinkError, open_link
from node.ingress.gate.messages import Destination, Replica, Service, Table
from node.ingress.gate.occupancy import Occupancy
from node.network.client_addresses import ClientAddresses, is_neighbour
from node.proxy.limits import HOP
from node.proxy.routing.request_queue import QueueDeadline
from node.proxy.transport.buffered_socket import bare_socket
from orca.errors import RuntimeUnavailableError
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId
from orca.timing.backoff import Backoff

ATTEMPT_S: Final = 15.0
"""A server with a full backlog drops handshakes, which the kernel repeats after 1, 3 and 7 s."""
RETRY: Final = Backoff(first_s=0.1, max_s=0.5)
DETOURS_MAX: Final = 800
"""For one replica. The daemons carry 960 connections between two nodes, and the routes need some of them."""
DETOUR_S: Final = 10.0
"""How long the daemons' way is tried first, after it has worked where a link did not."""


class Path(NamedTuple):
    """Where a connection leads. Its output waits for `hold` here, or for `remote_hold` at the gate of `node`."""

    destination: Destination
    node: NodeId | None
    hold: WriteHold | None
    remote_hold: WriteHold | None = None

    def is_outdated(self, table: Table) -> bool:
        """Return whether `table` makes the connection unsafe or hopeless."""
        service = table.services.get(self.destination.service, Service())
        if self.node is not None and self.node not in table.nodes:
            return True
        if self.node in table.silent_nodes and self.destination.allocation not in service.allocations:
            return True
        if service.hold is None:
            return False

        hold = self.hold or self.remote_hold
        if hold is None:
            # A connection from before the service failed over has no ownership to be confirmed under.
            return self.destination.is_held
        # Nothing is confirmed under an ownership that has ended. A client that only listens would never find out.
        return hold.group != service.hold.group or hold.epoch < service.hold.epoch


class Dialer:
    """Chooses replicas from the current `table`."""

    def __init__(self, table: Callable[[], Table], daemon: DaemonRequests, occupancy: Occupancy) -> None:
        self._occupancy = occupancy
        self._table = table
        self._daemon = daemon
        self.addresses = ClientAddresses()
        self._detour_until: dict[NodeId, float] = {}

    async def reach_any(self, destination: Destination, client: str) -> tuple[socket.socket, Path]:
        """Connect to a replica on any node, and wait for one during a deploy or a takeover. Raises OSError."""
        deadline = QueueDeadline()
        pause_s = RETRY.first_s
        while (service := self._table().services.get(destination.service)) is not None:
            for replica in self._candidates(service, destination):
                with suppress(OSError):
                    return await self._reach(replace(destination, allocation=replica.allocation), client)

            if deadline.after(service.wait_s) <= trio.current_time():
                break
            await trio.sleep(pause_s)
            pause_s = RETRY.after_s(pause_s)
        raise ConnectionRefusedError(f"no replica of {destination.service} accepts the connection")

    async def reach_local(self, request: LinkRequest) -> tuple[socket.socket, Path]:
        """Connect to the replica that another node has chosen. Raises OSError, so that it can choose again."""
        replica, hold = self._look_up(request.destination)
        if replica.node is not None or (request.needs_hold and hold is None):
            raise ConnectionRefusedError("the two nodes' tables differ")
        return await self._reach(request.destination, request.client)

    def _candidates(self, service: Service, destination: Destination) -> list[Replica]:
        if destination.allocation is not None:
            return [replica for replica in service.replicas if replica.allocation == destination.allocation]

        def cost(replica: Replica) -> float:
            return self._occupancy.connections_to(replica.allocation) + HOP * replica.distance + random.random()

        return sorted((replica for replica in service.replicas if replica.is_preferred), key=cost)

    def _look_up(self, destination: Destination) -> tuple[Replica, WriteHold | None]:
        """Both come from one table. Otherwise a new owner could confirm a write that went to the old one."""
        service = self._table().services.get(destination.service, Service())
        for replica in service.replicas:
            if replica.allocation == destination.allocation:
                return replica, service.hold if destination.is_held else None
        raise ConnectionRefusedError(f"replica {destination.allocation} is gone")

    async def _reach(self, destination: Destination, client: str) -> tuple[socket.socket, Path]:
        replica, hold = self._look_up(destination)
        path = Path(destination, replica.node, hold)
        with trio.move_on_after(ATTEMPT_S), suppress(RuntimeUnavailableError):
            if replica.node is not None:
                return await self._reach_remote(replica.node, path, client)
            if replica.hosts:
                # The loopback address of a WebAssembly replica also has the ports of the host itself.
                port = replica.ports.get(destination.port, 0) if replica.ports else destination.port
                return bare_socket(await self.addresses.connect(client, _host_for(client, replica.hosts), port)), path
        raise ConnectionRefusedError(f"cannot connect to replica {replica.allocation}")

    async def _reach_remote(self, node: NodeId, path: Path, client: str) -> tuple[socket.socket, Path]:
        peer = self._table().peers.get(node)
        if peer is None:
            raise ConnectionRefusedError(f"the way to {node} is not known yet")

        tries_link = bool(peer.key) and trio.current_time() >= self._detour_until.get(node, 0.0)
        if tries_link:
            needs_hold = path.hold is not None
            request = LinkRequest(key=peer.key, destination=path.destination, client=client, needs_hold=needs_hold)
            with suppress(NoLinkError):
                link = await open_link(peer, request)
                return bare_socket(link), Path(replace(path.destination, is_held=False), node, None, path.hold)

        if self._occupancy.connections_to(path.destination.allocation) + self._daemon.open_dials >= DETOURS_MAX:
            raise ConnectionRefusedError(f"the daemons carry no more connections to {node}")
        connected = await self._daemon.dial(node, path.destination, client)
        if tries_link:
            self._detour_until[node] = trio.current_time() + DETOUR_S
        return connected, path


def _host_for(client: str, hosts: tuple[str, ...]) -> str:
    """Return the replica's address on the network by which it replies to `client`. The first has its default route."""
    if len(hosts) == 1:
        return hosts[0]
    return next((host for host in hosts if is_neighbour(client, host)), hosts[0])
