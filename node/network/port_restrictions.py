"""Keep a published port from opening to more clients when the ingress takes it over from Docker.

Orca does not copy an administrator's rules between chains or hosts. It reads those of every node, and refuses a deploy
until they keep the same clients out. `iptables.port_access` makes that comparison.
"""

from collections.abc import Callable, Sequence
from ipaddress import IPv4Network
from typing import Final, NamedTuple

import msgspec
import trio

from consensus.state.cluster import ClusterState
from node.core.callback_hooks import Hook
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from node.network.host_commands import run_command
from node.network.iptables.commands import Kernel
from node.network.iptables.port_access import USER_CHAIN, HostFilter, PortAccess
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.doctor import NetworkLimit
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.ingress import RelayedPort
from orca.model.published_ports import relays_of
from orca.model.spec import RuntimeKind, ServiceSpec

TIMEOUT_S: Final = 10.0
DOCTOR_S: Final = 4.0
_CONTAINER_INTERFACES: Final = ("br-", "docker", "orca", "veth")


class _Request(msgspec.Struct, frozen=True):
    version: int


class _Route(msgspec.Struct, frozen=True):
    """A line of `ip -json route`."""

    dst: str
    dev: str = "lo"


class _Port(NamedTuple):
    service: ServiceId
    relay: RelayedPort
    version: int


class PortRestrictions:
    """The client and server of `Purpose.FIREWALL`."""

    def __init__(self, mesh: Mesh, state: Callable[[], ClusterState], cluster_range: Callable[[], IPv4Network]) -> None:
        self._node = mesh.node
        self._state = state
        self._cluster_range = cluster_range
        self._answers: dict[tuple[int, int], bool | None] = {}
        self._listen_failures: dict[int, str] = {}
        self.changed = Hook[[]]()
        """Called when an answer of `may_open` has changed."""

        read_request = reader(msgspec.msgpack.Decoder(_Request), "firewall request")
        read_response = reader(msgspec.msgpack.Decoder(HostFilter), "firewall rules")
        self.rpc = Rpc(mesh, Purpose.FIREWALL, self._read_filter, read_request, read_response, timeout_s=TIMEOUT_S)

    def may_open(self, port: int, version: int) -> bool | None:
        """Return whether this node may listen on a published port; None to leave the listener as it is for now."""
        return self._answers.get((port, version), True)

    def set_listen_failure(self, port: int, reason: str) -> None:
        """Record why this node cannot listen on `port`. An empty `reason` means that it can."""
        self._listen_failures[port] = reason

    async def check(self, specs: Sequence[ServiceSpec]) -> None:
        """Raise ConflictError if running `specs` would open a port, or NotAvailableError if that is unknown."""
        services = self._state().services
        present = _served_ports([services[spec.id].spec for spec in specs if spec.id in services])
        added = [port for port in _served_ports(specs) if port not in present]

        for _, limit in await self._openings(added):
            raise ConflictError(f"{limit.problem}; nothing was changed", hint=limit.fix)

    async def diagnose(self) -> list[NetworkLimit]:
        """Return the ports that this node's `DOCKER-USER` chain restricts, and that are open all the same."""
        ports = _served_ports([record.spec for record in self._state().services.values()])
        with trio.move_on_after(DOCTOR_S):
            try:
                # Few hosts have such rules, so the others do not ask around.
                if await self._openings(ports, asks_others=False):
                    return [limit for name, limit in await self._openings(ports) if name == self._name(self._node)]
            except OrcaError as error:
                return [NetworkLimit(problem=error.message, fix=error.hint)]
        return []

    async def _openings(self, ports: Sequence[_Port], *, asks_others: bool = True) -> list[tuple[str, NetworkLimit]]:
        """Return each port that is too open, with the name of the node whose rules restrict it."""
        found = []
        for version in sorted({port.version for port in ports}):
            nodes = self._state().nodes if asks_others else (self._node,)
            filters = await self.rpc.call_all(nodes, _Request(version))
            if asks_others:
                self._check_hosts_responded(ports, filters)

            # A node that does not respond will serve the port too, so it counts as one without any rule.
            silent = [node for node in self._state().nodes if node not in filters]
            unknown = [
                HostFilter(name=f"{self._name(node)} (rules unknown)", listing="", interfaces=("?",)) for node in silent
            ]
            wanted = [port for port in ports if port.version == version]
            found += await trio.to_thread.run_sync(_compare, [*filters.values(), *unknown], wanted, version)
        return found

    def _check_hosts_responded(self, ports: Sequence[_Port], filters: dict[NodeId, HostFilter]) -> None:
        """Raise NotAvailableError if the rules are unknown where a service runs, which is where they would be."""
        state = self._state()
        for port in ports:
            for allocation in state.allocation_table.of_service(port.service).values():
                if allocation.node in state.nodes and allocation.node not in filters:
                    raise NotAvailableError(
                        f"cannot tell whether {self._name(allocation.node)} restricts port {port.relay.listen} of "
                        f"{display_name(port.service)}, because it did not report its firewall rules",
                        hint="check that the node is up and upgraded, and that `iptables -S` works there",
                    )

    async def _read_filter(self, _peer: NodeId, request: _Request) -> HostFilter:
        name = self._name(self._node)
        is_ipv4 = request.version == 4
        if not is_ipv4 and not await trio.Path("/proc/net/if_inet6").exists():
            return HostFilter(name=name, listing="", interfaces=())
        if Kernel.unsupported_reason():
            return HostFilter(name=name, listing="", interfaces=("?",))

        output = await run_command(["ip", "-4" if is_ipv4 else "-6", "-json", "route"])
        routes = msgspec.json.decode(output, type=list[_Route])
        routes.sort(key=lambda route: route.dst != "default")

        interfaces: list[str] = []
        networks = [str(self._cluster_range())] if is_ipv4 else []
        for route in routes:
            if route.dev.startswith(_CONTAINER_INTERFACES) and route.dev != routes[0].dev and route.dst != "default":
                networks.append(route.dst)
            elif route.dev not in (*interfaces, "lo"):
                interfaces.append(route.dev)

        # Orca's own rules grow with the cluster, and do not concern clients.
        output = await run_command(["iptables" if is_ipv4 else "ip6tables", "--wait", "-S"])
        listing = "\n".join(line for line in output.splitlines() if not line.startswith(("-A ORCA-", "-N ")))
        return HostFilter(name=name, listing=listing, interfaces=tuple(interfaces), container_networks=tuple(networks))

    def _name(self, node: NodeId) -> str:
        record = self._state().nodes.get(node)
        return node if record is None else record.name


def _served_ports(specs: Sequence[ServiceSpec]) -> list[_Port]:
    """Return the published ports of containers that the ingress serves, once for each IP version."""
    ports = []
    for spec in specs:
        if spec.runtime is not RuntimeKind.DOCKER:
            continue
        for relay in relays_of(spec):
            ports.append(_Port(spec.id, relay, 4))
            if any(port.host_port == relay.listen and ":" in port.host_ip for port in spec.ports):
                ports.append(_Port(spec.id, relay, 6))
    return ports


def _compare(hosts: Sequence[HostFilter], ports: Sequence[_Port], version: int) -> list[tuple[str, NetworkLimit]]:
    program = "iptables" if version == 4 else "ip6tables"
    try:
        access = PortAccess(hosts, version)
        openings = {port: access.opening(port.relay) for port in ports}
    except ValueError as error:
        raise NotAvailableError(
            f"cannot read a node's firewall rules: {error}", hint=f"look for that rule in `{program} -S`"
        ) from error

    found = []
    for port, opening in openings.items():
        if opening is None:
            continue
        number = port.relay.listen
        problem = (
            f"{USER_CHAIN} on {opening.restricted_on} keeps clients such as {opening.client} from port {number} of "
            f"{display_name(port.service)}, but that chain does not apply to a port that the ingress serves, and INPUT "
            f"lets them in on {', '.join(opening.open_on)}"
        )
        fix = (
            f"keep the same clients out in INPUT on every node, as with `{program} -I INPUT -i INTERFACE "
            f"! -s ALLOWED_NETWORK -p tcp --dport {number} -j DROP`, and make that rule permanent"
        )
        found.append((opening.restricted_on, NetworkLimit(problem=problem, fix=fix)))
    return found
