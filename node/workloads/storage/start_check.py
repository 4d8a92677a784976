"""Check that a replica is about to start on its own data. No I/O; shared with the simulator."""

from consensus.state.cluster import ClusterState
from node.runtime.volume_identity import is_same_volume
from orca.model.ids import NodeId
from orca.model.storage import Volume


def has_own_data(state: ClusterState, node: NodeId, volume: Volume, found: str) -> bool:
    """Return whether `found` is the volume that `node` recorded. The user may replace files that no service writes."""
    record = state.volumes.get(volume.id)
    return record is None or is_same_volume(
        record.fingerprint(node), found, may_be_replaced=volume.mount.read_only and not record.homes
    )
