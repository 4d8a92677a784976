"""Mark replicas on unresponsive nodes with the age of their last known status. No I/O."""

from collections.abc import Iterable, Mapping

import msgspec

from node.api.caller import Caller
from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState, MemberView
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import AllocationView, ServicesReply, ServiceView, StatusReply


class NodeLiveness(msgspec.Struct, frozen=True):
    """A node's name and how long it has been unresponsive (None if it is responding)."""

    name: str
    silent_ms: int | None
    is_gone: bool = False


def known_nodes(members: Iterable[MemberView]) -> dict[NodeId, NodeLiveness]:
    """Return the Orca nodes among `members`."""
    return {
        one.id: NodeLiveness(
            one.name,
            _silent_ms(one) if one.state.is_gone or one.state is MemberState.SUSPECT else None,
            one.state.is_gone,
        )
        for one in members
        if one.id is not None
    }


def _silent_ms(member: MemberView) -> int:
    return member.state_age_ms if member.heard_age_ms is None else max(member.heard_age_ms, member.state_age_ms)


def mark_replicas(
    replicas: tuple[AllocationView, ...], nodes: Mapping[NodeId, NodeLiveness]
) -> tuple[AllocationView, ...]:
    """Add each replica's node name and how long that node has been unresponsive."""
    return tuple(
        replica
        if (known := nodes.get(replica.node)) is None
        else msgspec.structs.replace(replica, node_name=known.name, silent_ms=known.silent_ms)
        for replica in replicas
    )


def mark_services(services: tuple[ServiceView, ...], nodes: Mapping[NodeId, NodeLiveness]) -> tuple[ServiceView, ...]:
    """Mark the replicas of `services`. A replica on a failed node does not count as ready."""

    def unreachable(replica: AllocationView) -> bool:
        is_counted = replica.is_ready and replica.desired is DesiredStatus.RUNNING
        return is_counted and replica.node in nodes and nodes[replica.node].is_gone

    return tuple(
        msgspec.structs.replace(
            one,
            allocations=mark_replicas(one.allocations, nodes),
            ready=one.ready - sum(map(unreachable, one.allocations)),
        )
        for one in services
    )


def seen_by[R: (StatusReply, ServicesReply)](caller: Caller, members: Iterable[MemberView], reply: R) -> R:
    """Return `reply` with only the projects that `caller` may see, and with stale replicas marked."""
    kept = tuple(one for one in reply.services if caller.can_access(one.project))
    failover = tuple(one for one in reply.failover if caller.can_access(one.project))
    return msgspec.structs.replace(reply, services=mark_services(kept, known_nodes(members)), failover=failover)


def without_ages(services: tuple[ServiceView, ...]) -> tuple[ServiceView, ...]:
    """Zero the ages in `services`, which change constantly, so that watchers can skip unchanged results."""
    return tuple(
        msgspec.structs.replace(
            one,
            allocations=tuple(
                replica if replica.silent_ms is None else msgspec.structs.replace(replica, silent_ms=0)
                for replica in one.allocations
            ),
        )
        for one in services
    )
