"""Look up a service, and the specs and blobs of the revisions that the cluster retains. No I/O."""

from collections.abc import Iterable, Iterator

from consensus.state.cluster import ClusterState, ServiceRecord
from orca.errors import NotFoundError
from orca.model.ids import BlobDigest, ServiceId, display_name
from orca.model.images.pins import image_of
from orca.model.spec.service import ServiceSpec, blobs_of


def retained_specs(state: ClusterState) -> Iterator[ServiceSpec]:
    """Return the container spec of every retained revision, each service's newest first."""
    return (revision.spec for revision in state.retained_revisions() if image_of(revision.spec))


def require_service(state: ClusterState, service: ServiceId) -> ServiceRecord:
    """Return the record of `service`. Raises NotFoundError, which lists only those of its project."""
    record = state.services.get(service)
    if record is None:
        neighbors = sorted(one for one in state.services if one.startswith(f"{service.partition('/')[0]}/"))
        known = ", ".join(map(display_name, neighbors[:10])) or "none"
        raise NotFoundError(f"service {display_name(service)} not found; available: {known}")
    return record


def service_marks(state: ClusterState, services: Iterable[ServiceId]) -> dict[ServiceId, str]:
    """Return a text for each of `services` that exists, which differs once someone has changed or replaced it."""
    records = (state.services[service] for service in services if service in state.services)
    return {record.id: f"{record.created_at_ms} {record.current.revision} {record.is_stopped}" for record in records}


def referenced_blobs(state: ClusterState) -> frozenset[BlobDigest]:
    """Return the blobs that retained revisions reference, including those of removed services."""
    return frozenset(digest for revision in state.retained_revisions() for digest in blobs_of(revision.spec))
