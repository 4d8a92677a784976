"""Volume groups: the volumes on one node that can only move together, and the replicas that use them."""

from collections.abc import Collection, Iterator, Sequence

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.locations import data_nodes, slots_of
from consensus.state.records.volume_transfers import Replica, Transfer, VolumeRef
from consensus.state.records.volumes import VolumeRecord
from orca.model.ids import NodeId
from orca.model.replicas.allocation import Allocation
from orca.model.volumes.storage import local_volumes


class VolumeGroup(msgspec.Struct, frozen=True, kw_only=True):
    """Volumes on `node` that are connected by a replica that mounts both, or by nested paths."""

    node: NodeId
    volumes: tuple[VolumeRef, ...]
    replicas: tuple[Replica, ...]

    @property
    def volume_ids(self) -> frozenset[str]:
        """The IDs of `volumes`."""
        return frozenset(one.id for one in self.volumes)


def owners(record: VolumeRecord | None) -> list[NodeId]:
    """Return the nodes on which a replica has written to the volume. Each has its own data."""
    return [] if record is None else sorted({home.node for home in record.homes})


def reference(record: VolumeRecord) -> VolumeRef:
    """Return the reference to a recorded volume."""
    return VolumeRef(id=record.id, path=record.path, engine_name=record.engine_name)


def is_inside(path: str, directory: str) -> bool:
    """Return whether the bind path `path` is `directory` or lies below it."""
    return bool(path and directory) and f"{path.rstrip('/')}/".startswith(f"{directory.rstrip('/')}/")


def outermost(volumes: Sequence[VolumeRef]) -> list[VolumeRef]:
    """Return `volumes` without the binds whose files are part of another one."""
    found: list[VolumeRef] = []
    for one in sorted(volumes, key=lambda one: len(one.path)):
        if not any(is_inside(one.path, other.path) for other in found):
            found.append(one)
    return found


def added_volumes(state: ClusterState, transfer: Transfer) -> list[VolumeRef]:
    """Return the volumes that have joined the group of a transfer since it was set up."""
    groups = (one for one in groups_on(state, transfer.source) if one.volume_ids & transfer.volume_ids)
    return [one for group in groups for one in group.volumes if one.id not in transfer.volume_ids]


def group_of(state: ClusterState, volume: str, node: NodeId) -> VolumeGroup | None:
    """Return the group of `volume`, or None if `node` does not own it."""
    return next((group for group in groups_on(state, node) if volume in group.volume_ids), None)


def groups_on(state: ClusterState, node: NodeId) -> Iterator[VolumeGroup]:
    """Yield the groups of all volumes that `node` owns, in the order of their first volume."""
    owned = {name: record for name, record in state.volumes.items() if node in owners(record)}
    mounted = _mounted_by_replica(state, node, owned)
    users: dict[str, list[Replica]] = {name: [] for name in owned}
    for replica, names in mounted.items():
        for name in names:
            users[name].append(replica)
    paths = {name: record.path for name, record in owned.items() if record.path}
    seen: set[str] = set()
    for first in sorted(owned):
        members, waiting = [], [first]
        while waiting:
            name = waiting.pop()
            if name not in seen:
                seen.add(name)
                members.append(name)
                waiting += [other for replica in users[name] for other in mounted[replica]]
                own = paths.get(name, "")
                waiting += [other for other, path in paths.items() if is_inside(path, own) or is_inside(own, path)]
        if members:
            replicas = {one for name in members for one in users[name] if one[0] in state.services}
            volumes = tuple(reference(owned[name]) for name in sorted(members))
            yield VolumeGroup(node=node, volumes=volumes, replicas=tuple(sorted(replicas)))


def _mounted_by_replica(state: ClusterState, node: NodeId, owned: dict[str, VolumeRecord]) -> dict[Replica, list[str]]:
    """Return the volumes in `owned` of each replica that wrote on `node`, runs there or could only run there."""
    found: dict[Replica, list[str]] = {}
    for name, record in owned.items():
        for home in record.homes:
            if home.node == node:
                found.setdefault((home.service, home.slot), []).append(name)
    for one in allocations_using(state, node, owned):
        names = [volume.id for volume in local_volumes(state.spec_of(one), one.slot) if volume.id in owned]
        found.setdefault((one.service, one.slot), []).extend(names)
    projects = {name.partition("/")[0] for name in owned}
    for service in state.services.values():
        for slot in slots_of(service.spec) if service.spec.project in projects else ():
            for volume in local_volumes(service.spec, slot):
                if volume.id in owned and data_nodes(state, service.spec, slot, volume) == {node}:
                    found.setdefault((service.id, slot), []).append(volume.id)
    return found


def allocations_using(state: ClusterState, node: NodeId, volumes: Collection[str]) -> list[Allocation]:
    """Return the allocations on `node` that mount one of `volumes`, whatever their status."""
    # The IDs of volumes and of services both begin with their project, which rules out most allocations cheaply.
    projects = tuple(sorted({volume.partition("/")[0] + "/" for volume in volumes}))
    return [
        one
        for one in state.allocation_table.of_node(node).values()
        if one.service.startswith(projects)
        if any(volume.id in volumes for volume in local_volumes(state.spec_of(one), one.slot))
    ]
