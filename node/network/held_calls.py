"""Decide which calls from this host's containers go through the gate. No I/O.

The caller's host decides, because it knows a container before that starts. On a network that is open to clients, every
call is held unless its source is known to belong to the project. An unknown container is therefore slow, but safe.
"""

from collections.abc import Callable, Iterable, Mapping

from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.service_table import asks_for_failover
from node.network.address_leases import Lease
from node.network.forwarding_table import Container, HeldService
from node.runtime.network_attachment_types import Outsider
from orca.model.held_calls import is_client_of, network_members, open_networks
from orca.model.ids import AllocationId, NodeId, ServiceId


def networks_with_held_calls(state: ClusterState) -> dict[ServiceId, frozenset[str]]:
    """Return the services whose replies to clients' calls are held, each with the networks that those come from."""
    specs = [record.spec for record in state.service_table.where(asks_for_failover)]
    holding = [spec for spec in specs if spec.holds_calls and spec.fails_over]
    if not holding:
        return {}
    members = network_members(record.spec for record in state.services.values())
    return {spec.id: frozenset(networks) for spec in holding if (networks := open_networks(spec, members))}


def networks_with_unheld_outsiders(
    state: ClusterState, outsiders: Iterable[Outsider], networks: Mapping[str, str]
) -> dict[str, str]:
    """Return the networks on which an outsider's calls are not held, with the reasons. `networks` is by bridge."""
    held = frozenset[str]().union(*networks_with_held_calls(state).values())
    reasons: dict[str, str] = {}
    for outsider in sorted(outsiders, key=lambda outsider: outsider.name):
        for network in filter(None, map(networks.get, outsider.bridges)):
            if outsider.is_inside:
                reasons.setdefault(network, f"the container {outsider.name} shares the network of a replica")
            elif network not in held:
                reasons.setdefault(network, f"the container {outsider.name} is attached from outside Orca")
    return reasons


def local_addresses(
    state: ClusterState, own: NodeId, running: Mapping[AllocationId, Container], leases: Mapping[str, Lease]
) -> dict[str, AllocationId]:
    """Return the allocation at each address on this host. A leased one is known before its container starts."""
    placed = state.allocation_table.of_node(own)
    found = {address: lease.holders[-1] for address, lease in leases.items() if lease.holders[-1] in placed}
    for container in running.values():
        found |= dict.fromkeys(container.addresses.values(), container.allocation)
    return found


def held_service(
    state: ClusterState,
    record: ServiceRecord,
    address: str,
    bridges: tuple[str, ...],
    local: Mapping[str, AllocationId],
    remote_address: Callable[[AllocationId], str],
) -> HeldService:
    """Return the calls from `bridges` to one service that are held. `local` is the result of `local_addresses`."""
    replicas = {}
    for allocation in state.allocation_table.of_service(record.id):
        if allocation not in local.values() and (found := remote_address(allocation)):
            replicas[found] = allocation

    insiders = {}
    for source, allocation in local.items():
        placed = state.allocations[allocation]
        if placed.service == record.id:
            replicas[source] = allocation

        # A service can become a tunnel without a new container, so its present spec counts.
        caller = state.services.get(placed.service)
        if not is_client_of(state.spec_of(placed) if caller is None else caller.spec, record.spec.project):
            insiders[source] = allocation
    return HeldService(service=record.id, address=address, replicas=replicas, bridges=bridges, insiders=insiders)
