"""Everything that resolving a name depends on. No I/O.

This is a storage format: the fallback server and the next daemon may be of a newer release, so new fields need
defaults.
"""

import msgspec


class Container(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A running container of this node. `addresses` are all of its own, and `by_network` those by network identity."""

    addresses: tuple[str, ...]
    by_network: dict[str, str]
    namespace: str
    is_only_backend: bool = False


class Replica(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A running replica. `number` counts from 1. `address` is its cluster address, if it has one.

    `name` is that of its container, for reverse lookups.
    """

    allocation: str
    number: int
    address: str = ""
    name: str = ""
    is_stopping: bool = False
    container: Container | None = None


class Network(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A service's network: its DNS label in the project, its cluster-wide identity, and the service's aliases there.

    Docker puts `docker_name` after the name of a container, in a reverse lookup.
    """

    label: str
    identity: str
    aliases: tuple[str, ...] = ()
    docker_name: str = ""


class Service(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A service, with names in lower case. Of `replicas` with the same number, the first has the name.

    `compose_prefixes` precede the number in Compose's container names. `size` is None for a global service.
    In a preview, the names of its `source` project lead to the preview's own services.
    While it `is_starting`, a replica on some node may already send from an address that is not listed.
    """

    project: str
    name: str
    address: str
    networks: tuple[Network, ...]
    size: int | None = 1
    host_names: tuple[str, ...] = ()
    compose_prefixes: tuple[str, ...] = ()
    replicas: tuple[Replica, ...] = ()
    is_placed_here: bool = False
    is_starting_here: bool = False
    is_starting: bool = False
    links: dict[str, str] = {}
    has_own_servers: bool = False
    is_isolated: bool = False
    source: str = ""
    is_removed: bool = False


class DnsSnapshot(msgspec.Struct, frozen=True):
    """The cluster's services as one node sees them, ordered by ID."""

    services: tuple[Service, ...] = ()

    @property
    def containers(self) -> list[Container]:
        """The running containers of the node."""
        return [one.container for service in self.services for one in service.replicas if one.container is not None]
