"""Which calls between services are a client's, so that their replies wait for a standby. No I/O."""

from collections.abc import Collection

from orca.model.connectivity import definition_of, network_id
from orca.model.ids import ProjectName, ServiceId
from orca.model.spec import ServiceSpec


def is_client_of(caller: ServiceSpec, project: ProjectName) -> bool:
    """Return whether `caller` can pass a reply from `project` on without that project's output being held."""
    return caller.project != project or caller.is_tunnel


def open_networks(specs: Collection[ServiceSpec]) -> dict[ServiceId, frozenset[str]]:
    """Return the networks on which clients may call each service that fails over. `specs` are those of the cluster.

    A network with a name of its own counts even if no other service is on it, because containers outside Orca may be.
    """
    protected = [spec for spec in specs if spec.fails_over and not spec.is_tunnel]
    if not protected:
        return {}

    members: dict[str, list[ServiceSpec]] = {}
    for spec in specs:
        for network in spec.networks:
            members.setdefault(network_id(spec, network), []).append(spec)

    found = {}
    for spec in protected:
        networks = set()
        for network in spec.networks:
            identity = network_id(spec, network)
            is_shared = definition_of(spec, network).external or identity != f"{spec.project}_{network}"
            if is_shared or any(is_client_of(member, spec.project) for member in members[identity]):
                networks.add(identity)
        if networks:
            found[spec.id] = frozenset(networks)
    return found
