"""Build the network feature: subnets, tunnels, service addresses and DNS."""

from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial
from ipaddress import IPv4Network
from typing import TYPE_CHECKING, Final

import trio
from msgspec.structs import replace

from consensus.state.queries.ingress.open_ports import firewalled_ports
from node.cluster.setup import ClusterServices
from node.core.network.egress import Egress
from node.core.tasks.callback_hooks import Hook
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.network.address_keeper import AddressKeeper
from node.network.auth_services import AuthServices
from node.network.client_addresses import ClientAddresses
from node.network.discovery_startup import ServiceDiscovery
from node.network.dns.lifecycle import DnsService
from node.network.dns.snapshot_builder import SnapshotBuilder
from node.network.engine_firewall import EngineFirewall
from node.network.firewall.host_rules import read_filter
from node.network.firewall_mirror import FirewallMirror
from node.network.guest_access import GuestAccess
from node.network.iptables.commands import Kernel
from node.network.iptables_sync import Forwarding
from node.network.packet_hold.driver import PacketHold
from node.network.port_restrictions import PortRestrictions
from node.network.service_directory import Directory
from node.network.stale_routes import StaleRoutes
from node.network.subnet_allocator import SubnetAllocator
from node.network.tcp_relay import Relay
from node.network.tunnel.controller import ENGINE_TIMEOUT_S, NFTABLES_FIX, NO_DOCKER_FIREWALL, Tunnels
from node.proxy.output_hold import ConfirmWrites
from node.proxy.routing.idle_tracking import ServiceActivity
from node.proxy.transport.mesh_tunnels import RemoteReplicas
from node.runtime.network_attachment_types import PublishedPort
from orca.errors import RuntimeUnavailableError
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, ProjectName, ServiceId, display_name
from orca.model.monitoring.doctor import NetworkLimit, TunnelReport
from orca.model.nodes.container_engine import ContainerEngine
from orca.model.replicas.allocation import Endpoint, Phase
from orca.model.spec.service import PortSpec, Protocol

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

POLL_S: Final = 0.1
REPORT_S: Final = 2.0
WITHDRAW_S: Final = 20.0
"""Longer than the rules of the previous daemon may stay."""
_NFTABLES: Final = NetworkLimit(
    problem="Docker uses its nftables firewall backend, so a container on several networks may reach services only "
    "through the slower relay, and not over UDP",
    fix=NFTABLES_FIX,
)
_UNFILTERED_BRIDGES: Final = NetworkLimit(
    problem="servers see the bridge's address instead of that of a client on the same host, because the kernel module "
    "br_netfilter is not loaded",
    fix="run `modprobe br_netfilter`, add it to /etc/modules-load.d, and restart the node",
)
_FIREWALL_FIX: Final = (
    "`systemctl restart docker` rewrites the rules, but restarts all its containers; `orca drain` moves them away first"
)
_IPTABLES_FIX: Final = "check that `iptables -t nat -S` works as root; the node keeps trying"
_MIRROR_FIX: Final = "change the rule that this names, or serve the port with `ingress.tcp` or `ingress.udp`"
_UNBOUND_FIX: Final = "install the package iptables, load the kernel module nf_tables, and restart the node"


class Network:
    """Connects replicas to each other. `discovery` is None on a node without Docker."""

    def __init__(
        self,
        context: NodeContext,
        cluster: ClusterServices,
        docker: DockerRuntime | None,
        uses: ServiceActivity,
        egress: Egress,
    ) -> None:
        self._context = context
        self._cluster = cluster
        self._docker = docker
        self._engine = ContainerEngine()
        node, state = context.identity.node, lambda: cluster.replica.state
        self.update_proxy: Callable[[], Awaitable[None]] | None = None
        """Set by the ingress. Returns once all of the proxy's processes have the current routes."""
        self._stale = StaleRoutes(cluster.mesh, cluster.replica, state, self._drop_stale_routes)
        self.addresses = AddressKeeper(node, context.data_path, state, self._stale.drop_everywhere)
        whole = IPv4Network(context.config.network.range)
        self._subnets = SubnetAllocator(node, whole, cluster.proposer, self._stale.drop_everywhere)
        self._subnets.shortage_changed.subscribe(lambda problem: cluster.local_node.update(subnet_problem=problem))
        self.tunnels = Tunnels(context, cluster, self._subnets, None if docker is None else self._firewall_backend)
        cluster.links.lossy_tunnels = self.tunnels.undersized
        self._kernel: Kernel | None = None
        self._client_addresses = ClientAddresses()
        self.port_restrictions = PortRestrictions(
            cluster.mesh,
            state,
            context.observed,
            context.data_path,
            lambda name, version: read_filter(name, version, self._subnets.cluster_range()),
        )
        self.port_restrictions.closed_changed.subscribe(lambda ports: cluster.local_node.update(closed_ports=ports))
        self._mirror = FirewallMirror(
            str(context.data_path.absolute()), self._firewalled_ports, lambda: cluster.changes.is_live, context.observed
        )
        self.remote = RemoteReplicas(cluster.mesh, self._local_endpoint, self._connect_as)
        self._forwarding: Forwarding | None = None
        self.addresses_changed = Hook[[]]()
        """Called when running replicas may have got a cluster address."""
        self._directory = Directory(
            node, context.config.port_offset, state, context.observed, context.rng(), self.addresses.leases
        )
        self._relay = Relay(self._directory, self.remote, uses, self._relay_full)
        self.discovery = None if docker is None else self._make_discovery(docker)
        self._engine_firewall = EngineFirewall(
            context.observed, self._firewall_users, self._published_ports, self._uses_nftables
        )
        names = SnapshotBuilder(node, state, context.observed, self._directory, None)
        self.guests = GuestAccess(self._directory, names, self._relay, egress)
        self.auth_services = AuthServices(state, self._relay, egress)
        self.egress = egress
        self.packet_hold = None if docker is None else self._make_packet_hold(docker)
        """The gate runs it, because they share its sockets."""

    def feature(self) -> Feature:
        """Return the mesh handlers and tasks."""
        docker_tasks: dict[str, Callable[[], Awaitable[None]]] = {
            "Docker's firewall rules": self._engine_firewall.run,
            "firewall of published ports": self._mirror.run,
            "routing rules": partial(self._client_addresses.keep_rules, lambda: True),
            "unheld packets": self._report_unheld_packets,
        }
        return Feature(
            mesh_handlers={Purpose.STALE_ROUTES: self._stale.serve, Purpose.FIREWALL: self.port_restrictions.rpc.serve},
            tasks={"address leases": self.addresses.run, "port restrictions": self.port_restrictions.run}
            | ({} if self.discovery is None else docker_tasks),
            early_tasks={"tunnels": self.tunnels.run}
            | ({} if self.discovery is None else {"service discovery": self.discovery.run}),
        )

    async def uninstall(self) -> None:
        """Remove the tunnel and all rules from this host, once the node has left and its tasks have stopped."""
        await self.tunnels.remove()
        if self._kernel is not None and not self._kernel.unsupported_reason():
            await self._kernel.uninstall()
            await self._client_addresses.uninstall()
            await self._mirror.uninstall()

    def address_of(self, allocation: AllocationId) -> str:
        """Return the cluster address of a running container on this node; empty if it has none."""
        return "" if self._forwarding is None else self._forwarding.cluster_address(allocation)

    @property
    def node_address(self) -> str:
        """The address at which containers reach this node."""
        return str(self._directory.node_address)

    def hold_relayed_calls(self, confirm_writes: ConfirmWrites) -> None:
        """Set what the relay waits for. Until then, it fails each call that must be held."""
        self._relay.confirm_writes = confirm_writes

    def hosts_of(self, allocation: AllocationId) -> tuple[str, ...]:
        """Return all addresses of a running local container, beginning with that of `host_of`."""
        first = self.host_of(allocation)
        if self._docker is None or not first:
            return ()
        others = self._docker.neighbours.attachments().get(allocation, ())[1:]
        return (first, *(attachment.address for attachment in others))

    def host_of(self, allocation: AllocationId) -> str:
        """Return a running local container's address on the network with its default route; otherwise nothing."""
        return "" if self._docker is None else self._docker.neighbours.host(allocation) or ""

    async def subnet_for(self, network: str, taken: Collection[str]) -> str | None:
        """Return a subnet outside `taken` for a new Docker network; None to let the engine choose."""
        return await self._subnets.subnet_for(network, taken)

    async def prepare_start(self, project: ProjectName) -> None:
        """Return once a container on the networks that exist now can reach other hosts."""
        if self._forwarding is not None:
            await self._forwarding.prepare_start(project)

    async def prepare_run(self) -> None:
        """Return once a container that starts now has its output held and its ports filtered. Raises OrcaError."""
        await self._mirror.prepare_run()
        if self.packet_hold is not None:
            await self.packet_hold.prepare_run()

    async def apply_routes(self) -> None:
        """Return once the proxy and the kernel follow the current state. Raises RuntimeUnavailableError."""
        if self.update_proxy is not None:
            await self.update_proxy()
        if self.discovery is not None and self.discovery.is_serving:
            await self.discovery.catch_up()

    async def withdraw(self, stopped: Callable[[], Collection[AllocationId]]) -> None:
        """Return once nothing on this host sends to the `stopped` containers. Raises RuntimeUnavailableError."""
        observed = self._context.observed
        with trio.move_on_after(WITHDRAW_S):
            while any((status := observed.statuses.get(one)) and status.phase is Phase.RUNNING for one in stopped()):
                with trio.move_on_after(POLL_S):
                    await observed.wait_change(observed.changes)
            await self._drop_stale_routes()
            return
        raise RuntimeUnavailableError("waiting for traffic to stopped containers to end, whose addresses Docker reuses")

    async def diagnose(self) -> TunnelReport:
        """Describe the path to each node, and what this host keeps from working."""
        report, limits = await self.tunnels.diagnose(), self.firewall_faults()
        if self._kernel is not None and self._kernel.bridges.unfiltered:
            limits.append(_UNFILTERED_BRIDGES)
        if self._kernel is not None and (failure := self._kernel.ports.failure):
            problem = f"while the daemon is down, another container could get a stopped replica's traffic: {failure}"
            limits.append(NetworkLimit(problem=problem, fix=_UNBOUND_FIX))
        if self._docker is not None and await self._uses_nftables():
            limits.append(_NFTABLES)
        limits += await self.port_restrictions.diagnose()
        return replace(report, limits=tuple(limits))

    def firewall_faults(self) -> list[NetworkLimit]:
        """Return the firewall rules of this host that are missing and cannot be restored."""
        faults = []
        if problem := self._engine_firewall.problem:
            effect = "its containers may be cut off from the outside, and not isolated from each other"
            faults.append(NetworkLimit(problem=f"{effect}: {problem}", fix=_FIREWALL_FIX))
        if self._forwarding is not None and (failure := self._forwarding.failure):
            faults.append(NetworkLimit(problem=f"Orca cannot write its firewall rules: {failure}", fix=_IPTABLES_FIX))
        if failure := self._mirror.failure:
            problem = f"its published ports are closed, because its firewall cannot be applied: {failure}"
            faults.append(NetworkLimit(problem=problem, fix=_MIRROR_FIX))
        return faults

    def _firewalled_ports(self) -> list[PortSpec]:
        """Return those of the replicas that are assigned to this node, including the ones that are being replaced."""
        state = self._cluster.replica.state
        specs = map(state.spec_of, state.allocation_table.of_node(self._context.identity.node).values())
        ports = {port for spec in specs for port in firewalled_ports(state, spec)}
        return sorted(ports, key=lambda port: (port.host_port, port.protocol.value, port.host_ip, port.port))

    async def _report_unheld_packets(self) -> None:
        """Keep this node's facts up to date, from which every node derives the protection of a project."""
        assert self.packet_hold is not None, "only called on a node with Docker"
        local_node = self._cluster.local_node
        while True:
            problem = self._engine.network_problem or self.packet_hold.problem
            networks = self.packet_hold.unheld_networks
            if (problem, networks) != (local_node.facts.hold_problem, local_node.facts.unheld_networks):
                local_node.update(hold_problem=problem, unheld_networks=networks)
            await trio.sleep(REPORT_S)

    def _firewall_users(self) -> tuple[frozenset[str], frozenset[str]] | None:
        if self._docker is None or self._forwarding is None or self.discovery is None or not self.discovery.is_serving:
            return None
        runs = (one.namespace for attachments in self._docker.neighbours.attachments().values() for one in attachments)
        return frozenset(self._forwarding.bridges()), frozenset(runs)

    async def _published_ports(self) -> list[PublishedPort]:
        assert self._docker is not None, "only called on a node with Docker"
        return await self._docker.published_ports()

    async def engine(self) -> ContainerEngine:
        """Return this node's container engine, or the last known one while it is unavailable."""
        if self._docker is not None:
            from node.runtime.docker.engine.detection import detect_engine  # slow to import

            with suppress(RuntimeUnavailableError), trio.move_on_after(ENGINE_TIMEOUT_S):
                self._engine = await detect_engine(self._docker.calls)
        return self._engine

    async def _firewall_backend(self) -> str:
        assert self._docker is not None, "only called on a node with Docker"
        backend = await self._docker.firewall_backend()
        return NO_DOCKER_FIREWALL if (await self.engine()).network_problem else backend

    async def _uses_nftables(self) -> bool:
        return self._docker is not None and (await self._docker.firewall_backend()).startswith("nftables")

    async def _drop_stale_routes(self) -> bool:
        if self.update_proxy is not None:
            await self.update_proxy()
        return self.discovery is None or await self.discovery.catch_up()

    def _make_discovery(self, docker: DockerRuntime) -> ServiceDiscovery:
        context, replica, containers = self._context, self._cluster.replica, docker.neighbours
        node, directory = context.identity.node, self._directory
        kernel = self._kernel = Kernel(
            directory.range, directory.node_address, self.tunnels.interface, self._subnets.cluster_range
        )
        forwarding = Forwarding(
            directory,
            containers,
            kernel,
            self.tunnels,
            context.observed,
            context.clock,
            save_leases=self.addresses.save,
            uses_nftables=self._uses_nftables,
        )
        forwarding.addresses_changed.subscribe(self.addresses_changed)
        self._forwarding = forwarding
        snapshots = SnapshotBuilder(node, lambda: replica.state, context.observed, directory, containers)
        dns = DnsService(
            str(directory.node_address), context.data_path, snapshots, context.observed, forwarding.lacks_rules_for
        )
        discovery = ServiceDiscovery(dns, containers, self._relay, kernel, forwarding, self._has_left, self.engine)
        docker.name_by(discovery)
        docker.join_network(self)
        return discovery

    def _make_packet_hold(self, docker: DockerRuntime) -> PacketHold:
        return PacketHold(
            self._directory,
            lambda: self._cluster.replica.state,
            self._context.observed,
            docker.neighbours,
            self.addresses.leases,
            tunnel=self.tunnels.interface,
            list_containers=partial(docker.running_containers, self._context.identity.node),
            resolve=self.guests.resolve,
        )

    def _relay_full(self, service: ServiceId) -> None:
        message = f"the relay rejected a connection to {display_name(service)}, which has used up its share"
        self._context.record(EventKind.RELAY_FULL, message, Severity.WARNING, service)

    def _has_left(self) -> bool:
        own = self._cluster.trust.started.kept.own()
        return own is not None and own.has_left

    async def _connect_as(self, client: str, allocation: AllocationId, endpoint: Endpoint) -> trio.SocketStream:
        """Connect on the network with the container's default route, because its replies to `client` take that."""
        host = self.host_of(allocation) or endpoint.host
        return await self._client_addresses.connect(client, host, endpoint.host_port)

    def _local_endpoint(self, allocation: AllocationId, port: int, protocol: Protocol) -> Endpoint | None:
        """Return where a port of a replica on this node listens, whether or not its spec declares it."""
        if self._docker is not None and self._docker.neighbours.has_stopped(allocation):
            return None  # another container may have its address
        placed = self._cluster.replica.state.allocations.get(allocation)
        status = self._context.observed.statuses.get(allocation)
        if placed is not None and placed.node == self._context.identity.node and status is not None:
            for one in status.endpoints:
                if one.port == port and one.protocol is protocol:
                    return one
        host = None if self._docker is None else self._docker.neighbours.host(allocation)
        return None if host is None else Endpoint(port=port, host=host, host_port=port, protocol=protocol)
