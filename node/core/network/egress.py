"""Select the guard for each kind of request that a node makes on behalf of a project."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from ipaddress import IPv4Network, ip_address
from typing import Final
from urllib.parse import urlsplit

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.ingress.approvals import approvals_of, auth_key, guest_key, is_unlimited, registry_key
from node.core.network.egress_connector import Guard, problem_with, route_to
from node.core.network.egress_policy import EgressPolicy, Route
from node.core.network.listen_addresses import control_ports, split_host_port
from orca.config import NodeConfig
from orca.model.ids import ProjectName, StateRevision
from orca.model.images.references import DEFAULT_REGISTRY, parse_reference, registry_name
from orca.model.images.registry_credentials import login_secret
from orca.model.network.allowed_hosts import Address, AllowedHosts, embedded_address, parse_rule, private_entries
from orca.model.services.views import IngressView
from orca.model.spec.service import WasmModule

ALLOW_HINT: Final = "an admin can list the host in `[network] egress_allow` on every node"
APPROVAL_HINT: Final = f"{ALLOW_HINT}, or approve it by deploying the service once"
LOOKUP_S: Final = 2.0
"""Time for the lookup of an early check."""


class Egress:
    """A guard of None means that an admin chose the destination. Guards may be called from any thread."""

    def __init__(self, config: NodeConfig, state: Callable[[], ClusterState]) -> None:
        self._config = config
        self.state = state
        self.control_ports = control_ports(config)
        self.ingress: tuple[IngressView, ...] = ()
        self._cache: tuple[StateRevision, EgressPolicy, dict[ProjectName, frozenset[str]]] | None = None

    def listening(self, *, ingress: Iterable[IngressView] = (), control: Iterable[int] = ()) -> None:
        """Record ports that are known only once they are open. Those of the `ingress` replace its former ones."""
        self.ingress = tuple(ingress) or self.ingress
        self.control_ports |= frozenset(control)
        self._cache = None

    def node_ports(self) -> set[int]:
        """Return the ports on which this daemon listens, fallbacks included, and those that other nodes advertise."""
        tunnels = (one.tunnel.port for one in self.state().nodes.values() if one.tunnel is not None)
        return {*self._current()[0].control_ports, *tunnels, *(one.port for one in self.ingress)}

    def guard(self, address: Address, port: int, name: str) -> str:
        """Apply the policy."""
        return self._current()[0].objection(address, port, name, route_to(embedded_address(address)))

    def for_auth(self, project: ProjectName, url: str) -> Guard | None:
        """Return the guard for a `forward_auth` URL."""
        return None if auth_key(url) in self._approvals(project) else self.guard

    def for_registry(self, project: ProjectName | None, registry: str) -> Guard | None:
        """Return the guard for a registry, its token service and its redirects."""
        state = self.state()
        login = state.secrets.get(login_secret(registry, project))
        is_chosen = (
            registry == DEFAULT_REGISTRY
            or login_secret(registry, None) in state.secrets
            or (login is not None and is_unlimited(state, login.updated_by))
            or (project is not None and registry_key(registry) in self._approvals(project))
        )
        return None if is_chosen else self.guard

    def for_repository(self, project: ProjectName, url: str) -> Guard:
        """Return the guard for a limited token's git URL. It may use the host of an admin's webhook in `project`."""
        hooks = (one for one in self.state().webhooks.values() if one.project == project and not one.projects)
        chosen = {url_host(one.repository) for one in hooks if not one.is_disabled} & {url_host(url)}
        return lambda address, port, name: "" if (name.lower(), port) in chosen else self.guard(address, port, name)

    def guest_objection(self, project: ProjectName, module: WasmModule, address: Address, port: int, name: str) -> str:
        """Return why a guest may not reach a destination that its `allowed_hosts` match, or an empty string.

        A limited token could never deploy a private address, so such an entry needs no approval.
        """
        approved = (one for one in module.allowed_hosts if guest_key(module, one) in self._approvals(project))
        if AllowedHosts((*private_entries(module.allowed_hosts), *approved)).objection(address, port, name):
            return self.guard(address, port, name)
        is_daemon = port in self.control_ports and route_to(address) is Route.LOCAL
        return "it is a port of the node's daemon" if is_daemon else ""

    async def registry_problem(self, project: ProjectName | None, registry: str) -> str:
        """Return why the engine must not contact `registry` for a limited token, or an empty string."""
        guard = self.for_registry(project, registry)
        if guard is None:
            return ""
        host = split_host_port(registry, 443)
        return f"invalid registry {registry[:80]!r}" if host is None else await problem_with(*host, guard)

    async def image_problem(self, project: ProjectName | None, image: str) -> str:
        """Like `registry_problem`. Engines also take a first component with a capital letter for a host."""
        first, slash, _ = image.partition("/")
        is_host = bool(slash) and first != first.lower()
        return await self.registry_problem(
            project, registry_name(first) if is_host else parse_reference(image).registry
        )

    async def url_problem(self, url: str, guard: Guard | None) -> str:
        """Return why `url` would be denied now. Each connection is checked again, so a slow lookup passes."""
        host = url_host(url)
        if host is None:
            return "its host or port is invalid"
        with trio.move_on_after(LOOKUP_S):
            return "" if guard is None else await problem_with(*host, guard)
        return ""

    def _approvals(self, project: ProjectName) -> frozenset[str]:
        known = self._current()[1]
        if project not in known:
            known[project] = approvals_of(self.state(), project)
        return known[project]

    def _current(self) -> tuple[EgressPolicy, dict[ProjectName, frozenset[str]]]:
        state, cache = self.state(), self._cache
        if cache is None or cache[0] != state.revision:
            cache = self._cache = (state.revision, self._policy(state), {})
        return cache[1:]

    def _policy(self, state: ClusterState) -> EgressPolicy:
        config, nodes = self._config, tuple(state.nodes.values())
        places = list(_node_endpoints(state))
        hosts = [config.advertise, config.gossip.advertise, *(host for host, _ in places)]
        addresses = set()
        for host in (*hosts, *(one.tunnel.host for one in nodes if one.tunnel is not None)):
            with suppress(ValueError):
                addresses.add(embedded_address(ip_address(host)))
        return EgressPolicy(
            nodes=addresses,
            ranges={IPv4Network(one) for one in (config.network.range, *(net for one in nodes for net in one.subnets))},
            ingress_ports={one.port for one in self.ingress if one.host in {"", "0.0.0.0", "::", *hosts}},  # noqa: S104
            control_ports=self.control_ports | {port for _, port in places},
            allowed=tuple(map(parse_rule, config.network.egress_allow)),
        )


def _node_endpoints(state: ClusterState) -> Iterator[tuple[str, int]]:
    """Yield the host and port of every node's mesh, gossip and API, as far as the state has them."""
    for node in tuple(state.nodes.values()):
        yield from filter(None, map(split_host_port, (node.addresses.mesh, node.addresses.gossip, node.addresses.api)))


def url_host(url: str) -> tuple[str, int] | None:
    """Return the host and port of an HTTP(S) URL; None if it has none."""
    try:
        parts = urlsplit(url)
        return (parts.hostname, parts.port or (443 if parts.scheme == "https" else 80)) if parts.hostname else None
    except ValueError:
        return None
