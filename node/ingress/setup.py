"""Build the ingress feature: routes, certificates and draining, around the proxy."""

from functools import partial
from typing import Final

import trio

from consensus.state.queries.updates.status import is_shut
from node.api.routing import routes_of
from node.cluster.setup import ClusterServices
from node.feature import Feature, NodeContext
from node.ingress.certificates import Certificates
from node.ingress.certificates.acme_api_operations import CertificateService
from node.ingress.endpoints.certificates import CertificateEndpoints
from node.ingress.endpoints.dashboard_domain import DashboardDomainEndpoints
from node.ingress.endpoints.public_address import PublicAddressEndpoints
from node.ingress.endpoints.routes import RouteEndpoints
from node.ingress.floating_ip.driver import FloatingIps
from node.ingress.gate.driver import Gate
from node.ingress.local_ingress import LocalIngress
from node.ingress.managed_dns.challenges import ZoneChallenges
from node.ingress.managed_dns.driver import ManagedDns
from node.ingress.public_address_operations import PublicAddressOperations
from node.ingress.route_publisher import RoutePublisher
from node.ingress.sole_domains import watch_sole_domains
from node.ingress.web_ports import WebPorts
from node.mesh.stream_purpose import Purpose
from node.network.setup import Network
from node.proxy.access.rate_gossip import RateReporter
from node.proxy.ingress_startup import open_port, open_udp_port
from node.proxy.routing.cluster_drain import ClusterDrain
from node.proxy.server import ProxyServer
from orca.errors import ConflictError, NodeUnreachableError
from orca.model.events import EventKind, Severity
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.updates.progress import UpdatePhase

WITHDRAW_S: Final = 5.0
SHUT_S: Final = 10.0
"""The time that a node has to shut a project, apart from the drain."""
SHUT_RETRY_S: Final = 0.5


class Ingress:
    """Connects the proxy to the cluster."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, proxy: ProxyServer, network: Network) -> None:
        self._context = context
        self._cluster = cluster
        self._proxy = proxy
        replica, mesh, secrets = cluster.replica, cluster.mesh, cluster.secrets.values
        self.routes = RoutePublisher(
            context.identity.node, replica, context.observed, proxy, lambda: network.tunnels.reachable
        )
        self.addresses_changed = network.addresses_changed
        self.address_of = network.address_of
        self._network = network
        network.update_proxy = self._update_proxy
        self.cluster_drain = ClusterDrain(
            mesh, self._wait_unrouted, self._drain_local, others=cluster.other_nodes, intent=replica
        )
        self.local = LocalIngress(context, cluster, self.routes)
        self._dns = ManagedDns(context, cluster)
        self._floating = FloatingIps(context, cluster, self.local)
        self._certificates = Certificates(
            replica,
            mesh,
            cluster.trust.data_keys,
            context.clock,
            context.ids,
            others=cluster.other_nodes,
            secrets=secrets,
            tell=context.record,
            proofs=proxy.acme_challenges,
            dns_command=context.config.acme.dns_command,
            zones=ZoneChallenges(self._dns.account),
            show=proxy.set_certificates,
            decided=cluster.changes.decided,
        )
        self.web_ports = WebPorts(context, cluster, proxy, network.port_restrictions)
        self.gate = Gate(context, cluster, proxy, network, self.web_ports)
        self.routes.on_ingress_ports.subscribe(self.gate.set_ingress_ports)
        proxy.set_gate(self.gate.take)
        proxy.set_remote_dialer(self.gate.dial)
        proxy.set_port_openers(
            partial(open_port, context.config), partial(open_udp_port, context.config), self._port_failed
        )
        proxy.set_breaker_callback(self._breaker_changed)
        proxy.set_secret_reader(secrets.named_by_ingress)
        proxy.set_auth_access(network.auth_services)
        cluster.peer_facts.on_rates.subscribe(proxy.demand.update_peer)
        cluster.on_peers.subscribe(self.routes.peers_changed)

    def feature(self) -> Feature:
        """Return the routes, mesh handlers and tasks."""
        cluster, certificates = self._cluster, self._certificates
        address = PublicAddressOperations(
            cluster.proposer, cluster.reader, cluster.trust.data_keys, self._context.observed.nodes
        )
        return Feature(
            routes=routes_of(
                PublicAddressEndpoints(address, cluster.secrets.control),
                DashboardDomainEndpoints(cluster.proposer, cluster.reader),
                RouteEndpoints(self.routes, cluster.reader),
                CertificateEndpoints(CertificateService(cluster.proposer, cluster.reader)),
            ),
            mesh_handlers={
                Purpose.FAREWELL: self.cluster_drain.serve,
                Purpose.CERTIFICATES: certificates.signer.serve,
                Purpose.PROOFS: certificates.proving.serve,
                Purpose.FLOATING_IP: self._floating.leases.serve,
                Purpose.INGRESS_PROBE: self.local.serve_probe,
                Purpose.GATE: self.gate.keys.rpc.serve,
            },
            early_tasks={
                "ingress certificates": certificates.keeper.run,
                "ACME orders": certificates.orders.run,
            },
            tasks={
                "gate": self.gate.run,
                "web ports": self.web_ports.run,
                "routes": self.routes.follow,
                "ingress checks": self.local.run,
                "domain checks": partial(watch_sole_domains, cluster, self.local),
                "managed DNS": self._dns.run,
                "floating IPs": self._floating.run,
                "rate gossip": RateReporter(self._proxy.demand, cluster.membership.tell_rates, cluster.other_nodes).run,
            },
        )

    async def wait_for_certificates(self) -> None:
        """Call this before the proxy accepts: clients that waited during a restart would fail their handshakes."""
        await self._certificates.keeper.wait_loaded()

    async def withdraw(self, *, is_reload: bool) -> None:
        """Have clients sent to other nodes before this one stops. A reload keeps its records and floating IPs."""
        self.local.is_reloading = is_reload
        self.local.update(is_stopping=not is_reload)
        with trio.move_on_after(WITHDRAW_S):
            await self._wait_withdrawn(is_reload=is_reload)

    async def hand_over(self) -> None:
        """Withdraw before the host stops, and wait until resolvers have forgotten it. The caller limits the time."""
        self.local.update(is_stopping=True)
        was_published = self._dns.awaits_withdrawal()
        await self._wait_withdrawn(is_reload=False)
        if was_published:
            await trio.sleep(max((zone.ttl_s for zone in self._cluster.replica.state.dns_zones.values()), default=0))

    async def _wait_withdrawn(self, *, is_reload: bool) -> None:
        while self._floating.delays_exit() or (not is_reload and self._dns.awaits_withdrawal()):  # noqa: ASYNC110 - brief
            await trio.sleep(0.05)

    def publish_statuses(self) -> None:
        """Give the proxy the routes that follow from a new status, at once unless there are very many."""
        self.routes.publish_statuses()

    def publish_routes(self) -> None:
        """Give the proxy the current routes."""
        self.routes.publish()

    async def drain(self, allocation: Allocation, timeout_s: float) -> None:
        """Wait until no node has a request in flight to the replica, or for `timeout_s`."""
        self.routes.publish()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.cluster_drain.drain_all, allocation.id, timeout_s)
            await self._drain_local(allocation.id, timeout_s)

    async def confirm_shut(self, project: ProjectName) -> None:
        """Return once every node makes the new clients of a shut project wait, and has drained the earlier ones.

        A node that seems dead may still serve clients, so this raises NodeUnreachableError unless all confirm.
        """
        state = self._cluster.replica.state
        if not is_shut(state, project):
            raise ConflictError(f"no update has shut {project}")

        records = state.service_table.of_projects(project)
        replicas = [replica for record in records for replica in state.allocation_table.of_service(record.id)]
        longest_s = max((record.spec.drain_timeout_s for record in records), default=0.0)
        # One idle WebSocket must not use up the time that the release needs.
        drain_s = min(longest_s, state.updates[project].downtime_s / 4)

        own = self._context.identity.node
        names = {node: record.name for node, record in state.nodes.items() if not record.is_witness}
        failures = dict.fromkeys({own, *names}, "timed out")

        async def ask(node: NodeId) -> None:
            if node == own:
                await self._update_proxy()
                async with trio.open_nursery() as drains:
                    for replica in replicas:
                        drains.start_soon(self._drain_local, replica, drain_s)
            else:
                while failure := await self.cluster_drain.confirm([node], replicas, drain_s):
                    failures.update(failure)
                    await trio.sleep(SHUT_RETRY_S)
            del failures[node]

        with trio.move_on_after(SHUT_S + drain_s):
            async with trio.open_nursery() as nursery:
                for node in failures:
                    nursery.start_soon(ask, node)

        if failures:
            silent = ", ".join(sorted(f"{names.get(node, node)} ({reason})" for node, reason in failures.items()))
            raise NodeUnreachableError(
                f"not every node has confirmed that the clients of {project} wait: {silent}",
                hint="bring that node back or remove it, and then try again",
            )

    async def _update_proxy(self) -> None:
        self.routes.publish()
        await self._proxy.wait_table_shared()
        await self.gate.catch_up()

    async def _wait_unrouted(self, allocation: AllocationId) -> None:
        if any(update.is_shut for update in self._cluster.replica.state.updates.values()):
            await self._update_proxy()  # the gates must follow too
        if not self.routes.outlives_daemon(allocation):
            await self._proxy.wait_unrouted(allocation)

    async def _drain_local(self, allocation: AllocationId, timeout_s: float) -> None:
        """Drain this node's traffic to a replica on any node.

        The connections that outlast the drain of a stopping replica stay open until it exits, as under Compose. At its
        stop signal, an app may tell their clients to connect again.
        """
        state = self._cluster.replica.state
        placed = state.allocations.get(allocation)
        if placed is not None and is_shut(state, state.spec_of(placed).project):
            await self._drain_shut(placed, timeout_s)
            return
        if self.routes.is_direct(allocation):
            return  # its daemon is stopping, which open connections do not depend on

        # A peer that only restarts its daemon must not wait for database connections that never end.
        is_stopping = (
            placed is None or placed.node == self._context.identity.node or placed.desired is DesiredStatus.STOPPED
        )
        async with trio.open_nursery() as nursery:
            if self._network.discovery is not None and is_stopping:
                nursery.start_soon(self._network.discovery.drain, allocation, timeout_s)
            if is_stopping:
                nursery.start_soon(self.gate.drain, allocation, timeout_s)
            await self._proxy.drain(allocation, timeout_s, aborts=placed is None or not is_stopping)

    async def _drain_shut(self, allocation: Allocation, timeout_s: float) -> None:
        """Like `_drain_local`, for a replica of a shut project. Calls inside the project go on."""
        state = self._cluster.replica.state
        if state.updates[state.spec_of(allocation).project].phase is not UpdatePhase.SHUTTING:
            return  # Its clients have had their time, and others are waiting.

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.gate.drain, allocation.id, timeout_s)
            await self._proxy.drain(allocation.id, timeout_s, aborts=False)

    def _port_failed(self, reason: str) -> None:
        self._context.record(EventKind.PORT_REFUSED, reason, Severity.WARNING)

    def _breaker_changed(self, service: ServiceId, is_open: bool) -> None:
        name = display_name(service)
        if is_open:
            message = f"circuit breaker of {name} opened: all replicas fail, so this node responds with 503"
            self._context.record(EventKind.BREAKER_OPENED, message, Severity.WARNING, service)
        else:
            self._context.record(EventKind.BREAKER_CLOSED, f"circuit breaker of {name} closed", Severity.INFO, service)
