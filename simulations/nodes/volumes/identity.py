"""Record the fingerprints of a simulated node's volumes and check them, as `volume_monitor` and `mounts` do."""

from typing import Final

from consensus.state.commands import ConfirmVolume, ReportMissingVolume
from consensus.state.queries.volumes.locations import has_moved_away
from node.app_data.volumes.start_check import has_own_data
from node.workloads.reconciler.events_and_effects import Assignment
from orca.errors import OrcaError
from orca.model.replicas.allocation import DesiredStatus
from orca.model.volumes.storage import pinned_volumes
from simulations.nodes.volumes.context import Steps, TransferContext
from simulations.nodes.volumes.databases import volumes_written_by

MONITOR_S: Final = 0.5


def start_refusal(context: TransferContext, assignment: Assignment) -> str:
    """Return why a replica must not start, and report the loss; empty if it has its data."""
    allocation, state = assignment.allocation, context.state
    for volume in pinned_volumes(assignment.spec, allocation.slot):
        is_lost = volume.id in state.volumes and context.node in state.volumes[volume.id].lost
        if is_lost or not has_own_data(state, context.node, volume, context.disk.fingerprint(volume.id)):
            report = ReportMissingVolume(at_ms=context.daemon.wall(), volume=volume.id, allocation=allocation.id)
            context.daemon.replica.propose(report, lambda _: None)
            return f"volume {volume.id} is missing on this node"
    return ""


def record_fingerprints(context: TransferContext) -> Steps[None]:
    """Record the volumes of running replicas that have no fingerprint yet."""
    while True:
        yield MONITOR_S
        for volume in _unrecorded(context):
            try:
                yield from context.read_barrier()
            except OrcaError:
                break
            if volume in _unrecorded(context):
                found, now = context.disk.fingerprint(volume), context.daemon.wall()
                command = ConfirmVolume(at_ms=now, volume=volume, node=context.node, fingerprint=found)
                context.daemon.replica.propose(command, lambda _: None)


def _unrecorded(context: TransferContext) -> list[str]:
    state = context.state
    return [
        volume
        for container in context.databases.users(state.volumes)
        if (one := state.allocations.get(container.allocation)) is not None and one.desired is DesiredStatus.RUNNING
        for volume in volumes_written_by(container)
        if not state.volumes[volume].fingerprint(context.node) and not has_moved_away(state, one, volume)
    ]
