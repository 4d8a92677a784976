"""What a spec or a replica's status says about replicating its own data, whichever kind of database it is."""

from orca.model.postgres import PostgresRole
from orca.model.replicas.allocation import AllocationStatus
from orca.model.spec.service import ServiceSpec


def replicates_itself(spec: ServiceSpec) -> bool:
    """Return whether each replica keeps its own copy of the data, and reaches the others at their cluster addresses."""
    return spec.postgres is not None


def serves_as_owner(status: AllocationStatus) -> bool:
    """Return whether the replica reports that it is the member that accepts writes."""
    return status.postgres is not None and status.postgres.role is PostgresRole.PRIMARY


def replication_refusal(status: AllocationStatus) -> str:
    """Return why the replica cannot become a member with this revision; empty if nothing says so."""
    if status.postgres is None or not status.postgres.is_refused:
        return ""
    return status.postgres.problem or "replication could not be set up"
