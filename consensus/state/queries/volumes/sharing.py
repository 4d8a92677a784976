"""Decide whether the replicas of a service use one copy of a volume, and find volumes that are split.

`apply` must not use this module: its rules may change between releases without a new schema.
"""

import enum
from collections.abc import Iterator

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import group_of_service
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.volumes import VolumeHome, VolumeRecord
from orca.model.ids import NodeId, display_name
from orca.model.replicas.replication import replicates_itself
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, local_volumes, pinned_volumes, volume_label
from orca.model.volumes.use import expects_one_host, is_database_volume, uses_replica_number


class Sharing(enum.Enum):
    """The data that an additional replica gets."""

    COMMON = "common"
    """The same files, on the same node."""
    SEPARATE = "separate"
    """Whatever its own node has, which is nothing at first."""
    EXCLUSIVE = "exclusive"
    """None, so it must not start: the files are those of a database."""


def sharing_of(state: ClusterState, spec: ServiceSpec, volume: Volume) -> Sharing:
    """Return how the replicas of `spec` use a volume that they write to."""
    is_replicated = replicates_itself(spec) or group_of_service(state, spec.id) is not None
    if volume.kind is VolumeKind.IMAGE or spec.is_global or is_replicated:
        return Sharing.SEPARATE
    is_one_per_node = spec.placement.copies_per_node_max == 1
    if is_database_volume(spec, volume) and not spec.is_job:
        is_cluster = is_one_per_node or not (expects_one_host(spec) or _began_with_one_copy(state, spec, volume))
        has_own_files = uses_replica_number(spec) or (is_cluster and not volume.mount.shared)
        return Sharing.SEPARATE if has_own_files else Sharing.EXCLUSIVE
    if expects_one_host(spec):
        is_common = not is_one_per_node or _has_other_users(state, spec, volume)
    elif is_one_per_node or spec.placement.spread or uses_replica_number(spec):
        is_common = False
    else:
        is_common = _began_with_one_copy(state, spec, volume) or _has_other_users(state, spec, volume)
    return Sharing.COMMON if is_common else Sharing.SEPARATE


def _began_with_one_copy(state: ClusterState, spec: ServiceSpec, volume: Volume) -> bool:
    """Old revisions are forgotten, but by then the homes show that several replicas use one copy."""
    record, homes = state.services.get(spec.id), homes_of(state, spec, volume)
    if spec.scale is not None or (record is not None and record.revisions[0].spec.replicas <= 1):
        return True
    return len(homes) > 1 and len({home.node for home in homes}) == 1


def _has_other_users(state: ClusterState, spec: ServiceSpec, volume: Volume) -> bool:
    return any(
        mounted.id == volume.id
        for other in state.services.values()
        if other.spec.project == spec.project
        and other.id != spec.id
        and not (is_run(other.spec) or other.spec.is_global)
        for mounted in local_volumes(other.spec)
    )


def homes_of(state: ClusterState, spec: ServiceSpec, volume: Volume) -> list[VolumeHome]:
    """Return where the replicas of `spec` have written to `volume`, by slot."""
    homes = state.volumes[volume.id].homes if volume.id in state.volumes else ()
    return sorted((home for home in homes if home.service == spec.id), key=lambda home: home.slot)


def common_volumes(state: ClusterState, spec: ServiceSpec) -> list[Volume]:
    """Return the local volumes that all replicas of `spec` write to together."""
    return [volume for volume in pinned_volumes(spec) if sharing_of(state, spec, volume) is Sharing.COMMON]


def main_node(record: VolumeRecord) -> NodeId:
    """Return the node of the copy that counts in a split volume: the oldest one of a first replica."""
    return min(record.homes, key=lambda home: home.slot).node


def is_split(state: ClusterState, record: VolumeRecord) -> bool:
    """Return whether several nodes have their own copy of a volume that its writers expect to exist once."""
    if len(owners(record)) < 2:
        return False
    writers = {home.service for home in record.homes} & state.services.keys()
    specs = [state.services[service].spec for service in sorted(writers)]
    modes = [
        sharing_of(state, spec, volume)
        for spec in specs
        for volume in pinned_volumes(spec)
        if volume.id == record.id and not is_run(spec)
    ]
    return bool(modes) and Sharing.SEPARATE not in modes


def holder_name(state: ClusterState, record: VolumeRecord, node: NodeId) -> str:
    """Return the name of a node that has or had the volume, even if the node was removed."""
    if node in state.nodes:
        return state.nodes[node].name
    location = record.location(node)
    return str(node) if location is None else location.node_name


def describe_split(state: ClusterState, record: VolumeRecord) -> tuple[str, str]:
    """Return a statement about a split volume, to follow its name, and how to resolve the split."""
    main = main_node(record)
    others = [node for node in owners(record) if node != main]
    copies = []
    for node in (main, *others):
        homes = (home for home in record.homes if home.node == node and home.service in state.services)
        users = ", ".join(f"{display_name(home.service)}.{home.slot + 1}" for home in homes)
        copies.append(f"{holder_name(state, record, node)} ({'lost' if node in record.lost else users or 'unused'})")
    problem = f"is split into separate copies on {' and '.join(copies)}"
    extra = main if main in record.lost else others[0]
    name = holder_name(state, record, extra)
    removal = f"`orca volume rm {record.id} --from {name}`"
    if extra in record.lost:
        return problem, f"restore the lost copy from a backup, or give up its files with {removal}"
    return problem, (
        f"save the files that only {name} has (`orca cp`, or `orca backup volume {record.id} FILE --on {name}`), then "
        f"delete that copy with {removal}"
    )


def split_warnings(state: ClusterState, spec: ServiceSpec) -> Iterator[str]:
    """Describe each split volume that `spec` mounts."""
    for volume in local_volumes(spec):
        record = state.volumes.get(volume.id)
        if record is not None and is_split(state, record):
            problem, fix = describe_split(state, record)
            yield f"volume {volume_label(record.id, record.path)} {problem}; {fix}"
