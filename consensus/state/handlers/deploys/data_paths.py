"""Keep the data of a server that gets a volume from Orca with its service; see `orca.model.apps.data_paths`."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.services import FormerNodes, RevisionRecord, ServiceRecord, container_key
from orca.model.apps.data_paths import data_path_of, is_covered
from orca.model.spec.service import ContainerImage


def with_data_path_throughout(state: ClusterState, record: ServiceRecord) -> ServiceRecord:
    """Return a service that has just got a new revision, with that one's data path in the earlier ones.

    Otherwise a failed deploy or a rollback would start the server without the data that has moved into the volume.
    The nodes of its present containers are recorded too, because those may still have that data.
    """
    path = data_path_of(record.spec)
    if not path:
        return record
    revisions = tuple(_with_path(revision, path) for revision in record.revisions)

    key = container_key(record.current.template)
    former = record.former_nodes
    replicas = [*state.allocations_of(record.id), *(kept.replica for kept in record.kept)]
    nodes = {replica.node for replica in replicas if container_key(replica.template) != key}
    nodes.update(() if former is None else former.nodes)
    if nodes:
        former = FormerNodes(key=key, nodes=tuple(sorted(nodes)))
    return replace(record, revisions=revisions, former_nodes=former)


def _with_path(revision: RevisionRecord, path: str) -> RevisionRecord:
    source = revision.spec.source
    if not isinstance(source, ContainerImage) or source.data_path:
        return revision
    if is_covered(path, (*source.volumes, *(mount.target for mount in revision.spec.mounts))):
        return revision
    return replace(revision, spec=replace(revision.spec, source=replace(source, data_path=path)))
