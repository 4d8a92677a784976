"""What a daemon and its gates tell each other. No I/O.

A gate of any earlier release may still be running, and ends the channel at a message that it does not know. So a field
is added only with a default, and a new message is sent only to a gate whose `Hello.build` is the daemon's own.
"""

from typing import Final

import msgspec

from node.app_data.replication.permits.permit import Permit
from node.network.address_set import AddressSet
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId, ServiceId


class Replica(msgspec.Struct, frozen=True, kw_only=True):
    """A replica on `node`, which is None for this one.

    A local replica has `hosts` while it runs, and `ports` if it listens on other numbers than its spec names. It gets
    the service's new connections only if it `is_preferred`, and fewer of them at a greater `distance`.
    """

    allocation: AllocationId
    node: NodeId | None = None
    hosts: tuple[str, ...] = ()
    ports: dict[int, int] = {}
    is_preferred: bool = True
    distance: int = 0


class Service(msgspec.Struct, frozen=True, kw_only=True):
    """The `replicas` and the `hold` of one state. A connection waits up to `wait_s` for a replica to accept it."""

    replicas: tuple[Replica, ...] = ()
    hold: WriteHold | None = None
    wait_s: float = 0.0

    @property
    def allocations(self) -> list[AllocationId]:
        """The allocation of each replica."""
        return [replica.allocation for replica in self.replicas]


class Destination(msgspec.Struct, frozen=True, kw_only=True):
    """A `port` of one replica of a service, or of any if there is no `allocation`."""

    service: ServiceId
    port: int = 0
    allocation: AllocationId | None = None
    is_held: bool = True


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """The way to another node's gate. Without a `key`, only the daemons lead to that node."""

    host: str = ""
    port: int = 0
    key: bytes = b""


class Table(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """All that a gate knows of the cluster. It responds with `Applied`.

    `ports` are the published ones. Other gates must present `key`. A connection through a node that is not among
    `nodes` is reset, because that node may never close it. So is one through any of the `silent_nodes`, which are among
    them only for their replicas, once its own replica is gone.
    """

    services: dict[ServiceId, Service] = {}
    ports: dict[int, Destination] = {}
    banned: dict[int, tuple[AddressSet, ...]] = {}
    peers: dict[NodeId, Peer] = {}
    nodes: frozenset[NodeId] = frozenset()
    key: bytes = b""
    silent_nodes: frozenset[NodeId] = frozenset()
    loopback_ports: dict[str, dict[int, Destination]] = {}
    """The ports that are published on loopback, by address. They are apart, so that no other listener leads to one."""

    def destination_of(self, port: int, client: str) -> Destination | None:
        """Return where a published port leads; None if nowhere, or if `client` is `banned` from it."""
        is_banned = any(client in clients for clients in self.banned.get(port, ()))
        return None if is_banned else self.ports.get(port)


class Entrance(msgspec.Struct, frozen=True, kw_only=True):
    """A listener's address before any port offset, and the `kind` of connection that arrives there.

    `FOR_PACKETS` is one of the `Sockets` of `node.network.packet_hold`, with its number as the `port`.
    """

    kind: str
    host: str
    port: int
    holds: tuple[WriteHold, ...] = ()


FOR_CLIENTS: Final = "clients"
FOR_HOST: Final = "host"
FOR_GATES: Final = "gates"
FOR_PACKETS: Final = "packets"


class Listen(msgspec.Struct, frozen=True, tag=True):
    """Carries a listener: to the gate that is to accept on it, or back to a daemon that has just started."""

    entrance: Entrance


class Unlisten(msgspec.Struct, frozen=True, tag=True):
    """Closes the gate's copy of a listener."""

    entrance: Entrance


class Adopt(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Carries the socket of a `client`, from which the daemon has `received` some bytes already."""

    destination: Destination
    client: str
    received: bytes = b""


class Join(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Carries the sockets of a client and of the replica on `node` that the proxy has connected it to, under `hold`."""

    destination: Destination
    node: NodeId | None
    hold: WriteHold | None


class Reply(msgspec.Struct, frozen=True, tag=True):
    """The outcome of the request with that `number`. For a `Dial` that has succeeded, it carries the socket."""

    number: int
    is_done: bool
    has_socket: bool = False


class Grant(msgspec.Struct, frozen=True, tag=True):
    """Carries the token of a `permit`, with which the gate confirms unchanged data itself."""

    permit: Permit


class Finish(msgspec.Struct, frozen=True, tag=True):
    """Tells the gate to exit once it has no connection."""


class Hello(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Follows the gate's listeners when a daemon connects. It has the `table` of the last one."""

    build: str
    pid: int
    table: Table


class Applied(msgspec.Struct, frozen=True, tag=True):
    """Says that new connections follow the next of the tables that were sent."""


class Load(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """What has connections now, and the services that have `used` the gate since its last report.

    A `problem` keeps the gate from connecting clients to the replicas on its host.
    """

    services: frozenset[ServiceId] = frozenset()
    replicas: frozenset[AllocationId] = frozenset()
    used: frozenset[ServiceId] = frozenset()
    is_crowded: bool = False
    problem: str = ""


class Confirm(msgspec.Struct, frozen=True, tag=True):
    """Asks whether a standby has everything that was written so far."""

    number: int
    hold: WriteHold


class Dial(msgspec.Struct, frozen=True, kw_only=True, tag=True):
    """Asks for a connection through the daemons, whose output nothing has held."""

    number: int
    node: NodeId
    destination: Destination
    client: str


type DaemonMessage = Table | Listen | Unlisten | Adopt | Join | Reply | Grant | Finish
type GateMessage = Listen | Hello | Applied | Load | Confirm | Dial
