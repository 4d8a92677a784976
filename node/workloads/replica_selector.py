"""Select replicas by service, allocation ID or project. No I/O."""

import msgspec

from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, split_service_id
from orca.model.replicas.allocation import Allocation


class ReplicaSelector(msgspec.Struct, frozen=True, kw_only=True):
    """A filter on replicas. An unset field matches everything."""

    service: ServiceId | None = None
    allocation: AllocationId | None = None
    projects: tuple[ProjectName, ...] = ()

    def matches(self, replica: Allocation) -> bool:
        """Return whether `replica` matches."""
        return (
            (self.allocation is None or replica.id == self.allocation)
            and (self.service is None or replica.service == self.service)
            and self.allows_service(replica.service)
        )

    def allows_service(self, service: ServiceId) -> bool:
        """Return whether `service` is in one of the selected projects."""
        return not self.projects or split_service_id(service)[0] in self.projects


class PlacedReplica(msgspec.Struct, frozen=True, kw_only=True):
    """A replica and its assigned node. `is_started` is true once it is known to have run."""

    allocation: AllocationId
    service: ServiceId
    slot: int
    node: NodeId
    is_started: bool
