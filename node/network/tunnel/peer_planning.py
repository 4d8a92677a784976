"""Decide which nodes get a tunnel, and explain why the others do not. No I/O."""

from collections.abc import Collection
from ipaddress import IPv4Address, IPv4Network, ip_address

import msgspec

from consensus.state.records.nodes import NodeRecord, TunnelEndpoint
from node.network.subnet_plan import tunnel_address
from orca.model.ids import NodeId
from orca.model.nodes.facts import Transport


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """A node at the other end of the tunnel. `address` is its own address in `subnets`."""

    node: NodeId
    endpoint: TunnelEndpoint
    address: IPv4Address
    subnets: tuple[str, ...]

    @property
    def udp_address(self) -> str:
        """The endpoint as `host:port`."""
        host, port = self.endpoint.host, self.endpoint.port
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Obstacle(msgspec.Struct, frozen=True):
    """The reason why traffic takes the relay. `fix` is empty if that is intended, or for the peer to report."""

    reason: str
    fix: str = ""


class PeerPlan(msgspec.Struct, frozen=True, kw_only=True):
    """Each node on another host is in `peers` or `obstacles`.

    `guarded` subnets are reached by tunnel or not at all. `endpoints` are those that may accept packets from this host,
    even if it has no tunnel to them.
    """

    peers: tuple[Peer, ...] = ()
    obstacles: dict[NodeId, Obstacle] = {}
    guarded: tuple[str, ...] = ()
    endpoints: tuple[TunnelEndpoint, ...] = ()


def host_of(node: NodeRecord) -> str:
    """Return the IP address that `node` advertises; empty if it is unknown."""
    return node.addresses.mesh.rpartition(":")[0].strip("[]")


def is_remote(own_host: str, node: NodeRecord) -> bool:
    """Return whether `node` is on another host than the one with the advertised address `own_host`."""
    try:
        own, other = ip_address(own_host), ip_address(host_of(node))
    except ValueError:
        return False
    return own != other and not own.is_loopback and not other.is_loopback


def plan_peers(own: TunnelEndpoint, remote: Collection[NodeRecord], routes: Collection[IPv4Network]) -> PeerPlan:
    """Plan the tunnels from `own` to the nodes on other hosts. `routes` are this host's, apart from the tunnel's."""
    hosts = (IPv4Network(host) for host in (own.host, *map(host_of, remote)) if ":" not in host)
    in_use = [(*_span(one), f"the node address {one.network_address}") for one in hosts]
    in_use += [(*_span(one), f"this host's route to {one}") for one in routes]
    peers: list[Peer] = []
    obstacles: dict[NodeId, Obstacle] = {}
    guarded: list[str] = []
    for node in remote:
        if conflict := _conflict(node, in_use):
            obstacles[node.id] = conflict
            continue
        guarded += node.subnets
        address = tunnel_address(node)
        if node.tunnel is None or address is None:
            obstacles[node.id] = Obstacle(f"{node.name} offers no tunnel")
        elif mismatch := _mismatch(own, node.tunnel, node.name):
            obstacles[node.id] = mismatch
        else:
            peers.append(Peer(node=node.id, endpoint=node.tunnel, address=address, subnets=node.subnets))
    endpoints = (node.tunnel for node in remote if node.tunnel and not _mismatch(own, node.tunnel, node.name))
    return PeerPlan(peers=tuple(peers), obstacles=obstacles, guarded=tuple(guarded), endpoints=tuple(endpoints))


def _span(network: IPv4Network) -> tuple[int, int]:
    """With hundreds of nodes and routes, `IPv4Network.overlaps` would stall the event loop."""
    return int(network.network_address), int(network.broadcast_address)


def _conflict(node: NodeRecord, in_use: Collection[tuple[int, int, str]]) -> Obstacle | None:
    """Routing such a subnet would cut this host off from another network, or from a node."""
    for subnet in node.subnets:
        start, end = _span(IPv4Network(subnet))
        for first, last, use in in_use:
            if first <= end and start <= last:
                return Obstacle(
                    f"the subnet {subnet} of {node.name} overlaps {use}",
                    "free those addresses, or set `[network] range` on all nodes to an unused range and let "
                    f"{node.name} leave and rejoin",
                )
    return None


def _mismatch(own: TunnelEndpoint, other: TunnelEndpoint, name: str) -> Obstacle | None:
    if own.transport is not other.transport:
        return Obstacle(
            f"this node uses {own.transport.value} and {name} uses {other.transport.value}",
            "set the same `[network] transport` on all nodes and restart them",
        )
    if own.transport is Transport.VXLAN and (":" in own.host) != (":" in other.host):
        return Obstacle(
            f"VXLAN cannot connect {own.host} to {other.host}", "`advertise` the same IP version on all nodes"
        )
    return None
