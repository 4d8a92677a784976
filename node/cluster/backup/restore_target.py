"""Choose the node to which a lost volume is restored. No I/O."""

from consensus.state.cluster import ClusterState
from consensus.state.volume_queries import data_nodes, losses_of
from consensus.state.volume_records import VolumeRecord
from orca.errors import ConflictError, NotFoundError
from orca.model.ids import NodeId
from orca.model.storage import pinned_volumes


def replaced_node(record: VolumeRecord, target: NodeId) -> NodeId | None:
    """Return the node whose lost data a restore to `target` replaces: itself, else that of the lowest slot."""
    lost = record.lost
    if target in lost:
        return target
    if any(home.node == target for home in record.homes):
        return None
    return next((home.node for home in sorted(record.homes, key=lambda one: one.slot) if home.node in lost), None)


def restore_target(state: ClusterState, record: VolumeRecord, on: str | None, here: NodeId) -> NodeId:
    """Return the node named `on`; by default the node with the replica's other data, else `here`.

    Raises NotFoundError for an unknown node, ConflictError if the replica could never start there.
    """
    if on is None:
        if any(home.node not in record.lost for home in record.homes):
            raise ConflictError(f"volume {record.id} is lost on one node and intact on another", hint="add `--on NODE`")
        candidates = _companion_nodes(state, record, here) or record.lost.keys() & state.nodes.keys()
        return min(candidates, default=here)
    target = next((node for node, one in state.nodes.items() if on in {node, one.name}), None)
    if target is None:
        names = ", ".join(sorted(one.name for one in state.nodes.values()))
        raise NotFoundError(f"node {on[:80]!r} not found; available nodes: {names}")
    required = _companion_nodes(state, record, target)
    if required and target not in required:
        name = state.nodes[min(required)].name
        raise ConflictError(
            f"the service that needs {record.id} has its other data on {name}", hint=f"use `--on {name}`"
        )
    return target


def _companion_nodes(state: ClusterState, record: VolumeRecord, target: NodeId) -> set[NodeId]:
    """Return the nodes that hold the intact volumes of the replicas affected by a restore to `target`."""
    replaced = replaced_node(record, target)
    return {
        node
        for service in state.services.values()
        for loss in losses_of(state, service.spec)
        if loss.volume.id == record.id and loss.location.node == replaced
        for other in pinned_volumes(service.spec, loss.slot)
        for node in data_nodes(state, service.spec, loss.slot, other)
        if node not in state.volumes[other.id].lost and node in state.nodes
    }
