"""Queries about volumes: which nodes hold a replica's data, and which data is lost."""

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import history_command, is_being_restored, lost_volume_command, restore_hold
from consensus.state.queries.replicated_data.lookup import (
    group_of_service,
    groups_failing_over,
    member_groups,
    replicated_data,
)
from consensus.state.queries.volume_transfers import barred_nodes, file_standbys_of
from consensus.state.records.failover import EMPTIED
from consensus.state.records.volumes import VolumeLocation
from consensus.state.schema_changes import SchemaChange
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.replicas.allocation import Allocation
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, local_volumes, pinned_volumes, volume_label


class Loss(msgspec.Struct, frozen=True):
    """Data that replica `slot` needs and that is gone from `location`."""

    volume: Volume
    slot: int
    location: VolumeLocation


def data_nodes(state: ClusterState, spec: ServiceSpec, slot: int, volume: Volume) -> frozenset[NodeId]:
    """Return the nodes where replica `slot` expects `volume`, including lost ones; empty if it may start anywhere.

    A replica returns to where it wrote. An additional replica of a writer expects nothing until it is placed. Any
    other replica joins the services that already write to the volume, or goes to a reserved node.
    """
    record = state.volumes.get(volume.id)
    if record is None:
        return frozenset()
    own = [home for home in record.homes if home.service == spec.id]
    if own and not volume.mount.read_only:
        return frozenset(home.node for home in own if home.slot == slot)
    return frozenset(home.node for home in record.homes) or frozenset(one.node for one in record.locations)


def losses_of(state: ClusterState, spec: ServiceSpec) -> list[Loss]:
    """Return the lost data that keeps replicas of `spec` from starting."""
    found, slots = [], list(slots_of(spec))
    if (group := group_of_service(state, spec.id)) is not None:
        # A lost standby is rebuilt, and a lost owner is replaced if a standby has its writes.
        slots = [] if group.survives_owner() else [group.members[group.owner]]
    for slot in slots:
        for volume in local_volumes(spec, slot):
            record = state.volumes.get(volume.id)
            if record is None or not (lost := record.lost):
                continue
            nodes = lost.keys() & state.nodes.keys() if spec.is_global else data_nodes(state, spec, slot, volume)
            if nodes <= lost.keys():
                found += [Loss(volume, slot, lost[node]) for node in sorted(nodes)]
    return found


def may_reappear(state: ClusterState, loss: Loss, node: NodeId) -> bool:
    """Return whether `node` could have the lost data: a remounted disk, or the same host under a new identity."""
    location, record = loss.location, state.nodes[node]
    if is_being_restored(state, loss.volume.id, node):
        return False
    if location.node in state.nodes:
        return location.node == node
    if record.admitted_at_ms < (location.lost_at_ms or 0) or state.volumes[loss.volume.id].location(node):
        return False
    # Schema 1 kept no fingerprints, and any host may have unrelated files at a bind path.
    return bool(location.fingerprint) or not loss.volume.path or location.node_name == record.name


def slots_of(spec: ServiceSpec) -> range:
    """Return the slots whose volumes a service needs: none without local data, else at least one."""
    return range(max(1, spec.replicas) if local_volumes(spec) else 0)


def describe_losses(state: ClusterState, spec: ServiceSpec) -> str:
    """Describe why `spec` is blocked and how to resolve it; empty if no data is lost."""
    facts = dict.fromkeys(
        f"volume {one.volume.label} "
        + ("is missing on" if one.location.node in state.nodes else "was on the removed node")
        + f" {one.location.node_name}"
        for one in losses_of(state, spec)
    )
    if not facts:
        return ""
    if hold := restore_hold(state, spec.id):
        return hold
    losses, lost = losses_of(state, spec), f"data is lost: {'; '.join(facts)}"
    if (group := group_of_service(state, spec.id)) is not None:
        force = f"`{group.takeover_command(losses[0].volume.id)}`"
        return f"{lost}, and no standby is known to have the latest commits. Go on without them: {force}"
    accept = f"`orca start {display_name(spec.id)} --accept-empty`"
    is_present = all(one.location.node in state.nodes for one in losses)
    restore = history_command(state, losses[0].volume.id)
    if any(one.location.fingerprint == EMPTIED for one in losses):
        history = restore and f". Or bring it back from the project's history: `{restore}`"
        return (
            f"{lost}, because it was emptied. `orca volume ls` shows where its files are; copy them back, "
            f"then {accept}{history}"
        )
    if restore:
        return (
            f"{lost}. Bring it back from the project's history with `{restore}` (--list shows the times), or start "
            f"with whatever is there now: {accept}"
        )
    for loss in losses:
        for replicated in replicated_data(state, (loss.volume.id,), loss.location.node):
            if replicated.successors(state.nodes):
                keep = f". If you put the right files there yourself, {accept} keeps them" if is_present else ""
                command = replicated.takeover_command(loss.volume.id)
                return f"{lost}. Start from its standby, losing later writes: `{command}`{keep}"
    other = "with whatever is there now, which deletes nothing" if is_present else "without the data"
    command = lost_volume_command(state, losses[0].volume.id)
    return f"{lost}. Restore it with `{command}`, or start {other}: {accept}"


def must_have_files(state: ClusterState, volume: str, node: NodeId) -> bool:
    """Return whether `volume` counts as lost when it is empty, because its standby would be the next to go.

    Only the main volume of a group does. The others include directories for sockets and temporary files.
    """
    return any(one.data_at_ms and one.main_volume == volume for one in file_standbys_of(state, (volume,), node))


def describe_replacement(state: ClusterState, volume: str, node: NodeId) -> str:
    """Describe a volume that no longer has its fingerprint on `node`, and how to resolve that."""
    has_standby = any(one.data_at_ms for one in file_standbys_of(state, (volume,), node))
    label = volume_label(volume, state.volumes[volume].path if volume in state.volumes else "")
    way = f"run `orca volume promote {volume}`" if has_standby else "restore a backup"
    if restore := history_command(state, volume):
        way = f"run `{restore}`"
    return (
        f"volume {label} is missing or emptied, or another one has taken its place; {way}, or start its service to see "
        "how to keep the files that are there"
    )


def has_moved_away(state: ClusterState, allocation: Allocation, volume: str) -> bool:
    """Return whether a volume has left the node of an allocation that stayed behind, as a finished job does."""
    record = state.volumes.get(volume)
    homes = () if record is None or state.spec_of(allocation).is_global else record.homes
    return bool(homes) and all(home.node != allocation.node for home in homes)


def has_home_elsewhere(state: ClusterState, allocation: Allocation, spec: ServiceSpec) -> bool:
    """Return whether the replica's data is not, or must not be, on its node, as after a move that it has outlived."""
    if state.schema < SchemaChange.STORAGE or spec.is_global:
        return False
    for volume in pinned_volumes(spec, allocation.slot):
        homes = state.volumes[volume.id].homes if volume.id in state.volumes else ()
        own = (one for one in homes if (one.service, one.slot) == (allocation.service, allocation.slot))
        if any(one.node != allocation.node for one in own):
            return True
        if all(one.node != allocation.node for one in homes) and allocation.node in barred_nodes(state, volume.id):
            return True
    return False


def volumes_on(state: ClusterState, node: NodeId) -> dict[str, list[ServiceId]]:
    """Return the labels of the volumes written on `node`, each with the deployed services that write to it.

    A replicated database's volume is left out if the other members have all of its commits, and so is a volume
    that fails over to standbys with every confirmed write.
    """
    found: dict[str, dict[ServiceId, None]] = {}
    groups = (group for group in member_groups(state) if node in group.members)
    replicated = {
        name for group in groups if group.has_every_write(group.members.keys() - {node}) for name in group.volumes
    }
    protected = (pool for pool in groups_failing_over(state).values() if pool.is_protected)
    replicated.update(name for pool in protected for name in pool.volume_ids)
    for record in state.volumes.values():
        for home in record.homes:
            if home.node == node and node not in record.lost and record.id not in replicated:
                users = found.setdefault(volume_label(record.id, record.path), {})
                service = state.services.get(home.service)
                if service and any(one.id == record.id for one in pinned_volumes(service.spec, home.slot)):
                    users[home.service] = None
    for allocation in state.allocation_table.of_node(node).values():  # global services, and binds before schema 2
        if allocation.service in state.services:
            for volume in pinned_volumes(state.spec_of(allocation), allocation.slot):
                if volume.id not in replicated and not has_moved_away(state, allocation, volume.id):
                    found.setdefault(volume.label, {})[allocation.service] = None
    return {label: sorted(users) for label, users in sorted(found.items())}


def describe_volumes_on(state: ClusterState, node: NodeId) -> tuple[str, ...]:
    """Return one line for each volume that would be lost with `node`."""
    return tuple(
        f"{label}, used by {', '.join(map(display_name, users)) or 'no service'}"
        for label, users in volumes_on(state, node).items()
    )
