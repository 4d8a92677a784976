"""Find the service that a host name leads to, from the specs alone. No I/O.

These are the rules by which `node.network.dns` responds to a container. A test compares the two.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator

from orca.model.ids import service_id
from orca.model.references.mentions import ZONE_SUFFIX
from orca.model.spec.connectivity import (
    aliases_in,
    host_names,
    joined_namespaces,
    network_id,
    network_of,
    replica_names,
)
from orca.model.spec.service import ContainerImage, ServiceSpec


class ServiceNames:
    """The names of all `specs` of a cluster, on each of their networks."""

    def __init__(self, specs: Iterable[ServiceSpec]) -> None:
        self._specs = {spec.id: spec for spec in specs}
        self._networks: dict[tuple[str, str], str] = {}
        self._named: dict[tuple[str, str], list[tuple[int, ServiceSpec]]] = defaultdict(list)
        self._routed: dict[str, list[ServiceSpec]] = defaultdict(list)

        for spec in self._specs.values():
            for network in spec.networks:
                identity = network_id(spec, network)
                self._networks[spec.project, _label(network)] = identity
                for rank, names in enumerate(_names_by_rank(spec, network)):
                    for name in names:
                        self._named[identity, name.lower()].append((rank, spec))

            for route in spec.routes:
                if route.domain and route.redirect is None:
                    self._routed[route.domain].append(spec)

    def resolve(self, caller: ServiceSpec, host: str) -> list[ServiceSpec]:
        """Return the services that `caller` reaches at `host`, which is in lower case. Only a domain has several."""
        if joined := joined_namespaces(caller).get("network"):
            caller = self._specs.get(service_id(caller.project, joined), caller)
        if host in _fixed_hosts(caller):
            return []

        for name, label, project in _queries(caller, host):
            found = self._named.get((self._networks.get((project, label), ""), name))
            if found:
                # The asking project wins over others, whatever kind of name they have.
                own = [(rank, spec) for rank, spec in found if spec.project == project]
                _, best = min(own or found, key=lambda ranked: (ranked[0], ranked[1].id))
                return [best]

        # A project names its own domains to build links, which is no reason to call them.
        return [spec for spec in self._routed.get(host, ()) if spec.project != caller.project]


def _names_by_rank(spec: ServiceSpec, network: str) -> Iterator[Iterable[str]]:
    """Yield each kind of name that a service has. If two services have the same name, the earlier kind wins."""
    kinds = ((spec.name,), aliases_in(spec, network), host_names(spec))
    yield from kinds

    slots = range(max(1, spec.instances))
    yield [name for slot in slots for name in replica_names(spec, slot)]
    yield [f"{spec.name}-{slot + 1}" for slot in slots]
    yield [f"tasks.{name}" for names in kinds for name in names if "." not in name]


def _queries(caller: ServiceSpec, host: str) -> list[tuple[str, str, str]]:
    """Return the name, network label and project of each full name that `host` may stand for, in order."""
    links = {alias.lower(): target.lower() for alias, target in network_of(caller).links.items()}
    if host.endswith(ZONE_SUFFIX):
        parts = host.removesuffix(ZONE_SUFFIX).rsplit(".", 2)
        if len(parts) != 3:
            return []
        host, label, project = parts
        if project != caller.project or host not in links:
            return [(host, label, project)]
    return [(links.get(host, host), _label(network), caller.project) for network in caller.networks]


def _fixed_hosts(spec: ServiceSpec) -> set[str]:
    """Return the names in a container's /etc/hosts, which it never looks up."""
    entries = spec.source.extra_hosts if isinstance(spec.source, ContainerImage) else ()
    return {entry.partition(":")[0].lower() for entry in entries}


def _label(network: str) -> str:
    return network.lower().replace(".", "-")
