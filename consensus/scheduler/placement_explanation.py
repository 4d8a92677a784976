"""Explain placement decisions to users, on any node, from the same inputs as the planner."""

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import check_node
from consensus.scheduler.planner import placement_blocker
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ServiceRecord
from consensus.state.queries.replicated_data.lookup import failover_group_of, group_of_service
from consensus.state.queries.services.host_ties import home_of, host_tie
from orca.model.ids import NodeId, display_name, singleton_lease
from orca.model.nodes.placement import CopyLeft, CopyReason, NodeVerdict
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder
from orca.model.volumes.storage import local_volumes, pinned_volumes


def node_verdicts(situation: SchedulingContext, fleet: NodeTable, record: ServiceRecord) -> tuple[NodeVerdict, ...]:
    """Return, for each node by name, whether it can take the next replica and why not."""
    replicas = fleet.replica_counts(record.id)
    bounds = situation.colocation.bounds(record.spec, _next_slot(situation, record))
    found = []
    for site in fleet.sites:
        refused = check_node(record.spec, site, fleet.usage(site.id), bounds)
        found.append(
            NodeVerdict(
                node=site.id,
                name=site.facts.name,
                copies=replicas.get(site.id, 0),
                refusal="" if refused is None else refused.reason,
            )
        )
    for node in situation.places.away:
        name = situation.state.nodes[node].name
        found.append(
            NodeVerdict(node=node, name=name, copies=replicas.get(node, 0), refusal="is unreachable", is_alive=False)
        )
    return tuple(sorted(found, key=lambda one: (one.name, one.node)))


def _next_slot(situation: SchedulingContext, record: ServiceRecord) -> int:
    """Return the first slot that needs a replica, or else the first one, which an update would replace."""
    filled = {
        one.slot
        for one in situation.allocations[record.id]
        if one.desired is DesiredStatus.RUNNING
        and one.template == record.current.template
        and one.node not in situation.places.away
        and not situation.places.move_reason(record, one)
    }
    return next((slot for slot in range(record.replicas) if slot not in filled), 0)


def explain_allocations(
    situation: SchedulingContext, fleet: NodeTable, record: ServiceRecord
) -> tuple[CopyReason, ...]:
    """Return the reason for the placement of each of the service's allocations, by slot."""
    return tuple(
        CopyReason(
            allocation=one.id,
            slot=one.slot,
            node=one.node,
            node_name=node_name(situation, one.node),
            reason=explain_allocation(situation, fleet, one),
        )
        for one in situation.state.allocations_of(record.id)
    )


def remaining_on_node(situation: SchedulingContext, fleet: NodeTable, node: NodeId) -> tuple[CopyLeft, ...]:
    """Return the non-terminal allocations on `node`, by service and slot, with what each is waiting for."""
    found = [
        one
        for one in situation.state.allocation_table.of_node(node).values()
        if (status := situation.statuses.get(one.id)) is None or status.phase not in TERMINAL_PHASES
    ]
    return tuple(
        CopyLeft(
            allocation=one.id, service=one.service, slot=one.slot, reason=explain_allocation(situation, fleet, one)
        )
        for one in sorted(found, key=lambda one: (one.service, one.slot, one.id))
    )


def explain_allocation(situation: SchedulingContext, fleet: NodeTable, one: Allocation) -> str:
    """Return why an allocation is staying, waiting or leaving."""
    record = situation.state.services.get(one.service)
    if one.desired is DesiredStatus.STOPPED or record is None:
        return "stops"
    places = situation.places
    if places.waits_for_host(record, one):
        down = "its node's daemon" if one.node in places.away else "Docker on its node"
        return f"may still be running while {down} is down, so it is not replaced: a lone worker must not run twice"
    if one.node in places.away:
        return _explain_unreachable(situation, record, one)
    complaint = places.move_reason(record, one)
    if complaint:
        return f"must move because {complaint}: {explain_pending_move(situation, fleet, record, one)}"
    if one.template != record.current.template:
        return "runs an older revision and " + _explain_outdated(record)
    home, tie = home_of(situation.state, record.spec), host_tie(record.spec)
    if home is not None and tie is not None and home != one.node and not pinned_volumes(record.spec):
        return f"is away from {node_name(situation, home)}, where the service normally {tie.reason}"
    return "is correctly placed" + _explain_lease(situation, record, one)


def _explain_outdated(record: ServiceRecord) -> str:
    """Describe how long an allocation of an older revision keeps serving."""
    if record.rollout.state is RolloutState.FAILED:
        return f"keeps serving because revision {record.current.revision} failed"
    if record.rollout.waits_for is not None:
        return f"serves until {display_name(record.rollout.waits_for)} completes and its replacement is healthy"
    return "stops when its replacement is healthy"


def _explain_lease(situation: SchedulingContext, record: ServiceRecord, one: Allocation) -> str:
    """Describe the allocation's relation to its singleton lease."""
    if record.spec.singleton is None:
        return ""
    held = situation.state.leases.get(singleton_lease(one.service))
    if held is None:
        return "; the lease has no holder yet"
    if held.holder == one.id:
        return f"; holds the lease with fencing token {held.epoch}"
    return f"; waiting for the lease held by {held.holder} on {node_name(situation, held.node)}"


def _explain_unreachable(situation: SchedulingContext, record: ServiceRecord, one: Allocation) -> str:
    at_ms = situation.places.lost_at_ms(record, one)
    if at_ms is None:
        return "its node is unreachable; the service waits for it (disconnect.keep)"
    if situation.now_ms < at_ms:
        return f"its node is unreachable; it will be replaced in {(at_ms - situation.now_ms + 999) // 1000} s"
    return "its node is unreachable; it counts as lost until the node returns"


def explain_pending_move(situation: SchedulingContext, fleet: NodeTable, record: ServiceRecord, one: Allocation) -> str:
    """Describe what an allocation is waiting for before it can move."""
    at_ms = situation.places.drain_deadline_ms(one)
    if at_ms is not None and situation.now_ms >= at_ms:
        return "the deadline has passed, so it is being stopped"
    spec = record.spec
    if spec.is_job:
        return "it is a job and may run to completion"
    if spec.is_global:
        return "a global service already runs on every other node, so it stops"
    bounds = situation.colocation.bounds(spec, one.slot)
    takers = [
        site.facts.name
        for site in fleet.sites
        if site.id != one.node and check_node(spec, site, fleet.usage(site.id), bounds) is None
    ]
    successors = [
        other
        for other in situation.state.allocations_of(record.id)
        if other.slot == one.slot and other.id != one.id and other.desired is DesiredStatus.RUNNING
    ]
    if successors:
        return f"waiting for its replacement on {node_name(situation, successors[-1].node)} to become healthy"
    if record.rollout.state is RolloutState.FAILED and takers:
        return f"the rollout of {display_name(record.id)} has failed; deploy or roll back first"
    if not takers:
        return _explain_no_taker(situation, record, one, placement_blocker(spec, fleet, bounds).reason)
    if effective_order(spec) is UpdateOrder.STOP_FIRST:
        return f"it stops before its replacement starts on {takers[0]}"
    return "waiting for its turn"


def _explain_no_taker(situation: SchedulingContext, record: ServiceRecord, one: Allocation, reason: str) -> str:
    if (group := group_of_service(situation.state, record.id)) is not None:
        is_primary = one.node == group.owner
        return f"it stops once {'a standby has taken over' if is_primary else 'another standby has every commit'}"
    if failover_group_of(situation.state, [volume.id for volume in local_volumes(record.spec, one.slot)]) is not None:
        return "it can move only if its project switches over to a standby"
    node = situation.state.nodes.get(one.node)
    if node is None or node.drain is None or not pinned_volumes(record.spec, one.slot):
        return reason
    return "waiting for its volumes to move" if node.drain.with_volumes else f"{reason}; --with-volumes moves the data"


def node_name(situation: SchedulingContext, node: NodeId) -> str:
    """Return the node's display name."""
    record, site = situation.state.nodes.get(node), situation.places.sites.get(node)
    return record.name if record is not None else site.facts.name if site is not None else str(node)
