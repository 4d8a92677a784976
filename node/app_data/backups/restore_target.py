"""Choose the node to which a lost or removed volume is restored. No I/O."""

import re
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.lookup import failover_group_of
from consensus.state.queries.updates.status import is_shut
from consensus.state.queries.volumes.locations import data_nodes, losses_of
from consensus.state.records.failover import EMPTIED, FailoverPhase
from consensus.state.records.volumes import VolumeRecord
from node.runtime.volume_identity import is_same_volume
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model.ids import NodeId, ProjectName, ServiceName
from orca.model.spec.service import ContainerImage, MountKind, MountSpec, RuntimeKind, ServiceSpec
from orca.model.volumes.storage import pinned_volumes, volumes_of

_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_DERIVED_NAME: Final = re.compile(r".*-[0-9a-f]{8}")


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
    if on is None and (pool := failover_group_of(state, (record.id,))) is not None and pool.owner in state.nodes:
        return pool.owner
    if on is None:
        if any(home.node not in record.lost for home in record.homes):
            raise ConflictError(f"volume {record.id} is lost on one node and intact on another", hint="add `--on NODE`")
        candidates = _companion_nodes(state, record, here) or record.lost.keys() & state.nodes.keys()
        return min(candidates, default=here)
    target = named_node(state, on)
    required = _companion_nodes(state, record, target)
    if required and target not in required:
        name = state.nodes[min(required)].name
        raise ConflictError(
            f"the service that needs {record.id} has its other data on {name}", hint=f"use `--on {name}`"
        )
    return target


def check_pooled_target(state: ClusterState, volume: str, node: NodeId, found: str) -> None:
    """Raise ConflictError if `volume` fails over, and the fingerprint `found` on `node` is not of its live data."""
    if (group := failover_group_of(state, (volume,))) is None:
        return
    if is_shut(state, group.project):
        raise ConflictError(f"{group.project} is being updated", hint="try again once `orca updates` shows the end")
    if group.owner != node:
        raise ConflictError(f"volume {volume} fails over, and this node is not its owner", hint="see `orca status`")
    recorded = state.volumes[volume].fingerprint(node) if volume in state.volumes else ""
    is_mounted = recorded == EMPTIED or is_same_volume(recorded, found)
    if group.phase is not FailoverPhase.SERVING or group.change is not None or not is_mounted:
        raise ConflictError(
            f"volume {volume} is not mounted from its failover pool", hint="try again when `orca status` shows it ready"
        )


def named_node(state: ClusterState, name: str) -> NodeId:
    """Return the node with this name or ID. Raises NotFoundError."""
    found = next((node for node, one in state.nodes.items() if name in {node, one.name}), None)
    if found is None:
        names = ", ".join(sorted(one.name for one in state.nodes.values()))
        raise NotFoundError(f"node {name[:80]!r} not found; available nodes: {names}")
    return found


def check_creatable(project: ProjectName, volume: str, storage: str) -> None:
    """Raise InvalidRequestError unless a volume that the cluster does not know can be created as `storage`."""
    if not _NAME.fullmatch(project) or not _NAME.fullmatch(volume):
        raise InvalidRequestError(f"invalid volume name {f'{project}/{volume}'[:120]!r}: use letters, digits and _.-")
    if storage == "unknown" and _DERIVED_NAME.fullmatch(volume):
        raise InvalidRequestError(
            f"this backup is from an older release and does not say whether {project}/{volume} is a bind mount",
            hint="deploy its service, stop it, and restore with --overwrite",
        )
    if storage in {"unknown", *(one.value for one in RuntimeKind)}:
        return
    mount = MountSpec(target="/", kind=MountKind.BIND, source=storage)
    binds = volumes_of(ServiceSpec(name=ServiceName("restore"), source=ContainerImage(image="none"), mounts=(mount,)))
    if not storage.startswith("/") or "\0" in storage or [one.name for one in binds] != [volume]:
        raise InvalidRequestError(
            f"cannot create volume {volume} as {storage[:200]!r}: use docker, wasm or the host path of that bind mount"
        )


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
