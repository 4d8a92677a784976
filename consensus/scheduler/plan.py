"""make_plan(state, beliefs) -> Plan: the whole decision of one moment.

`Planner` makes the same plans and remembers, from one to the next, how much room each node has and which services had
nothing to do: it costs what changed. `make_plan` is a planner that remembers nothing.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, TypeAlias

import msgspec

from consensus.scheduler.balance import Balance, balance
from consensus.scheduler.beliefs import Beliefs
from consensus.scheduler.everywhere import reconcile_everywhere
from consensus.scheduler.feasible import Bounds, Obstacle, Refusal, patience_ms, refusal
from consensus.scheduler.fleet import Fleet
from consensus.scheduler.preemption import AT_ONCE_MAX, find_way, make_room
from consensus.scheduler.rank import choose_nodes
from consensus.scheduler.reconcile import Need, Situation, Statuses, leftovers, look, reconcile
from consensus.scheduler.rollout import judge_rollout
from consensus.scheduler.volumes import volume_bounds
from consensus.state.cluster import ClusterState, ServiceRecord
from consensus.state.commands import CommitPlan, Eviction, RolloutUpdate
from consensus.state.records import RevisionRecord
from consensus.state.volumes import describe_losses
from orca.model.allocation import Allocation
from orca.model.ids import AllocationId, NodeId, ServiceId, service_id
from orca.model.plan_view import PlacementPreview
from orca.model.spec import ServiceSpec
from orca.model.storage import local_volumes
from orca.model.units import WallMs
from orca.model.view import RolloutState
from orca.sources import IdSource

REASONS_SHOWN: Final = 10
"""Nodes that a reason names one by one; of more it gives the number."""


class Plan(msgspec.Struct, frozen=True, kw_only=True):
    """What to propose now (None: nothing), why services wait, and when to look again."""

    command: CommitPlan | None
    blocked: dict[ServiceId, str]
    wake_at_ms: WallMs | None


class _Draft(msgspec.Struct, kw_only=True):
    """A plan while it is made."""

    placements: list[Allocation]
    stops: list[AllocationId]
    forgets: list[AllocationId]
    rollouts: list[RolloutUpdate]
    evictions: list[Eviction]
    blocked: dict[ServiceId, str]
    wakes: list[WallMs]
    volumes: set[str] = set()
    """Mounted by the replicas in `placements`."""

    def size(self) -> int:
        """How many copies it changes."""
        return len(self.placements) + len(self.stops) + len(self.forgets) + len(self.evictions)


_Inputs: TypeAlias = tuple[object, ...]


class _Rest(msgspec.Struct, frozen=True):
    """A service that had nothing to do: what that was seen from, and until when it holds."""

    record: ServiceRecord
    inputs: _Inputs
    until_ms: WallMs | None


class Planner:
    """Makes plan after plan from one state. `reset` it when the state is another object."""

    def __init__(self) -> None:
        self.fleet = Fleet()
        self._resting: dict[ServiceId, _Rest] = {}

    def plan(
        self,
        state: ClusterState,
        beliefs: Beliefs,
        now_ms: WallMs,
        ids: IdSource,
        *,
        leads_since_ms: WallMs = WallMs(0),
        changes_max: int = 2000,
    ) -> Plan:
        """As `make_plan`."""
        fleet = self.fleet
        fleet.refresh(state, beliefs)
        situation = look(
            state,
            beliefs,
            now_ms,
            leads_since_ms,
            fleet,
            may_go=lambda record, one: _may_go(state, fleet, record, one),
        )
        draft = _Draft(
            placements=[],
            stops=[],
            forgets=list(leftovers(state, beliefs.statuses)),
            rollouts=[],
            evictions=[],
            blocked={},
            wakes=[],
        )
        for service in sorted(state.services, key=lambda name: _turn(state.services[name])):
            if draft.size() >= changes_max:
                break  # the others are looked at in the next plan, which follows at once
            if any(state.allocations[one.allocation].service == service for one in draft.evictions):
                continue  # what it lacks now is seen by the next plan
            record = state.services[service]
            if draft.volumes and any(one.id in draft.volumes for one in local_volumes(record.spec)):
                continue  # the next plan knows where the volume went
            inputs = self._inputs(situation, beliefs, record)
            rest = self._resting.pop(service, None)
            if not _still_rests(rest, record, inputs, now_ms):
                rest = self._plan_service(situation, beliefs, record, ids, draft, changes_max, inputs)
            if rest is not None:
                self._resting[service] = rest
                draft.wakes += [] if rest.until_ms is None else [rest.until_ms]
        is_empty = not (draft.size() or draft.rollouts)
        balanced = balance(situation, fleet) if is_empty and not draft.wakes else Balance()
        is_empty = is_empty and not (balanced.moves or balanced.is_over)
        draft.wakes += [] if balanced.wake_at_ms is None else [balanced.wake_at_ms]
        command = CommitPlan(
            base=state.revision,
            at_ms=now_ms,
            placements=tuple(draft.placements),
            stops=tuple(draft.stops),
            forgets=tuple(draft.forgets),
            rollouts=tuple(draft.rollouts),
            evictions=tuple(draft.evictions),
            moves=balanced.moves,
            is_balanced=balanced.is_over,
        )
        wake_at_ms = min(draft.wakes, default=None)
        return Plan(command=None if is_empty else command, blocked=draft.blocked, wake_at_ms=wake_at_ms)

    def _inputs(self, situation: Situation, beliefs: Beliefs, record: ServiceRecord) -> _Inputs | None:
        """All that decides what a service needs beside its record and the time; None: it is not known."""
        versions, copies = beliefs.status_versions, situation.state.copies
        if versions is None:
            return None
        project = record.spec.project
        others = [service_id(project, one.service) for one in record.spec.depends_on]
        return (
            self.fleet.version,
            situation.leads_since_ms,
            tuple(situation.places.away.items()),
            *((copies.version_of(one), versions.get(one, 0)) for one in (record.id, *others)),
            *(situation.state.services.get(one) for one in others),
        )

    def _plan_service(
        self,
        situation: Situation,
        beliefs: Beliefs,
        record: ServiceRecord,
        ids: IdSource,
        draft: _Draft,
        changes_max: int,
        inputs: _Inputs | None,
    ) -> _Rest | None:
        """Add to `draft` what `record` needs; what it rests on when that is nothing."""
        need = reconcile_everywhere(situation, record) if record.spec.is_global else reconcile(situation, record)
        room = max(0, changes_max - draft.size())
        again: list[Allocation] = []
        lack = Obstacle()
        if need.base is not None:  # what serves comes first, and is no part of the rollout
            again, lack = place_slots(situation, self.fleet, record, need.base, need.base_slots[:room], ids)
        placed, obstacle = place(situation, self.fleet, record, need, ids, room - len(again))
        if lack.reason:
            obstacle = Obstacle(reason=lack.reason)
        draft.forgets += need.forgets
        if need.blocked:
            obstacle = Obstacle(reason=need.blocked)
        elif situation.places.away:
            # A node that is away may be the one that could take it.
            obstacle = Obstacle(reason=obstacle.reason)
        evictions: list[Eviction] = []
        if obstacle.reason and record.spec.preempts and not need.blocked:
            wants = [*_unplaced(situation, need.base, need.base_slots, again)] if need.base is not None else []
            wants += _unplaced(situation, record.current, need.slots, placed, need.pinned)
            evictions, waits = make_room(situation, self.fleet, record, wants, len(again) + len(placed))
            obstacle = Obstacle(reason=waits) if waits else obstacle
        if obstacle.reason:
            draft.blocked[record.id] = obstacle.reason
        update, wake = judge_rollout(situation, record, need, obstacle)
        draft.rollouts += [update] if update is not None else []
        if update is None or update.state is not RolloutState.FAILED:
            draft.placements += [*again, *placed]
            if placed:
                draft.volumes.update(one.id for one in local_volumes(record.spec))
            draft.stops += need.stops
            draft.evictions += evictions
        wakes = [at for at in (wake, need.matures_at_ms, need.changes_at_ms) if at is not None]
        draft.wakes += wakes
        changes = need.slots or need.base_slots or need.stops or need.forgets
        acts = changes or obstacle.reason or need.is_moving or update is not None
        if acts or inputs is None:
            return None
        return _Rest(record, inputs, min(wakes, default=None))


def make_plan(
    state: ClusterState,
    beliefs: Beliefs,
    now_ms: WallMs,
    ids: IdSource,
    *,
    leads_since_ms: WallMs = WallMs(0),
    changes_max: int = 2000,
) -> Plan:
    """The next step towards what `state` wants, given what is believed.

    `leads_since_ms` is when the leader that asks became one: no rollout runs out of time
    because nobody was there to look. Only `ids` is not a function of the arguments' values:
    it names new copies.
    """
    return Planner().plan(state, beliefs, now_ms, ids, leads_since_ms=leads_since_ms, changes_max=changes_max)


def _turn(record: ServiceRecord) -> tuple[int, bool, ServiceId]:
    """The planning order: by priority, and readers of volumes after the writers that they follow."""
    spec = record.spec
    return -spec.priority, any(one.read_only for one in spec.mounts), record.id


def _still_rests(rest: _Rest | None, record: ServiceRecord, inputs: _Inputs | None, now_ms: WallMs) -> bool:
    if rest is None or inputs is None or rest.record is not record or rest.inputs != inputs:
        return False
    return rest.until_ms is None or now_ms < rest.until_ms


def _may_go(state: ClusterState, fleet: Fleet, record: ServiceRecord, one: Allocation) -> bool:
    """Whether another node could take the successor of `one`."""
    bounds = volume_bounds(state, record.spec, one.slot)
    return any(
        site.id != one.node and refusal(record.spec, site, fleet.usage(site.id), bounds) is None for site in fleet.sites
    )


def place(
    situation: Situation, fleet: Fleet, record: ServiceRecord, need: Need, ids: IdSource, room: int
) -> tuple[list[Allocation], Obstacle]:
    """Copies for the slots that `need` names, at most `room`, as far as nodes can take them; and why not the rest."""
    pinned = dict(need.pinned)
    for slot, node in need.better.items():  # unless it could not take it by now
        site = fleet.by_id.get(node)
        if site is not None and refusal(record.spec, site, fleet.usage(node)) is None:
            pinned[slot] = node
    return place_slots(situation, fleet, record, record.current, need.slots[:room], ids, pinned)


def place_slots(
    situation: Situation,
    fleet: Fleet,
    record: ServiceRecord,
    revision: RevisionRecord,
    slots: Sequence[int],
    ids: IdSource,
    pinned: Mapping[int, NodeId] | None = None,
) -> tuple[list[Allocation], Obstacle]:
    """The same for `slots` and any `revision` of the service."""
    placed: list[Allocation] = []
    obstacle = Obstacle()
    spec = revision.spec
    for chunk, bounds in _alike(situation.state, spec, pinned or {}, slots):
        nodes = choose_nodes(spec, fleet, len(chunk), bounds)
        gpus = fleet.newest_gpus(record.id, len(nodes))
        for slot, node, devices in zip(chunk, nodes, gpus, strict=False):
            placed.append(
                Allocation(
                    id=AllocationId(ids.fresh()),
                    service=record.id,
                    revision=revision.revision,
                    template=revision.template,
                    slot=slot,
                    node=node,
                    created_at_ms=situation.now_ms,
                    gpus=devices,
                )
            )
        if len(nodes) < len(chunk) and not obstacle.reason:
            obstacle = why_not(spec, fleet, bounds)
            if lost := describe_losses(situation.state, spec):
                obstacle = msgspec.structs.replace(obstacle, reason=lost)
    return placed, obstacle


def _unplaced(
    situation: Situation,
    revision: RevisionRecord,
    slots: Sequence[int],
    placed: Sequence[Allocation],
    pinned: Mapping[int, NodeId] | None = None,
) -> list[tuple[ServiceSpec, Bounds | None]]:
    """The copies that no node took, each with where it may go."""
    taken = {one.slot for one in placed}
    left = [slot for slot in slots if slot not in taken]
    found = _alike(situation.state, revision.spec, pinned or {}, left)
    return [(revision.spec, bounds) for chunk, bounds in found for _ in chunk]


def _alike(
    state: ClusterState, spec: ServiceSpec, pinned: Mapping[int, NodeId], slots: Sequence[int]
) -> Iterable[tuple[Sequence[int], Bounds | None]]:
    """Slots that may go to the same nodes, together: mostly all of them."""
    if pinned or local_volumes(spec):
        return [((slot,), _bounds(state, spec, slot, pinned.get(slot))) for slot in slots]
    return [(slots, None)] if slots else []


def _bounds(state: ClusterState, spec: ServiceSpec, slot: int, wanted: NodeId | None) -> Bounds | None:
    """The nodes for one slot. Its data overrules the `wanted` node; a global service has no other to go to."""
    data = volume_bounds(state, spec, slot)
    if wanted is None:
        return data
    if data is None or wanted in data.nodes:
        return Bounds(frozenset({wanted}), "has its own copy")
    return Bounds(frozenset(), data.reason) if spec.is_global else data


def why_not(spec: ServiceSpec, fleet: Fleet, bounds: Bounds | None = None) -> Obstacle:
    """Why no node takes a copy, and for how long it is worth waiting."""
    refusals: dict[NodeId, Refusal] = {}
    for site in fleet.sites:
        found = refusal(spec, site, fleet.usage(site.id), bounds)
        if found is not None:
            refusals[site.id] = found
    return Obstacle(reason=explain(fleet, refusals), patience_ms=patience_ms(refusals.values()))


def explain(fleet: Fleet, refusals: dict[NodeId, Refusal]) -> str:
    """Why no node can take a copy, in one line."""
    if not refusals:
        return "no node is alive"
    shown = sorted(refusals)[:REASONS_SHOWN]
    lines = [f"{fleet.sites[fleet.index[node]].facts.name} {refusals[node].reason}" for node in shown]
    more = len(refusals) - len(shown)
    return "no node can take it: " + "; ".join(lines) + (f"; and {more} more nodes refuse" if more else "")


def preview(
    state: ClusterState,
    fleet: Fleet,
    spec: ServiceSpec,
    copies: int,
    statuses: Statuses | None = None,
    spared: Collection[ServiceId] = (),
) -> tuple[PlacementPreview, ...]:
    """Where `copies` more copies of `spec` would go now. Uses up `fleet`: `refresh` it afterwards.

    With `statuses` also who would have to go for them; not those of `spared` services.
    """
    counts: dict[NodeId, int] = {}
    chunks: list[tuple[int, Bounds | None]] = [(copies, None)]
    if spec.is_global:
        chunks = [(1, Bounds(frozenset({site.id}), "has its own copy")) for site in fleet.sites]
    elif local_volumes(spec):
        chunks = [(1, volume_bounds(state, spec, slot)) for slot in range(copies)]
    missing, reason = 0, ""
    made: list[PlacementPreview] = []
    for number, bounds in chunks:
        nodes = choose_nodes(spec, fleet, number, bounds)
        for node in nodes:
            counts[node] = counts.get(node, 0) + 1
        if spec.preempts and statuses is not None and len(nodes) < number:
            found_ways = _preview_room(state, fleet, spec, number - len(nodes), bounds, statuses, spared)
            made += found_ways
            number -= len(found_ways)
        if len(nodes) < number and not spec.is_global:
            missing += number - len(nodes)
            reason = reason or why_not(spec, fleet, bounds).reason
    found = tuple(
        PlacementPreview(node=node, copies=number, node_name=fleet.sites[fleet.index[node]].facts.name)
        for node, number in sorted(counts.items())
    )
    found += tuple(made)
    if spec.is_global and not found and fleet.sites:
        missing, reason = 1, why_not(spec, fleet).reason
    return (*found, PlacementPreview(node=None, copies=missing, reason=reason)) if missing else found


def _preview_room(
    state: ClusterState,
    fleet: Fleet,
    spec: ServiceSpec,
    copies: int,
    bounds: Bounds | None,
    statuses: Statuses,
    spared: Collection[ServiceId],
) -> list[PlacementPreview]:
    """Who would have to go for up to `copies` that fit nowhere; for more than a plan makes room for, nobody says."""
    made: list[PlacementPreview] = []
    gone: set[AllocationId] = set()
    for _ in range(min(copies, AT_ONCE_MAX)):
        way = find_way(state, statuses, fleet, spec, bounds, gone=gone, spared=spared)
        if way is None:
            break
        fleet.add(way.site.id, spec)
        gone |= {one.id for one in way.victims}
        name = way.site.facts.name
        reason = f"in the place of {way.describe()}"
        made.append(PlacementPreview(node=way.site.id, copies=1, reason=reason, node_name=name))
    return made


__all__ = ["Plan", "Planner", "explain", "make_plan", "place", "preview", "why_not"]
