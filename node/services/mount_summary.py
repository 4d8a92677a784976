"""Describe mounts and public ports for `orca plan`. Never blocks."""

from msgspec.structs import replace

from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.locations import data_nodes, losses_of, slots_of
from node.core.ingress.published_ports import public_ports, unrouted_port
from orca.model.deploys.plans import MountPlan, ServicePlan
from orca.model.ids import NodeId
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import image_mounts, local_volumes, volumes_of


def with_mounts(state: ClusterState, plan: ServicePlan, spec: ServiceSpec) -> ServicePlan:
    """Return `plan` with its update order, its public ports, and whether and where each mount is pinned."""
    volumes = {one.mount.target: one for one in volumes_of(spec)}
    pinned = _pinned_nodes(state, plan, spec)
    losses = losses_of(state, spec)
    mounts = []
    for mount in (*spec.mounts, *image_mounts(spec, 0)):
        volume = volumes.get(mount.target)
        names = {one.location.node_name for one in losses if one.volume.mount.target == mount.target}
        if names:
            handling = "lost"
        elif mount.target in pinned:
            handling, names = "pinned", {state.nodes[node].name for node in pinned[mount.target] if node in state.nodes}
        else:
            handling = "shipped" if mount.content else "shared" if mount.shared else "unpinned"
        mounts.append(
            MountPlan(
                target=mount.target,
                kind=mount.kind.value if volume is None else volume.kind.value,
                source=mount.source,
                handling=handling,
                nodes=tuple(sorted(names)),
                volume="" if volume is None else volume.id,
            )
        )
    return replace(
        plan,
        mounts=tuple(mounts),
        stops_first=effective_order(spec) is UpdateOrder.STOP_FIRST,
        public_ports=public_ports(state, spec),
        unrouted_port=unrouted_port(spec),
    )


def _pinned_nodes(state: ClusterState, plan: ServicePlan, spec: ServiceSpec) -> dict[str, set[NodeId]]:
    """Return the nodes that have or would get the data, by mount target."""
    placed = {one.node for one in plan.placements if one.node is not None}
    found: dict[str, set[NodeId]] = {}
    for slot in slots_of(spec):
        for volume in local_volumes(spec, slot):
            nodes = data_nodes(state, spec, slot, volume)
            if nodes or not (volume.mount.read_only and volume.path):
                found.setdefault(volume.mount.target, set()).update(nodes or placed)
    return found
