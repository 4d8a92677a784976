"""What the kernel of one host forwards without the daemon. No I/O."""

from ipaddress import IPv4Address

import msgspec

from node.network.service_addresses import Reservation
from node.runtime.network_attachment_types import Attachment
from orca.model.ids import AllocationId
from orca.model.units import WallMs


class Container(msgspec.Struct, frozen=True):
    """A running container of this node. Its first attachment has the default route."""

    allocation: AllocationId
    attachments: tuple[Attachment, ...]

    @property
    def addresses(self) -> dict[str, str]:
        """Its address on each bridge."""
        return {one.bridge: one.address for one in self.attachments}


class RemoteContainer(msgspec.Struct, frozen=True):
    """A running container of another node, and its cluster address."""

    allocation: AllocationId
    address: str


class ServiceRoute(msgspec.Struct, frozen=True, kw_only=True):
    """How the containers on `bridges` reach a service.

    Traffic to `address` is balanced over the `local` and `remote` replicas, by their `weights` if there are any. With
    `relays_tcp`, TCP goes to the relay instead. `members` are the addresses of all running replicas behind a tunnel,
    ready or not, and `relayed` those on nodes without one. If only one replica may serve, because it has the
    data, `sole_server` are its addresses.
    """

    address: IPv4Address
    bridges: tuple[str, ...] = ()
    local: tuple[Container, ...] = ()
    remote: tuple[RemoteContainer, ...] = ()
    weights: dict[AllocationId, float] = {}
    relays_tcp: bool = False
    members: tuple[str, ...] = ()
    relayed: tuple[str, ...] = ()
    sole_server: tuple[str, ...] = ()


class AddressMapping(msgspec.Struct, frozen=True):
    """The `cluster` address of a container whose `own` address is outside the node's subnets."""

    allocation: AllocationId
    cluster: str
    own: str


class Table(msgspec.Struct, frozen=True, kw_only=True):
    """The input of the kernel's rules.

    `multihomed` are the containers on more than one network. TCP handshakes with `starting` addresses are dropped, so
    the client's kernel retries them until a replica is ready. `isolated` containers are on internal networks only.
    `subnets` and `tunnel_address` are the node's own; they are empty while it is alone. Docker may give the
    `reusable` addresses to other containers. From the `sealed` bridges, which are those of previews, the host accepts
    only DNS and the relay.
    """

    services: tuple[ServiceRoute, ...] = ()
    starting: tuple[IPv4Address, ...] = ()
    multihomed: tuple[Container, ...] = ()
    isolated: tuple[Container, ...] = ()
    reservations: tuple[Reservation, ...] = ()
    bridges: frozenset[str] = frozenset()
    subnets: tuple[str, ...] = ()
    tunnel_address: str = ""
    mappings: tuple[AddressMapping, ...] = ()
    reusable: tuple[Attachment, ...] = ()
    sealed: frozenset[str] = frozenset()

    @property
    def local_backends(self) -> frozenset[Attachment]:
        """The destinations on this host."""
        return frozenset(one for service in self.services for replica in service.local for one in replica.attachments)

    @property
    def sole_servers(self) -> dict[IPv4Address, tuple[str, ...]]:
        """The only valid destinations of the service addresses that have such."""
        return {one.address: one.sole_server for one in self.services if one.sole_server}

    @property
    def backends(self) -> frozenset[tuple[IPv4Address, str]]:
        """Each translated address paired with the address of each destination."""
        local = ((one.address, to) for one in self.services for each in one.local for to in each.addresses.values())
        remote = ((one.address, each.address) for one in self.services for each in one.remote)
        return frozenset((*local, *remote, *((IPv4Address(one.cluster), one.own) for one in self.mappings)))


class Inherited(msgspec.Struct, frozen=True, kw_only=True):
    """State left by the previous daemon. Until `upgraded_at_ms`, names resolved to container addresses.

    `replicas` are those that took traffic, with the address that it went to. `mapped` are cluster addresses.
    """

    replicas: dict[AllocationId, str] = {}
    clients: frozenset[AllocationId] = frozenset()
    mapped: dict[AllocationId, str] = {}
    reservations: tuple[Reservation, ...] = ()
    upgraded_at_ms: WallMs = WallMs(0)
