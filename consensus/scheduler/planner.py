"""Compute a complete scheduling plan from the desired and observed state.

`Planner` caches each node's free capacity and the idle services between plans, so its cost depends on what changed.
`make_plan` computes the same plan without a cache.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from consensus.scheduler.context import SchedulingContext, build_context, earliest
from consensus.scheduler.data_controller import DataController
from consensus.scheduler.data_controllers import CONTROLLERS, controller_of
from consensus.scheduler.failover.controller import plan_failover
from consensus.scheduler.job_results import Statuses, current_results
from consensus.scheduler.moves.placement_repair import repair_placement
from consensus.scheduler.moves.preemption import PREEMPTIONS_PER_PLAN_MAX, find_preemption, plan_evictions
from consensus.scheduler.moves.rebalance import Balance, balance
from consensus.scheduler.observed_state import ObservedState
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import AllowedNodes, Blocker, Infeasibility, check_node, patience_ms
from consensus.scheduler.placement.rank import choose_nodes
from consensus.scheduler.placement.volumes import bounds_after, volume_bounds
from consensus.scheduler.reconciliation.global_services import reconcile_global
from consensus.scheduler.reconciliation.reconcile import ReconcileResult, leftovers, reconcile
from consensus.scheduler.reconciliation.restarts import bounds_of_container, containers_to_start, with_kept_id
from consensus.scheduler.reconciliation.rollout_progress import evaluate_rollout
from consensus.scheduler.reconciliation.upcoming_replicas import slots_to_announce
from consensus.scheduler.review_queue import ReviewQueue, may_idle
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import CommitPlan, Eviction, Move, RolloutUpdate
from consensus.state.queries.backups import restore_hold
from consensus.state.queries.replicated_data.lookup import GroupRecord
from consensus.state.queries.volumes.locations import describe_losses
from consensus.state.records.services import JobResult, RevisionRecord
from orca.model.deploys.plans import PlacementPreview
from orca.model.ids import AllocationId, NodeId, ServiceId
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes, volumes_of
from orca.timing.clock_rng_ids import IdSource

AT_ONCE: Final = WallMs(0)
"""A wake-up time that has passed, even if the clock is set back."""
REASONS_SHOWN: Final = 10
"""The number of nodes listed by name in a reason; the rest are only counted."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """The command to propose (if any), the reasons that services are blocked, and when to plan again."""

    command: CommitPlan | None
    blocked: dict[ServiceId, str]
    wake_at_ms: WallMs | None


class _Draft(msgspec.Struct, kw_only=True):
    """A plan under construction."""

    forgets: list[AllocationId]
    placements: list[Allocation] = []
    stops: list[AllocationId] = []
    rollouts: list[RolloutUpdate] = []
    evictions: list[Eviction] = []
    volumes: set[str] = set()
    """Mounted by the replicas in `placements`."""
    results: dict[ServiceId, tuple[JobResult, ...]] = {}
    moves: list[Move] = []
    groups: dict[DataController, dict[ServiceId, GroupRecord]] = {}

    def size(self) -> int:
        """Return the number of allocations that the plan changes."""
        return len(self.placements) + len(self.stops) + len(self.forgets) + len(self.evictions) + len(self.moves)


class Planner:
    """Computes successive plans for one state object. Use a new planner when that object is replaced.

    Each plan reviews at most `reviews_max` services, and leaves the rest to the following ones.
    """

    def __init__(self, reviews_max: int | None = None) -> None:
        self.fleet = NodeTable()
        self._reviews = ReviewQueue()
        self._reviews_max = reviews_max
        self._planned_at_ms = WallMs(0)

    def plan(
        self,
        state: ClusterState,
        beliefs: ObservedState,
        now_ms: WallMs,
        ids: IdSource,
        *,
        leads_since_ms: WallMs = WallMs(0),
        changes_max: int = 2000,
        only: Collection[str] | None = None,
    ) -> Plan:
        """Return the next plan; see `make_plan`. A forecast may plan `only` some projects."""
        if now_ms < self._planned_at_ms:  # the clock was set back, so the times to review services are too far off
            self._reviews = ReviewQueue()
        self._planned_at_ms = now_ms

        fleet = self.fleet
        fleet.refresh(state, beliefs)
        situation: SchedulingContext = build_context(
            state,
            beliefs,
            now_ms,
            leads_since_ms,
            fleet,
            may_go=lambda record, one: _can_move(situation, record, one),
        )
        failover = plan_failover(situation, ids, only)
        if (relocation := _end_groups(situation) or failover.command) is not None:
            return Plan(command=relocation, blocked={}, wake_at_ms=None)
        draft = _Draft(forgets=list(leftovers(state, beliefs.statuses)))
        reviews = self._reviews
        for record in reviews.due(situation, only, self._reviews_max):
            if draft.size() >= changes_max:
                break  # the next plan follows immediately and covers the rest
            reviews.begin(record.id)
            if any(state.allocations[one.allocation].service == record.id for one in draft.evictions):
                continue  # the next plan replaces the evicted allocations
            if draft.volumes and any(one.id in draft.volumes for one in local_volumes(record.spec)):
                continue  # the next plan knows where the volume went
            if hold := restore_hold(state, record.id):
                reviews.blocked[record.id] = hold
            else:
                self._plan_service(situation, record, ids, draft, changes_max)
        for eviction in draft.evictions:
            reviews.begin(state.allocations[eviction.allocation].service)

        is_empty = not (draft.size() or draft.rollouts or draft.results or draft.groups)
        if is_empty and reviews.is_cut_short:
            return Plan(command=None, blocked=dict(reviews.blocked), wake_at_ms=AT_ONCE)
        balanced = balance(situation, fleet) if is_empty and not reviews.wakes else Balance()
        is_empty = is_empty and not (balanced.moves or balanced.is_over)
        command = CommitPlan(
            base=state.revision,
            at_ms=now_ms,
            placements=tuple(draft.placements),
            stops=tuple(draft.stops),
            forgets=tuple(draft.forgets),
            rollouts=tuple(draft.rollouts),
            evictions=tuple(draft.evictions),
            moves=(*draft.moves, *balanced.moves),
            is_balanced=balanced.is_over,
            results=draft.results,
            upcoming=_announce(situation, fleet, draft.placements, ids),
        )
        for controller, groups in draft.groups.items():
            command = controller.with_groups(command, groups)
        wake_at_ms = earliest(
            *reviews.wakes.values(), *reviews.repairs.values(), balanced.wake_at_ms, failover.wake_at_ms
        )
        return Plan(command=None if is_empty else command, blocked=dict(reviews.blocked), wake_at_ms=wake_at_ms)

    def _plan_service(
        self, situation: SchedulingContext, record: ServiceRecord, ids: IdSource, draft: _Draft, changes_max: int
    ) -> None:
        """Add the changes that `record` needs to `draft`."""
        need = _reconcile(situation, record, ids, draft)
        room = max(0, changes_max - draft.size())
        again: list[Allocation] = []
        lack = Blocker()
        if need.base is not None:  # the serving revision comes first and is not part of the rollout
            targets = _feasible(self.fleet, need.base.spec, need.base_targets)
            again, lack = place_slots(situation, self.fleet, record, need.base, need.base_slots[:room], ids, targets)
        placed, obstacle = place(situation, self.fleet, record, need, ids, room - len(again))
        if lack.reason:
            obstacle = Blocker(reason=lack.reason)
        draft.forgets += need.forgets
        results = current_results(record, situation.allocations[record.id], situation.statuses)
        if results != record.results:
            draft.results[record.id] = results
        if need.blocked:
            obstacle = Blocker(reason=need.blocked)
        elif situation.places.away:
            # An unreachable node may be the one that could take it.
            obstacle = Blocker(reason=obstacle.reason)
        evictions: list[Eviction] = []
        if record.spec.preempts and (lack.reason or (obstacle.reason and not need.blocked)):
            wants = [*_unplaced(situation, need.base, need.base_slots, again)] if need.base is not None else []
            wants += _unplaced(situation, record.current, need.slots, placed, need.pinned)
            evictions, waits = plan_evictions(situation, self.fleet, record, wants, len(again) + len(placed))
            obstacle = Blocker(reason=waits) if waits else obstacle
        if obstacle.reason:
            self._reviews.blocked[record.id] = obstacle.reason
        update, wake = evaluate_rollout(situation, record, need, obstacle)
        draft.rollouts += [update] if update is not None else []
        if update is None or update.state is not RolloutState.FAILED:
            draft.placements += [*again, *placed]
            if again or placed:
                draft.volumes.update(one.id for one in local_volumes(record.spec))
            draft.stops += need.stops
            draft.evictions += evictions

        if (wake_at_ms := earliest(wake, need.matures_at_ms, need.changes_at_ms)) is not None:
            self._reviews.wakes[record.id] = wake_at_ms
        changes = need.slots or need.base_slots or need.stops or need.forgets or record.id in draft.results
        acts = changes or obstacle.reason or need.is_moving or update is not None
        is_steady = (need.is_settled or record.rollout.state is RolloutState.FAILED) and not changes and update is None
        is_repairing = (
            is_steady and not _has_controller(situation, record) and self._plan_repair(situation, record, draft)
        )
        may_share_volume = wake_at_ms is not None and local_volumes(record.spec)  # `plan` may have to skip it
        if not (acts or is_repairing or may_share_volume) and may_idle(situation, record):
            self._reviews.restless.remove(record.id)

    def _plan_repair(self, situation: SchedulingContext, record: ServiceRecord, draft: _Draft) -> bool:
        """Add the next move of a service to `draft`; return whether it has one, now or later."""
        repair = repair_placement(situation, record)
        if repair.move is not None:
            draft.moves.append(repair.move)
            spec = situation.state.spec_of(situation.state.allocations[repair.move.allocation])
            situation.places.fleet.add(repair.move.node, spec)  # so that no other move counts on that capacity
        elif repair.is_pending and (at_ms := situation.colocation.next_stable_at_ms()) is not None:
            self._reviews.repairs[record.id] = at_ms
        return repair.move is not None or repair.is_pending


def _reconcile(situation: SchedulingContext, record: ServiceRecord, ids: IdSource, draft: _Draft) -> ReconcileResult:
    """Return what the service needs, and add any change to its group to `draft`."""
    if (controller := controller_of(situation.state, record)) is None:
        return reconcile_global(situation, record) if record.spec.is_global else reconcile(situation, record)
    need = controller.reconcile(situation, record, ids)
    if need.group is not None:
        draft.groups.setdefault(controller, {})[record.id] = need.group
    return need


def _end_groups(situation: SchedulingContext) -> CommitPlan | None:
    """Return a plan that only ends groups, because that changes where volumes are."""
    for controller in CONTROLLERS:
        if ending := controller.ending_groups(situation):
            plan = CommitPlan(base=situation.state.revision, at_ms=situation.now_ms)
            return controller.with_groups(plan, dict.fromkeys(ending))
    return None


def _has_controller(situation: SchedulingContext, record: ServiceRecord) -> bool:
    return controller_of(situation.state, record) is not None


def make_plan(
    state: ClusterState,
    beliefs: ObservedState,
    now_ms: WallMs,
    ids: IdSource,
    *,
    leads_since_ms: WallMs = WallMs(0),
    changes_max: int = 2000,
) -> Plan:
    """Return the next step towards the desired `state`, given the observed state.

    `leads_since_ms` is when this leader was elected, so that time without a leader does not count against rollout
    deadlines. The result is deterministic except for the new allocation IDs drawn from `ids`.
    """
    return Planner().plan(state, beliefs, now_ms, ids, leads_since_ms=leads_since_ms, changes_max=changes_max)


def _announce(
    situation: SchedulingContext, fleet: NodeTable, placements: Sequence[Allocation], ids: IdSource
) -> tuple[Allocation, ...]:
    """Return the replicas that follow `placements`. Call it last, so that they take no room from anything."""
    upcoming: list[Allocation] = []
    by_service: dict[ServiceId, list[Allocation]] = {}
    for one in placements:
        by_service.setdefault(one.service, []).append(one)
    for service, placed in by_service.items():
        record = situation.state.services[service]
        if slots := slots_to_announce(situation, record, placed):
            for one in record.rollout.upcoming:
                if all(other.slot != one.slot for other in placed):
                    fleet.add(one.node, record.spec)
            upcoming += place_slots(situation, fleet, record, record.current, slots, ids)[0]
    return tuple(upcoming)


def _can_move(situation: SchedulingContext, record: ServiceRecord, one: Allocation) -> bool:
    """Return whether another node could take a replacement for `one`."""
    fleet, bounds = situation.places.fleet, situation.colocation.bounds(record.spec, one.slot)
    return any(
        site.id != one.node and check_node(record.spec, site, fleet.usage(site.id), bounds) is None
        for site in fleet.sites
    )


def place(
    situation: SchedulingContext,
    fleet: NodeTable,
    record: ServiceRecord,
    need: ReconcileResult,
    ids: IdSource,
    room: int,
) -> tuple[list[Allocation], Blocker]:
    """Place up to `room` of the slots in `need`; return the allocations and what blocks the rest."""
    pinned = need.pinned | _feasible(fleet, record.spec, need.better)
    return place_slots(situation, fleet, record, record.current, need.slots[:room], ids, pinned)


def _feasible(fleet: NodeTable, spec: ServiceSpec, targets: Mapping[int, NodeId]) -> dict[int, NodeId]:
    """Return the slots of `targets` whose node can still take a replica."""
    return {
        slot: node
        for slot, node in targets.items()
        if (site := fleet.by_id.get(node)) is not None and check_node(spec, site, fleet.usage(node)) is None
    }


def place_slots(
    situation: SchedulingContext,
    fleet: NodeTable,
    record: ServiceRecord,
    revision: RevisionRecord,
    slots: Sequence[int],
    ids: IdSource,
    pinned: Mapping[int, NodeId] | None = None,
) -> tuple[list[Allocation], Blocker]:
    """Like `place`, for the given `slots` and any `revision` of the service."""
    placed: list[Allocation] = []
    obstacle = Blocker()
    spec = revision.spec
    announced = {(one.revision, one.slot, one.node): one.id for one in record.rollout.upcoming}
    outgoing = [
        one.node
        for one in (situation.allocations[record.id] if slots else ())
        if (one.template != revision.template or one.desired is DesiredStatus.STOPPED)
        and ((status := situation.statuses.get(one.id)) is None or status.phase not in TERMINAL_PHASES)
    ]
    kept = containers_to_start(situation, record, revision) if slots else {}
    for chunk, allowed in _group_slots(situation, spec, pinned or {}, slots, kept):
        bounds = bounds_after(situation.state, spec, chunk[0], allowed, placed)
        nodes = choose_nodes(spec, fleet, len(chunk), bounds, outgoing)
        gpus = fleet.newest_gpus(record.id, len(nodes))
        for slot, node, devices in zip(chunk, nodes, gpus, strict=False):
            replica = Allocation(
                id=announced.get((revision.revision, slot, node)) or AllocationId(ids.fresh()),
                service=record.id,
                revision=revision.revision,
                template=revision.template,
                slot=slot,
                node=node,
                created_at_ms=situation.now_ms,
                gpus=devices,
            )
            placed.append(with_kept_id(situation, spec, replica, kept[slot]) if slot in kept else replica)
        if len(nodes) < len(chunk) and not obstacle.reason:
            obstacle = placement_blocker(spec, fleet, bounds)
            if lost := describe_losses(situation.state, spec):
                obstacle = msgspec.structs.replace(obstacle, reason=lost)
    return placed, obstacle


def _unplaced(
    situation: SchedulingContext,
    revision: RevisionRecord,
    slots: Sequence[int],
    placed: Sequence[Allocation],
    pinned: Mapping[int, NodeId] | None = None,
) -> list[tuple[ServiceSpec, AllowedNodes | None]]:
    """Return the spec and allowed nodes of each slot that was not placed."""
    taken = {one.slot for one in placed}
    left = [slot for slot in slots if slot not in taken]
    found = _group_slots(situation, revision.spec, pinned or {}, left, {})
    return [(revision.spec, bounds) for chunk, bounds in found for _ in chunk]


def _group_slots(
    situation: SchedulingContext,
    spec: ServiceSpec,
    pinned: Mapping[int, NodeId],
    slots: Sequence[int],
    kept: Mapping[int, Allocation],
) -> Iterable[tuple[Sequence[int], AllowedNodes | None]]:
    """Group slots that have the same allowed nodes, which is usually all of them."""
    if not slots:
        return
    if not (pinned or kept or volumes_of(spec) or situation.colocation.applies_to(spec)):
        yield slots, None
        return

    # Lazily: where one replica of a group goes decides where the next one does.
    for slot in slots:
        bounds = _bounds(situation, spec, slot, pinned.get(slot))
        yield (slot,), bounds_of_container(situation, spec, kept[slot], bounds) if slot in kept else bounds


def _bounds(situation: SchedulingContext, spec: ServiceSpec, slot: int, wanted: NodeId | None) -> AllowedNodes | None:
    """Return the allowed nodes for a slot. Its data overrides `wanted`; a global service has no alternative."""
    data = situation.colocation.bounds(spec, slot)
    if wanted is None:
        return data
    if data is None or wanted in data.nodes:
        return AllowedNodes(frozenset({wanted}), "has its own replica")
    return AllowedNodes(frozenset(), data.reason) if spec.is_global else data


def placement_blocker(spec: ServiceSpec, fleet: NodeTable, bounds: AllowedNodes | None = None) -> Blocker:
    """Return why no node can take an allocation, and how long to wait."""
    refusals: dict[NodeId, Infeasibility] = {}
    for site in fleet.sites:
        found = check_node(spec, site, fleet.usage(site.id), bounds)
        if found is not None:
            refusals[site.id] = found
    return Blocker(reason=explain(fleet, refusals), patience_ms=patience_ms(refusals.values()))


def explain(fleet: NodeTable, refusals: dict[NodeId, Infeasibility]) -> str:
    """Summarize in one line why no node can take an allocation."""
    if not refusals:
        return "no node is alive"
    shown = sorted(refusals)[:REASONS_SHOWN]
    lines = [f"{fleet.sites[fleet.index[node]].facts.name} {refusals[node].reason}" for node in shown]
    more = len(refusals) - len(shown)
    return "no eligible node: " + "; ".join(lines) + (f"; and {more} more nodes" if more else "")


def preview(
    state: ClusterState,
    fleet: NodeTable,
    spec: ServiceSpec,
    copies: int,
    statuses: Statuses | None = None,
    spared: Collection[ServiceId] = (),
) -> tuple[PlacementPreview, ...]:
    """Return where `copies` more replicas of `spec` would be placed. Modifies `fleet`; `refresh` it afterwards.

    With `statuses`, also report the allocations that would be preempted, excluding those of `spared` services.
    """
    counts: dict[NodeId, int] = {}
    chunks: list[tuple[int, AllowedNodes | None]] = [(copies, None)]
    if spec.is_global:
        chunks = [(1, AllowedNodes(frozenset({site.id}), "has its own replica")) for site in fleet.sites]
    elif local_volumes(spec):
        chunks = [(1, volume_bounds(state, spec, slot)) for slot in range(copies)]
    missing, reason = 0, ""
    made: list[PlacementPreview] = []
    for number, bounds in chunks:
        nodes = choose_nodes(spec, fleet, number, bounds)
        for node in nodes:
            counts[node] = counts.get(node, 0) + 1
        if spec.preempts and statuses is not None and len(nodes) < number:
            found_ways = _preview_preemption(state, fleet, spec, number - len(nodes), bounds, statuses, spared)
            made += found_ways
            number -= len(found_ways)
        if len(nodes) < number and not spec.is_global:
            missing += number - len(nodes)
            reason = reason or placement_blocker(spec, fleet, bounds).reason
    found = tuple(
        PlacementPreview(node=node, copies=number, node_name=fleet.sites[fleet.index[node]].facts.name)
        for node, number in sorted(counts.items())
    )
    found += tuple(made)
    if spec.is_global and not found and fleet.sites:
        missing, reason = 1, placement_blocker(spec, fleet).reason
    return (*found, PlacementPreview(node=None, copies=missing, reason=reason)) if missing else found


def _preview_preemption(
    state: ClusterState,
    fleet: NodeTable,
    spec: ServiceSpec,
    replicas: int,
    bounds: AllowedNodes | None,
    statuses: Statuses,
    spared: Collection[ServiceId],
) -> list[PlacementPreview]:
    """Preview preemptions for up to `replicas` replicas that fit nowhere, limited to what one plan would do."""
    made: list[PlacementPreview] = []
    gone: set[AllocationId] = set()
    for _ in range(min(replicas, PREEMPTIONS_PER_PLAN_MAX)):
        way = find_preemption(state, statuses, fleet, spec, bounds, gone=gone, spared=spared)
        if way is None:
            break
        fleet.add(way.site.id, spec)
        gone |= {one.id for one in way.victims}
        name = way.site.facts.name
        reason = f"preempting {way.describe()}"
        made.append(PlacementPreview(node=way.site.id, copies=1, reason=reason, node_name=name))
    return made


__all__ = ["Plan", "Planner", "explain", "make_plan", "place", "placement_blocker", "preview"]
