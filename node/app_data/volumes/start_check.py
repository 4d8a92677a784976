"""Check that a replica is about to start on its own data. No I/O; shared with the simulator."""

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.locations import must_have_files
from consensus.state.records.failover import UNATTACHED
from node.runtime.volume_identity import Fingerprint, is_same_volume
from orca.model.ids import NodeId
from orca.model.volumes.storage import Volume


def has_own_data(state: ClusterState, node: NodeId, volume: Volume, found: str) -> bool:
    """Return whether `found` is the volume that `node` recorded. The user may replace files that no service writes."""
    if is_emptied(state, node, volume.id, found):
        return False
    record = state.volumes.get(volume.id)
    return record is None or is_same_volume(
        record.fingerprint(node), found, may_be_replaced=volume.mount.read_only and not record.homes
    )


def is_changing_place(state: ClusterState, node: NodeId, volume: Volume, expected: str) -> bool:
    """Return whether the failover pool, and not a loss, explains why the volume is not the `expected` one."""
    group, record = state.failover.get(volume.project), state.volumes.get(volume.id)
    if group is None or record is None or volume.id not in group.claimed_ids:
        return False
    return volume.id in group.closed_ids or expected == UNATTACHED or record.fingerprint(node) != expected


def is_emptied(state: ClusterState, node: NodeId, volume: str, found: str) -> bool:
    """Return whether `found` has none of the files that its standby has."""
    return Fingerprint.parse(found).is_empty and must_have_files(state, volume, node)
