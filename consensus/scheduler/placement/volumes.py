"""Place replicas where their data is.

A replica on another node would start with an empty volume, which is worse than not starting. The state records where
each slot wrote (`consensus.state.queries.volumes.locations`), even after its service is removed. If that data is lost,
no node is feasible until the user restores it or accepts an empty volume. An additional replica gets its data according
to `consensus.state.queries.volumes.sharing`.

A replica that a move has stopped starts again even on a cordoned or draining node: otherwise a failed move would leave
it down.
"""

from collections.abc import Collection, Sequence

from consensus.scheduler.placement.feasible import AllowedNodes
from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.interface import MemberGroup
from consensus.state.queries.replicated_data.lookup import failover_group_of, group_of_volumes
from consensus.state.queries.volume_transfers import barred_nodes
from consensus.state.queries.volumes.locations import data_nodes
from consensus.state.queries.volumes.sharing import Sharing, common_volumes, homes_of, is_split, main_node, sharing_of
from orca.model.ids import NodeId, display_name
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.replicas.replication import replicates_itself
from orca.model.sources.bundle_labels import bundle_labels
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import ContainerImage, ServiceSpec
from orca.model.volumes.storage import Volume, VolumeKind, local_volumes, pinned_volumes, written_volumes
from orca.model.volumes.use import is_database_volume, uses_replica_number


def volume_bounds(state: ClusterState, spec: ServiceSpec, slot: int) -> AllowedNodes | None:
    """Return the nodes that have the data of replica `slot` of `spec`, or None if it may start anywhere."""
    volumes = [volume.id for volume in local_volumes(spec, slot)]
    if (group := group_of_volumes(state, volumes)) is not None:
        return _member_bounds(group, spec, slot)
    bounds = _recorded_bounds(state, spec, slot)
    if (pool := failover_group_of(state, volumes)) is None:
        return bounds
    if bounds is not None and pool.owner not in bounds.nodes:
        return AllowedNodes(frozenset(), bounds.reason)
    # Stopping the replicas is a step of every change to the pool, so a cordon must not keep them from starting again.
    owner = state.nodes.get(pool.owner)
    has_deadline = owner is not None and owner.drain is not None and owner.drain.deadline_at_ms is not None
    reason = f"does not own the volumes of {pool.project}: {_describe_location(state, frozenset({pool.owner}))}"
    return AllowedNodes(frozenset({pool.owner}), reason, ignores_cordon=not has_deadline)


def _recorded_bounds(state: ClusterState, spec: ServiceSpec, slot: int) -> AllowedNodes | None:
    for volume in _new_volumes(state, spec, slot) if slot else ():
        if sharing_of(state, spec, volume) is Sharing.EXCLUSIVE:
            return AllowedNodes(frozenset(), f"cannot run a second server for the database in volume {volume.label}")
    allowed: frozenset[NodeId] | None = None
    reasons = []
    barred = {
        home.node: f"has the database of another replica (volume {volume.label})"
        for volume in _new_volumes(state, spec, slot)
        if _needs_own_node(spec, volume)
        for home in homes_of(state, spec, volume)
    }
    for volume in local_volumes(spec, slot):
        record = state.volumes.get(volume.id)
        lost = frozenset(() if record is None else record.lost)
        if spec.is_global:
            nodes = frozenset(state.nodes if lost else ())
        elif record is None:
            nodes = _untracked_nodes(state, spec, slot, volume)
        else:
            nodes = _tracked_nodes(state, spec, slot, volume)
        barred |= {node: f"{why} (volume {volume.label})" for node, why in barred_nodes(state, volume.id).items()}
        if nodes:
            nodes -= lost
            allowed = nodes if allowed is None else allowed & nodes
            reasons.append(f"volume {volume.label}: {_describe_location(state, nodes)}")
    if allowed is None and not barred:
        return None
    is_restart = allowed is not None and any((spec.id, slot) in one.restarts for one in state.volume_moves.values())
    reason = f"does not have the data of {', or of '.join(reasons)}"
    candidates = frozenset(state.nodes) if allowed is None else allowed
    if excluded := sorted(candidates & barred.keys() & state.nodes.keys()):
        reason = f"cannot open the data: {state.nodes[excluded[0]].name} {barred[excluded[0]]}"
    ignores_cordon = is_restart or _returns_to_written_files(state, spec, slot, allowed or ())
    return AllowedNodes(candidates.difference(barred), reason, ignores_cordon)


def _returns_to_written_files(state: ClusterState, spec: ServiceSpec, slot: int, nodes: Collection[NodeId]) -> bool:
    """Return whether only single files tie the replica to `nodes`, and no deadline of a drain keeps it away.

    An app may first write such a file as a drain stops it. The drain would have left it running, had it known.
    """
    labelled = bundle_labels(spec)
    volumes = pinned_volumes(spec, slot)
    if not nodes or not volumes or any(volume.mount.target not in labelled for volume in volumes):
        return False
    drains = (state.nodes[node].drain for node in nodes if node in state.nodes)
    return all(drain is None or drain.deadline_at_ms is None for drain in drains)


def bounds_after(
    state: ClusterState, spec: ServiceSpec, slot: int, bounds: AllowedNodes | None, placed: Sequence[Allocation]
) -> AllowedNodes | None:
    """Narrow `bounds` by the replicas that the same plan has `placed`, whose homes the state does not have yet."""
    if not placed or not pinned_volumes(spec):
        return bounds
    new_volumes = _new_volumes(state, spec, slot)
    nodes = frozenset(state.nodes) if bounds is None else bounds.nodes
    for volume in common_volumes(state, spec):
        if volume in new_volumes and (bounds is None or len(nodes) > 1):
            first = frozenset({placed[0].node})
            reason = f"does not have the data of volume {volume.label}: {_describe_location(state, first)}"
            return AllowedNodes(first if bounds is None else first & nodes, reason)
    if any(_needs_own_node(spec, volume) for volume in new_volumes) and nodes:
        return AllowedNodes(nodes - {other.node for other in placed}, "has the database of another replica")
    return bounds


def _new_volumes(state: ClusterState, spec: ServiceSpec, slot: int) -> list[Volume]:
    """Return the named volumes and binds to which replica `slot` has no recorded writes."""
    if spec.is_global or replicates_itself(spec):
        return []
    return [
        volume
        for volume in written_volumes(spec, slot)
        if volume.kind is not VolumeKind.IMAGE and all(home.slot != slot for home in homes_of(state, spec, volume))
    ]


def _needs_own_node(spec: ServiceSpec, volume: Volume) -> bool:
    """A server that knows its replica number may use a subdirectory of its own."""
    return is_database_volume(spec, volume) and not (spec.is_job or volume.mount.shared or uses_replica_number(spec))


def _tracked_nodes(state: ClusterState, spec: ServiceSpec, slot: int, volume: Volume) -> frozenset[NodeId]:
    """Locate a recorded volume. A replica returns to its own copy; a new one joins the main copy if it is shared."""
    nodes, record = data_nodes(state, spec, slot, volume), state.volumes[volume.id]
    if len(nodes) > 1 and is_split(state, record):
        return frozenset({main_node(record)})
    if not nodes and record.homes and sharing_of(state, spec, volume) is Sharing.COMMON:
        return frozenset({homes_of(state, spec, volume)[0].node})
    return nodes


def _member_bounds(group: MemberGroup, spec: ServiceSpec, slot: int) -> AllowedNodes:
    """A copy of a replicated database is opened only by its member, and the primary's also by a one-off run."""
    name = display_name(group.service)
    if group.is_member(spec):
        nodes = frozenset(node for node, own in group.members.items() if own == slot)
        return AllowedNodes(nodes, "does not have this member's copy", ignores_cordon=True)
    if is_run(spec):
        return AllowedNodes(frozenset({group.owner}), f"does not have the primary of {name}")
    return AllowedNodes(frozenset(), f"cannot open the data of {name} until that has a primary; deploy it again first")


def _untracked_nodes(state: ClusterState, spec: ServiceSpec, slot: int, volume: Volume) -> frozenset[NodeId]:
    """Locate an unrecorded volume: with the replica being replaced, or with other services that mount it."""
    if volume.mount.read_only:
        return frozenset()
    for one in reversed(state.allocations_of(spec.id)):
        if one.slot == slot and _may_have(state.spec_of(one), volume):
            return frozenset({one.node})
    nodes: set[NodeId] = set()
    for other in state.services.values():
        if other.spec.project == spec.project and other.id != spec.id and _mounts(other.spec, volume):
            placed = state.allocation_table.of_service(other.id).values()
            nodes.update(one.node for one in placed if one.desired is DesiredStatus.RUNNING)
            nodes.update(node for one in local_volumes(other.spec) for node in data_nodes(state, other.spec, 0, one))
    return frozenset(nodes & state.nodes.keys())


def _may_have(spec: ServiceSpec, volume: Volume) -> bool:
    if volume.kind is VolumeKind.IMAGE:
        return isinstance(spec.source, ContainerImage) and not spec.source.digest
    return _mounts(spec, volume)


def _mounts(spec: ServiceSpec, volume: Volume) -> bool:
    return any(one.source == volume.mount.source for one in spec.mounts)


def _describe_location(state: ClusterState, nodes: frozenset[NodeId]) -> str:
    names = sorted(state.nodes[one].name if one in state.nodes else str(one) for one in nodes)
    return f"it is on {', '.join(names[:3])}" if names else "it is lost"
