"""The address plan of the cluster network. No I/O.

A node claims subnets of the cluster's range as it needs them, and divides each among its Docker networks. The first
part of its first subnet is reserved: for the node itself, and for containers whose own address is outside the range.
"""

import hashlib
from collections.abc import Collection, Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from consensus.state.records.nodes import NodeRecord
from orca.config import AUTOMATIC_RANGES, SUBNET_PREFIX

BRIDGE_PREFIX: Final = 24
_AUTOMATIC: Final = tuple(map(IPv4Network, AUTOMATIC_RANGES))


def tunnel_address(node: NodeRecord) -> IPv4Address | None:
    """Return the address of the node itself in the cluster network; None until it has a subnet."""
    return IPv4Network(node.subnets[0]).network_address + 1 if node.subnets else None


def mapped_range(tunnel: str) -> IPv4Network:
    """Return the subnet of the mapped addresses of the node with the address `tunnel`."""
    return IPv4Network((tunnel, BRIDGE_PREFIX), strict=False)


def mapped_addresses(node: NodeRecord) -> list[str]:
    """Return the addresses that the node translates to containers on networks outside the range."""
    own = tunnel_address(node)
    return [] if own is None else [str(own + step) for step in range(1, 2 ** (32 - BRIDGE_PREFIX) - 2)]


def choose_range(configured: IPv4Network, claimed: Iterable[str], routes: Collection[IPv4Network]) -> IPv4Network:
    """Return the cluster's range. With the default setting, the first claim chooses it, and later ones follow."""
    if configured != _AUTOMATIC[0]:
        return configured
    subnets = [IPv4Network(one) for one in claimed]
    if subnets:
        return next((whole for whole in _AUTOMATIC if any(map(whole.overlaps, subnets))), configured)
    return unused_range(routes) or configured


def unused_range(routes: Collection[IPv4Network]) -> IPv4Network | None:
    """Return the first of the automatic ranges of which `routes` leave most free."""
    for whole in _AUTOMATIC:
        subnets = list(whole.subnets(new_prefix=SUBNET_PREFIX))
        if 2 * len(list(_free(subnets, "", [route for route in routes if route.overlaps(whole)]))) >= len(subnets):
            return whole
    return None


def explain_shortage(whole: IPv4Network, routes: Collection[IPv4Network]) -> str:
    """Return why a host with `routes` finds no subnet in `whole`, and the fix."""
    covering = next((route for route in routes if whole.subnet_of(route)), None)
    if covering is None:
        return (
            f"all of network.range ({whole}) is claimed by other nodes or overlaps this host's routes (`ip route`); "
            "set network.range in cluster.toml on all nodes to a larger or unused range, and restart them one at a time"
        )
    example = f', such as "{free}"' if (free := unused_range([*routes, whole])) else ""
    return (
        f"this host's route to {covering} covers network.range ({whole}); narrow that route, or set network.range in "
        f"cluster.toml on all nodes to an unused range{example}, and restart them one at a time"
    )


def next_subnet(
    whole: IPv4Network, node: str, nodes: Iterable[NodeRecord], routes: Collection[IPv4Network]
) -> IPv4Network | None:
    """Return a subnet of `whole` that no node has claimed and that the host has no route to."""
    taken = [*routes, *(IPv4Network(one) for record in nodes for one in record.subnets)]
    return next(_free(list(whole.subnets(new_prefix=SUBNET_PREFIX)), node, taken), None)


def next_bridge_subnet(node: NodeRecord, network: str, taken: Collection[IPv4Network]) -> IPv4Network | None:
    """Return a part of the node's subnets for the Docker network called `network`."""
    parts = [part for one in node.subnets for part in IPv4Network(one).subnets(new_prefix=BRIDGE_PREFIX)]
    return next(_free(parts[1:], network, taken), None)


def _free(candidates: list[IPv4Network], name: str, taken: Collection[IPv4Network]) -> Iterator[IPv4Network]:
    """Start at a hash of `name`, so that concurrent claims rarely collide and addresses are rarely reused."""
    start = int.from_bytes(hashlib.blake2b(name.encode(), digest_size=8).digest()) % max(1, len(candidates))
    for candidate in candidates[start:] + candidates[:start]:
        if not any(candidate.overlaps(one) for one in taken):
            yield candidate
