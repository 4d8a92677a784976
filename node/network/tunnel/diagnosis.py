"""Describe the path to each node for `orca doctor`. No I/O."""

from collections.abc import Collection, Iterable, Iterator

from consensus.state.records.nodes import NodeRecord
from node.network.tunnel.peer_planning import Obstacle, PeerPlan, is_remote
from orca.model.ids import NodeId
from orca.model.monitoring.doctor import PathKind, PathView


def describe_paths(
    own_host: str,
    others: Iterable[NodeRecord],
    plan: PeerPlan,
    kind: PathKind,
    *,
    reachable: Collection[NodeId],
    undersized: Collection[NodeId],
) -> Iterator[PathView]:
    """Yield the path to each of `others`. `undersized` peers respond to small packets only."""
    peers = {peer.node: peer for peer in plan.peers}
    for node in others:
        peer = peers.get(node.id)
        if peer is None:
            unplanned = "this node has no tunnel" if is_remote(own_host, node) else "both nodes are on one host"
            obstacle = plan.obstacles.get(node.id, Obstacle(unplanned))
            yield PathView(peer=node.id, kind=PathKind.RELAY, problem=obstacle.reason, fix=obstacle.fix)
            continue
        address = peer.udp_address
        if node.id not in reachable:
            yield PathView(
                peer=node.id,
                kind=PathKind.RELAY,
                address=address,
                problem=f"no response through the tunnel to UDP {address}",
                fix=f"on {node.name}: allow UDP port {peer.endpoint.port} from {own_host} in all firewalls, and ICMP "
                "echo on the interfaces `orca+`",
            )
        elif node.id in undersized:
            yield PathView(
                peer=node.id,
                kind=kind,
                address=address,
                problem="full-size packets are lost, so large transfers stall",
                fix=f"find the path's MTU with `tracepath {peer.endpoint.host}`, and set it on both hosts' network "
                "interfaces (`ip link set DEVICE mtu BYTES`); the tunnel follows",
            )
        else:
            yield PathView(peer=node.id, kind=kind, address=address)
