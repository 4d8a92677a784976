"""Find the networks on which a service can be called from outside its project. No I/O."""

from collections.abc import Iterable, Mapping, Sequence

from orca.model.spec.connectivity import definition_of, network_id
from orca.model.spec.service import ServiceSpec

NetworkMembers = Mapping[str, Sequence[ServiceSpec]]
"""The services on each network, by the network's cluster-wide identity."""


def network_members(specs: Iterable[ServiceSpec]) -> NetworkMembers:
    """Group the services of a cluster by network."""
    members: dict[str, list[ServiceSpec]] = {}
    for spec in specs:
        for network in spec.networks:
            members.setdefault(network_id(spec, network), []).append(spec)
    return members


def shared_networks(spec: ServiceSpec, members: NetworkMembers) -> dict[str, str]:
    """Return the networks that a service shares with others: the name in its spec, by cluster-wide identity.

    A network with a name of its own counts even if no other service is on it, because containers outside Orca may be.
    """
    networks = {}
    for network in spec.networks:
        identity = network_id(spec, network)
        has_own_name = definition_of(spec, network).external or identity != f"{spec.project}_{network}"
        if has_own_name or any(member.project != spec.project for member in members.get(identity, ())):
            networks[identity] = network
    return networks
