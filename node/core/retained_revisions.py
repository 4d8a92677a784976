"""List the revisions whose images nodes and backups must keep."""

from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from orca.model.image_pin import image_of
from orca.model.spec import ServiceSpec


def retained_specs(state: ClusterState) -> Iterator[ServiceSpec]:
    """Yield the container spec of every retained revision, each service's newest first."""
    for records in (state.services.values(), state.removed.values()):
        for record in records:
            yield from (revision.spec for revision in reversed(record.revisions) if image_of(revision.spec))
