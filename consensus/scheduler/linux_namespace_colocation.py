"""Keep a service on the nodes of the services whose namespaces it joins."""

from consensus.state.cluster import ClusterState, ServiceRecord
from orca.model.allocation import Allocation, DesiredStatus
from orca.model.connectivity import joined_namespaces
from orca.model.ids import service_id


def is_left_behind(state: ClusterState, record: ServiceRecord, one: Allocation) -> bool:
    """Return whether a service that `one` joins now runs only on other nodes."""
    for name in joined_namespaces(record.spec).values():
        owners = state.allocation_table.of_service(service_id(record.spec.project, name)).values()
        nodes = {owner.node for owner in owners if owner.desired is DesiredStatus.RUNNING}
        if nodes and one.node not in nodes:
            return True
    return False
