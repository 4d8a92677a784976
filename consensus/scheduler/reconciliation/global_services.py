"""Reconcile a global service: one allocation on every eligible node.

Eligibility depends on static properties (runtime, placement, size, operator settings), not on free capacity: a full
node still needs its allocation, and the service reports why it is blocked. A joining node gets an allocation; a drained
node loses its own, with no replacement elsewhere. A new revision rolls out node by node, leaving at most
`max_unavailable` nodes without a healthy allocation (one, if that is 0 and old and new cannot run side by side).

A current allocation never stops because its node is unreachable or reports less hardware: it has nowhere to move.
"""

from collections.abc import Collection, Iterable, Mapping
from itertools import chain

from consensus.scheduler.context import SchedulingContext, earliest, next_change
from consensus.scheduler.placement.feasible import check_static_fit
from consensus.scheduler.placement.node_snapshot import NodeSnapshot, snapshot_nodes
from consensus.scheduler.placement.relocation_policy import PlacementStatus
from consensus.scheduler.reconciliation.allocation_health import is_healthy, is_spent, next_healthy_at
from consensus.scheduler.reconciliation.dependencies import pending_prerequisite, unmet_dependency
from consensus.scheduler.reconciliation.reconcile import ReconcileResult
from consensus.scheduler.reconciliation.restarts import find_restarts
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.queries.kept_containers import keepable_replicas, kept_containers
from orca.model.ids import AllocationId, NodeId
from orca.model.nodes.facts import NodeAvailability, NodeFacts
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder


def reconcile_global(situation: SchedulingContext, record: ServiceRecord) -> ReconcileResult:
    """Return the changes that the global service `record` needs now."""
    replicas = situation.allocations.get(record.id) or []
    statuses = situation.statuses
    current: dict[NodeId, Allocation] = {}
    outdated: dict[NodeId, list[Allocation]] = {}
    stops: list[AllocationId] = []
    forgets: list[AllocationId] = []
    busy: set[NodeId] = set()
    kept = [container.replica for container in kept_containers(situation.state, record)]
    restarting = keepable_replicas(situation.state, record, replicas)
    nodes = _wanted_nodes(record, replicas, situation.places.sites.values(), (*kept, *restarting))
    for one in sorted(replicas, key=lambda one: -one.created_at_ms):
        ended = (status := statuses.get(one.id)) is not None and status.phase in TERMINAL_PHASES
        standing = situation.places.classify(record, one, may_go=lambda: True)
        if one.desired is DesiredStatus.STOPPED:
            forgets += [one.id] if ended else []
            busy |= set() if ended or standing is PlacementStatus.LOST else {one.node}
        elif standing in {PlacementStatus.LOST, PlacementStatus.SILENT}:
            continue  # it keeps running there, or is placed again when the node returns
        elif record.is_stopped or standing is not PlacementStatus.THERE or is_spent(status, record.spec):
            stops.append(one.id)
        elif one.node not in nodes:
            # A restarted node lacks its runtimes and GPUs until it has found them again.
            stops += [one.id] if one.template != record.current.template else []
        elif one.template != record.current.template:
            outdated.setdefault(one.node, []).append(one)
        elif one.node in current:
            stops.append(one.id)
        else:
            current[one.node] = one
    well = [one for one in current.values() if is_healthy(statuses.get(one.id), record.spec, situation.now_ms)]
    wait = pending_prerequisite(record) or (unmet_dependency(situation, record) if nodes and not current else None)
    stopping = (replica for replica in replicas if replica.desired is DesiredStatus.STOPPED)
    restarts = find_restarts(situation, record, (*stopping, *chain.from_iterable(outdated.values())))
    stops_first = bool(restarts.running) or effective_order(record.spec) is UpdateOrder.STOP_FIRST
    going: list[Allocation] = []
    open_nodes: list[NodeId] = []
    if wait is None:
        healthy_nodes = {replica.node for replica in well}
        going, open_nodes = _next_update_batch(record, current, outdated, healthy_nodes, nodes, stops_first=stops_first)
    stops += [one.id for one in going]
    busy |= {one.node for one in going} if stops_first else set()
    busy |= {replica.node for replica in restarts.stopping}
    pinned = _pinned(replicas, kept, [node for node in open_nodes if node not in busy])
    blocked = record.rollout.message if record.rollout.state is RolloutState.FAILED and outdated else ""
    return ReconcileResult(
        slots=tuple(pinned),
        pinned=pinned,
        stops=tuple(stops),
        forgets=tuple(forgets),
        healthy=len(well),
        is_settled=len(well) == len(nodes) and not outdated,
        blocked=blocked if wait is None else wait.reason,
        awaits=None if wait is None else wait.service,
        matures_at_ms=next_healthy_at(situation, record, list(current.values())),
        changes_at_ms=earliest(next_change(situation, record), restarts.wake_at_ms),
        is_moving=True,
    )


def expected_replicas(
    state: ClusterState, record: ServiceRecord, placed: Collection[Allocation], alive: Mapping[NodeId, NodeFacts]
) -> int:
    """Return the replica count to report. A global service that no node can take still lacks one replica."""
    if not record.spec.is_global or not record.replicas:
        return record.replicas
    running = {allocation.node for allocation in placed if allocation.desired is DesiredStatus.RUNNING}
    wanted = _wanted_nodes(record, placed, snapshot_nodes(alive, state.nodes))
    return max(1, len(running.intersection(alive).union(wanted)))


def _wanted_nodes(
    record: ServiceRecord, placed: Iterable[Allocation], sites: Iterable[NodeSnapshot], kept: Iterable[Allocation] = ()
) -> list[NodeId]:
    """Return the live nodes that should have an allocation. A cordoned node keeps the container that it has."""
    if record.is_stopped:
        return []
    having = {allocation.node for allocation in placed if allocation.desired is DesiredStatus.RUNNING}
    having.update(replica.node for replica in kept)
    return sorted(
        site.id
        for site in sites
        if check_static_fit(record.spec, site) is None
        and (site.availability is NodeAvailability.ACTIVE or (not site.is_draining and site.id in having))
    )


def _next_update_batch(
    record: ServiceRecord,
    current: dict[NodeId, Allocation],
    outdated: dict[NodeId, list[Allocation]],
    well: set[NodeId],
    nodes: list[NodeId],
    *,
    stops_first: bool,
) -> tuple[list[Allocation], list[NodeId]]:
    """Return the outdated allocations to stop now and the nodes that get a new one."""
    empty = [node for node in nodes if node not in current and node not in outdated]
    if outdated and (record.rollout.is_paused or record.rollout.state is RolloutState.FAILED):
        return [], empty
    deploy = record.spec.deploy
    done = [one for node, found in outdated.items() if node in well for one in found]
    under_way = sum(node not in well for node in current)
    waiting = [node for node in sorted(outdated) if node not in current]
    if stops_first:
        budget = max(0, max(1, deploy.max_unavailable) - under_way - len(empty))
        return [*done, *(one for node in waiting[:budget] for one in outdated[node])], empty
    budget = max(0, max(1, deploy.max_surge) - under_way)
    return done, [*empty, *waiting[:budget]]


def _pinned(replicas: list[Allocation], kept: list[Allocation], nodes: list[NodeId]) -> dict[int, NodeId]:
    """Assign a free slot to each of `nodes`. One with a `kept` container gets the slot that this was created with."""
    taken = {replica.slot for replica in replicas}
    pinned = {replica.slot: replica.node for replica in kept if replica.node in nodes and replica.slot not in taken}
    taken.update(replica.slot for replica in kept)

    others = [node for node in nodes if node not in pinned.values()]
    free = (slot for slot in range(len(taken) + len(others)) if slot not in taken)
    return pinned | dict(zip(free, others, strict=False))
