"""Connect a node's gates to its state, its proxy and its peers."""

import math
import socket
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from consensus.state.queries.updates.shut_services import shut_services
from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.ingress.gate.links import LinkRequest, open_link
from node.ingress.gate.listeners import HOSTS, Listeners
from node.ingress.gate.messages import (
    FOR_CLIENTS,
    FOR_GATES,
    FOR_HOST,
    FOR_PACKETS,
    Adopt,
    Destination,
    Dial,
    Entrance,
    Join,
    Load,
    Peer,
    Table,
)
from node.ingress.gate.peer_keys import PeerKeys
from node.ingress.gate.processes import GateProcesses, IssuePermit
from node.ingress.gate.table_builder import build_table, loopback_entrances
from node.ingress.web_ports import WebPorts
from node.network.address_set import AddressSet
from node.network.iptables.rules import GATE_PORT
from node.network.packet_hold.driver import PacketHold
from node.network.setup import Network
from node.network.subnet_plan import tunnel_address
from node.proxy.published_web_ports import ForGate
from node.proxy.routing.route_table import Target
from node.proxy.server import ProxyServer
from node.proxy.transport.buffered_socket import bare_socket, reset_socket
from orca.model.events import EventKind, Severity
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId
from orca.model.ingress.published_ports import WEB_PORTS, ipv6_ports
from orca.model.replicas.allocation import Phase
from orca.model.spec.service import Protocol

DIRECTORY: Final = "gate"
PAUSE_S: Final = 0.05
RETRY_S: Final = 0.5
START_S: Final = 10.0
"""How long a client of port 80 or 443 waits for a daemon that is starting, and for its gate."""
WAITING_MAX: Final = 1024


class Gate:
    """The gate as the rest of the daemon sees it."""

    def __init__(
        self, context: NodeContext, cluster: ClusterServices, proxy: ProxyServer, network: Network, web_ports: WebPorts
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._proxy = proxy
        self._network = network
        self._web_ports = web_ports
        self._table = Table()
        self._is_started = False
        self._shared_ports: set[int] = set()
        self._arrivals, self._waiting = trio.open_memory_channel[tuple[ForGate, Sequence[socket.socket]]](WAITING_MAX)

        directory = context.data_path / DIRECTORY
        self.keys = PeerKeys(cluster.mesh, directory / "key", self._update)
        self._processes = GateProcesses(directory, self._confirm, self._dial_through_daemons)
        self._listeners = Listeners(self._processes.listeners, context.config.port_offset, self._on_listen_failure)
        self._processes.on_load.subscribe(self._on_load)
        self._processes.on_failure.subscribe(self._on_gate_failure)
        network.port_restrictions.changed.subscribe(self._update)
        network.port_restrictions.changed.subscribe(context.observed.bump)  # so that `run` retries a port in use
        if network.packet_hold is not None:
            network.packet_hold.sockets_changed.subscribe(self._update)
        network.hold_relayed_calls(self._confirm)

    def set_ingress_ports(self, ports: dict[str, int]) -> None:
        """Record the ports of the ingress, by scheme. The proxy accepts on 80 and 443 for the gate."""
        self._shared_ports = {number for scheme, number in WEB_PORTS.items() if ports.get(scheme) == number}
        self._update()

    def set_permit_issuer(self, issue: IssuePermit) -> None:
        """Let the gates confirm unchanged data themselves, with the permits that `issue` returns."""
        self._processes.issue_permit = issue

    async def run(self) -> None:
        """Keep the gates up to date until cancelled."""
        observed = self._context.observed
        async with trio.open_nursery() as nursery:
            await nursery.start(self._processes.run)
            inherited = self._processes.inherited
            self.keys.known |= {node: peer.key for node, peer in inherited.peers.items() if peer.key}
            if self._network.packet_hold is not None:
                await nursery.start(self._run_packet_hold, self._network.packet_hold)

            nursery.start_soon(self.keys.run)
            nursery.start_soon(self._pass_on_arrivals)

            self._is_started = True
            try:
                while True:
                    seen = observed.changes
                    self._update()
                    await trio.sleep(PAUSE_S)
                    with trio.move_on_after(RETRY_S if self._listeners.needs_retry else math.inf):
                        await observed.wait_change(seen)
            finally:
                self._is_started = False

    async def catch_up(self) -> None:
        """Return once every gate follows the present state, including those that an earlier daemon has left."""
        while not self._is_started:
            await self._processes.changed.wait(self._processes.changed.count)
        self._update()
        await self._processes.wait_applied()

    async def drain(self, allocation: AllocationId, timeout_s: float) -> None:
        """Give the connections to a stopping replica up to `timeout_s`. The replica itself then ends the rest."""
        processes = self._processes
        with trio.move_on_after(timeout_s):
            await self.catch_up()
            while any(allocation in load.replicas for load in processes.loads):
                await processes.changed.wait(processes.changed.count)

    def uninstall(self) -> None:
        """End the gates of a node that has left."""
        for path in (self._context.data_path / DIRECTORY).glob("*.sock"):
            path.unlink()

    # The table and the listeners.

    def _update(self) -> None:
        if not self._is_started:
            return
        context = self._context
        state = self._cluster.replica.state
        table = build_table(state, context.observed, context.identity.node, self._network.hosts_of)
        if table.services:
            table = replace(table, key=self.keys.own())
        banned = {port: self._banned_from(port) for port in table.ports}
        self._table = replace(table, peers=dict(self._peers(table)), banned=banned)

        self._claim_web_ports()
        self._listeners.update({*self._entrances(), *self._share_packet_sockets()}, self._is_handed_over)
        self._processes.set_table(self._table)

    def _claim_web_ports(self) -> None:
        """Give the ingress a relayed port 80 or 443 that a replica or a gate has here, but never another program's."""
        own = {entrance.port for entrance in self._processes.listeners if entrance.kind == FOR_CLIENTS}
        for port in self._table.ports.keys() & self._web_ports.schemes:
            # A replica that cannot start, because another program has its port, has nothing to hand over.
            statuses = map(self._context.observed.statuses.get, self._docker_publishers(port))
            has_replica = any(status and status.phase in {Phase.RUNNING, Phase.STOPPING} for status in statuses)
            if self._web_ports.is_left(port) and (has_replica or port in own or port in self._web_ports.vacated):
                self._web_ports.claim(port)

            is_served = has_replica or port in own or self._web_ports.has(port)
            self._network.port_restrictions.set_listen_failure(port, "" if is_served else "another program has it")

    async def _run_packet_hold(self, packet_hold: PacketHold, *, task_status: trio.TaskStatus[None]) -> None:
        inherited = {}
        for entrance, kept in self._processes.listeners.items():
            if entrance.kind == FOR_PACKETS:
                inherited[entrance.holds] = (entrance.port, kept.dup())
        await packet_hold.run(inherited, task_status=task_status)

    def _share_packet_sockets(self) -> Iterator[Entrance]:
        """Add the sockets of the packet hold to the listeners, and yield their entrances."""
        sockets = {} if self._network.packet_hold is None else self._network.packet_hold.sockets
        for holds, (number, kept) in sockets.items():
            entrance = Entrance(kind=FOR_PACKETS, host="", port=number, holds=holds)
            if entrance not in self._processes.listeners:
                self._processes.listeners[entrance] = kept.dup()
            yield entrance

    def _peers(self, table: Table) -> Iterator[tuple[NodeId, Peer]]:
        """Yield the way to each node with a replica. One whose key is on its way is left out, so that clients wait."""
        nodes = {replica.node for service in table.services.values() for replica in service.replicas if replica.node}
        linked = nodes & self._network.tunnels.reachable
        self.keys.want(linked)

        for node in nodes:
            record = self._cluster.replica.state.nodes.get(node)
            if record is None or node not in linked:
                yield node, Peer()
            elif node in self.keys.known:
                yield node, Peer(host=str(tunnel_address(record)), port=GATE_PORT, key=self.keys.known[node])

    def _banned_from(self, port: int) -> tuple[AddressSet, ...]:
        restrictions = self._network.port_restrictions
        if restrictions.may_open(port, 4) is None:  # this daemon has yet to read the rules
            return self._processes.inherited.banned.get(port, ())
        return tuple(filter(None, (restrictions.banned(port, version) for version in HOSTS)))

    def _entrances(self) -> Iterator[Entrance]:
        for port in self._table.ports.keys() - self._web_ports.schemes.keys():
            for version, host in HOSTS.items():
                entrance = Entrance(kind=FOR_CLIENTS, host=host, port=port)
                may_open = self._may_open(port, version)
                if may_open or (may_open is None and entrance in self._processes.listeners):
                    yield entrance

        state = self._cluster.replica.state
        yield from loopback_entrances(state, self._table, self._context.identity.node, self._processes.listeners)

        own = state.nodes.get(self._context.identity.node)
        if self._table.services and own is not None and own.tunnel is not None and own.subnets:
            yield Entrance(kind=FOR_GATES, host=str(tunnel_address(own)), port=GATE_PORT)

    def _may_open(self, port: int, version: int) -> bool | None:
        """Return whether a published port is open for an IP version; None if that is not decided yet."""
        destination = self._table.ports.get(port)
        if destination is None:
            return False
        state = self._cluster.replica.state
        record = shut_services(state).get(destination.service) or state.services.get(destination.service)
        if record is None or self._cluster.local_node.facts.is_witness:
            return False

        restrictions = self._network.port_restrictions
        if version == 4 or port in ipv6_ports(record.spec):
            return restrictions.may_open(port, version)

        # The ingress's own ports are open on IPv6 anyway. That must be no way around a list of allowed clients.
        if port not in self._shared_ports:
            return False
        return restrictions.may_open(port, 4) and restrictions.banned(port, 4) is not None

    def _is_handed_over(self, port: int) -> bool:
        """Return whether a container on this node may still have `port` from Docker."""
        return any(self._docker_publishers(port))

    def _docker_publishers(self, port: int) -> Iterator[AllocationId]:
        """Yield the replicas on this node that ask Docker for `port`."""
        state = self._cluster.replica.state
        for allocation in state.allocation_table.of_node(self._context.identity.node).values():
            spec = state.spec_of(allocation)
            for bound in spec.ports:
                if bound.host_port == port and bound.protocol is Protocol.TCP and not spec.is_relayed(bound):
                    yield allocation.id

    def _on_listen_failure(self, port: int, reason: str) -> None:
        self._network.port_restrictions.set_listen_failure(port, reason)
        if reason:
            message = f"cannot open ingress port {port} on this node: {reason}; retrying"
            self._context.record(EventKind.PORT_REFUSED, message, Severity.WARNING)

    def _on_gate_failure(self, reason: str) -> None:
        on_loopback = (entrance.port for entrance in self._processes.listeners if entrance.kind == FOR_HOST)
        self._network.port_restrictions.set_gate_failure((*self._table.ports, *on_loopback), reason)

    # What the gates ask for.

    async def _confirm(self, hold: WriteHold) -> None:
        await self._proxy.confirm_writes(hold)

    async def _dial_through_daemons(self, request: Dial) -> socket.socket:
        destination = request.destination
        assert destination.allocation is not None, "the gate chooses the replica"
        target = Target(
            allocation=destination.allocation,
            node=request.node,
            port=destination.port,
            host="",
            host_port=destination.port,
            client=request.client,
        )
        return bare_socket(await self._network.remote.dial(target))

    def _on_load(self, load: Load) -> None:
        """Keep a service that scales to zero awake while it has connections, and wake it for the first."""
        connected = {service for other in self._processes.loads for service in other.services}
        self._proxy.activity.set_gate_use(connected, load.used)
        for service in load.services:
            self._proxy.activity.wanted(service)

    # Ports 80 and 443.

    async def dial(self, target: Target) -> trio.SocketStream:
        """Connect the proxy to a replica that it cannot reach by itself. It holds the output. Raises OSError."""
        if target.client:
            destination = await self._destination_for(target.listen, target.client)
            peer = None if target.node is None else self._table.peers.get(target.node)
            if peer is not None and peer.key:
                destination = replace(destination, allocation=target.allocation, is_held=False)
                with suppress(OSError):  # the other gate's table may be a moment behind
                    return await open_link(
                        peer, LinkRequest(key=peer.key, destination=destination, client=target.client)
                    )
        return await self._network.remote.dial(target)

    def take(self, client: ForGate, sockets: Sequence[socket.socket]) -> None:
        """Take over a client from the proxy."""
        try:
            self._arrivals.send_nowait((client, sockets))
        except trio.WouldBlock:
            for connected in sockets:
                reset_socket(connected)

    async def _pass_on_arrivals(self) -> None:
        async for client, sockets in self._waiting:
            with trio.move_on_after(START_S), suppress(OSError):
                destination = await self._destination_for(client.listen, client.peer)
                message: Adopt | Join = Adopt(destination=destination, client=client.peer, received=client.received)
                if client.target is not None:
                    destination = replace(destination, allocation=client.target.allocation)
                    message = Join(destination=destination, node=client.target.node, hold=client.hold)
                await self._processes.pass_on(message, *sockets)
                continue

            for connected in sockets:
                reset_socket(connected)

    async def _destination_for(self, port: int, client: str) -> Destination:
        """Return where a shared port leads. Raises OSError if it is closed to `client`."""
        version = 6 if ":" in client else 4
        with trio.move_on_after(START_S):
            if port not in self._table.ports:
                await self.catch_up()
            while self._may_open(port, version) is None:
                await self._processes.changed.wait(self._processes.changed.count)

        destination = self._table.destination_of(port, client)
        if destination is None or not self._may_open(port, version):
            raise ConnectionRefusedError(f"published port {port} is closed on this node")
        return destination
