"""Turn a single writable file into data, on the node where an app has written to it."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.commands.volumes import KeepWrittenFile
from consensus.state.queries.services.host_ties import has_explicit_placement
from consensus.state.records.volumes import VolumeHome, VolumeLocation, VolumeRecord
from orca.model.ids import NodeId
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.sources.bundle_labels import unwritten_mounts
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, local_volumes


def keep_written_file(state: ClusterState, command: KeepWrittenFile) -> None:
    """Make the file data in every kept revision, so that no rollback frees the service from it again.

    No template depends on that, so the replicas that have the written file keep running.
    """
    if command.node not in state.nodes:
        return
    for record in state.service_table.of_projects(command.project):
        revisions = tuple(replace(kept, spec=_with_data(kept.spec, command.path)) for kept in record.revisions)
        if revisions == record.revisions:
            continue
        state.services[record.id] = replace(record, revisions=revisions)

        for allocation in state.allocations_of(record.id):
            spec = state.spec_of(allocation)
            for volume in local_volumes(spec, allocation.slot):
                if volume.path == command.path:
                    _settle(state, allocation, volume, command.node)


def _with_data(spec: ServiceSpec, path: str) -> ServiceSpec:
    written = [mount for mount in unwritten_mounts(spec) if mount.source == path]
    mounts = (replace(mount, is_data=True) if mount in written else mount for mount in spec.mounts)
    return replace(spec, mounts=tuple(mounts))


def _settle(state: ClusterState, allocation: Allocation, volume: Volume, writer: NodeId) -> None:
    """Replicas share a bind, so one that runs elsewhere joins the `writer`. If it may not, it keeps its own file."""
    spec = state.spec_of(allocation)
    record = state.volumes.get(volume.id)
    if record is None:
        location = VolumeLocation(node=writer, node_name=state.nodes[writer].name)
        record = VolumeRecord(id=volume.id, homes=(), path=volume.path, locations=(location,))

    is_wanted = allocation.desired is DesiredStatus.RUNNING
    is_bound = is_wanted and not _may_move(spec, allocation.slot)
    if is_wanted and allocation.node != writer and not is_bound:
        state.allocations[allocation.id] = replace(allocation, desired=DesiredStatus.STOPPED)

    others = tuple(home for home in record.homes if (home.service, home.slot) != (spec.id, allocation.slot))
    is_first = others == record.homes
    if not (volume.mount.read_only or spec.is_global) and (is_wanted or (is_first and allocation.node == writer)):
        home = VolumeHome(service=spec.id, slot=allocation.slot, node=allocation.node if is_bound else writer)
        record = replace(record, homes=(*others, home))
    state.volumes[volume.id] = record


def _may_move(spec: ServiceSpec, slot: int) -> bool:
    has_other_data = len(local_volumes(spec, slot)) > 1
    is_placed = spec.is_global or has_explicit_placement(spec) or bool(spec.placement.copies_per_node_max)
    has_host_port = any(port.host_port is not None for port in spec.ports) and spec.replicas > 1
    return not (has_other_data or is_placed or has_host_port or spec.is_job)
