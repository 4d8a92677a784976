"""The DNS names of services and replicas. No I/O."""

import enum
import re
from collections.abc import Iterable, Iterator
from typing import Final

import msgspec

from node.network.dns.snapshot import Service
from orca.model.spec.connectivity import network_id, network_of
from orca.model.spec.service import ServiceSpec

ZONE: Final = "orca.internal"
"""`internal` is reserved for private use, so no public resolver will ever serve it."""
_NUMBERED: Final = re.compile(r"(.+[-_])([1-9][0-9]{0,4})")
_REVERSED: Final = re.compile(r"([0-9]+)\.([0-9]+)\.([0-9]+)\.([0-9]+)\.in-addr\.arpa")
_TASKS: Final = "tasks."


def search_domain(project: str, network: str) -> str:
    """Return the DNS search domain of a network."""
    return f"{label_of(network)}.{project}.{ZONE}"


def label_of(network: str) -> str:
    """Convert a network name to a DNS label."""
    return network.lower().replace(".", "-")


def most_dots(spec: ServiceSpec, services: Iterable[Service]) -> int:
    """Return the most dots in any name by which the containers of `spec` can call the other `services`."""
    joined = {network_id(spec, network) for network in spec.networks}
    names = list(network_of(spec).links)
    for service in services:
        if (service.project, service.name) == (spec.project, spec.name):
            continue
        for network in service.networks:
            if network.identity in joined:
                names += (*network.aliases, *service.host_names, *service.compose_prefixes)
    return max((name.count(".") for name in names), default=0)


class ServiceQuery(msgspec.Struct, frozen=True):
    """A parsed DNS name. `name` is the part before the search domain."""

    name: str
    network: str
    project: str


def is_internal_name(name: str) -> bool:
    """Return whether `name`, without its trailing dot, is in Orca's zone."""
    return name == ZONE or name.endswith(f".{ZONE}")


def parse_name(name: str) -> ServiceQuery | None:
    """Parse a name such as `db.default.shop.orca.internal`; None if it cannot name a service."""
    parts = name.removesuffix(f".{ZONE}").rsplit(".", 2)
    return ServiceQuery(*parts) if len(parts) == 3 and all(parts) else None


def queries_for(name: str, caller: Service | None) -> list[ServiceQuery]:
    """Return what `name` may mean, in order. If the `caller` is known, its links and networks apply."""
    asked = parse_name(name) if is_internal_name(name) else None
    if caller is None or (asked is None and is_internal_name(name)):
        return [] if asked is None else [asked]
    if asked is not None and asked.project == caller.source:
        asked = ServiceQuery(asked.name, asked.network, caller.project)
    short = name if asked is None else asked.name
    linked = caller.links.get(short)
    if asked is not None and not (linked and asked.project == caller.project):
        return [asked]
    queries = [ServiceQuery(linked or short, network.label, caller.project) for network in caller.networks]

    # Docker also resolves `NAME.NETWORK`, as a reverse lookup gives it. Compose's name of the network works too.
    for network in caller.networks:
        for suffix in dict.fromkeys((f".{network.docker_name}", f".{network.identity.lower()}")):
            if name.endswith(suffix):
                queries.append(ServiceQuery(name.removesuffix(suffix), network.label, caller.project))
    return queries


def reversed_address(name: str) -> str | None:
    """Return the IPv4 address of a name such as `4.3.2.10.in-addr.arpa`; None for any other name."""
    found = _REVERSED.fullmatch(name)
    return None if found is None else ".".join(reversed(found.groups()))


class Kind(enum.IntEnum):
    """The kinds of name. If two services have the same name, the earlier kind wins."""

    SERVICE = enum.auto()
    ALIAS = enum.auto()
    HOST_NAME = enum.auto()
    COMPOSE_REPLICA = enum.auto()
    REPLICA = enum.auto()
    TASKS = enum.auto()


class Named(msgspec.Struct, frozen=True):
    """A service that was found in the network with the identity `network`. `number` is set for a replica's name."""

    service: Service
    network: str
    kind: Kind
    number: int = 0


class NameIndex:
    """Looks up the names of `services` without scanning them."""

    def __init__(self, services: Iterable[Service]) -> None:
        self._identities: dict[tuple[str, str], set[str]] = {}
        self._names: dict[str, list[Named]] = {}
        self._prefixes: dict[str, list[Named]] = {}
        for service in services:
            for network in service.networks:
                self._identities.setdefault((service.project, network.label), set()).add(network.identity)
                for index, kind, names in (
                    (self._names, Kind.SERVICE, (service.name,)),
                    (self._names, Kind.ALIAS, network.aliases),
                    (self._names, Kind.HOST_NAME, service.host_names),
                    (self._prefixes, Kind.COMPOSE_REPLICA, service.compose_prefixes),
                    (self._prefixes, Kind.REPLICA, (f"{service.name}-",)),
                ):
                    for name in names:
                        index.setdefault(name, []).append(Named(service, network.identity, kind))

    def find(self, asked: ServiceQuery) -> Named | None:
        """Find what `asked` names in its network. The asking project beats others, then the kind decides."""
        networks = self._identities.get((asked.project, asked.network), ())
        found = [one for one in self._matches(asked.name) if one.network in networks]
        # A service that was renamed may have its former name as an alias.
        found = [named for named in found if not named.service.is_removed] or found
        return min(found, key=lambda one: (one.service.project != asked.project, one.kind), default=None)

    def may_be_service(self, name: str) -> bool:
        """Return whether `name` refers to a service in any network."""
        return any(self._matches(name))

    def _matches(self, name: str) -> Iterator[Named]:
        yield from self._names.get(name, ())
        if numbered := _NUMBERED.fullmatch(name):
            number = int(numbered[2])
            for one in self._prefixes.get(numbered[1], ()):
                size, running = one.service.size, one.service.replicas
                if size is None or number <= size or any(replica.number == number for replica in running):
                    yield Named(one.service, one.network, one.kind, number)
        # With a second dot it may be a public name, such as tasks.example.com next to the alias example.com.
        if name.startswith(_TASKS) and name.count(".") == 1:
            for one in sorted(self._names.get(name.removeprefix(_TASKS), ()), key=lambda one: one.kind):
                yield Named(one.service, one.network, Kind.TASKS)
