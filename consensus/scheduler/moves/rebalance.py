"""Move allocations to less loaded nodes after a node joins or returns.

Rebalancing is optional, so it runs only on request, once or continuously (`orca rebalance`), and conservatively: a few
allocations at a time, each started before the old one stops, and never during a rollout or an earlier move. Allocations
that cannot run beside their replacement, have local data or are jobs never move.

A move is worthwhile if a service has at least two more allocations on one node than on another feasible node, or if one
node has significantly more allocations in total and the service's spread does not get worse. Each move reduces the sum
of squared counts, per service or overall, so the process terminates and nothing moves back.

Continuous rebalancing runs in *rounds*. A round ends when no move is worthwhile or a node is lost. Nothing then moves
for `HOLD_MS`, even if nodes join, so a flapping node is not refilled each time and a moved allocation stays put for a
while. A move leaves two nodes at most one apart, and the threshold is two, so a change of one allocation never triggers
a move.
"""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.placement.capacity import NodeTable
from consensus.scheduler.placement.feasible import check_node
from consensus.scheduler.placement.rank import load_of
from consensus.scheduler.reconciliation.allocation_health import is_healthy
from consensus.scheduler.reconciliation.update_order import effective_order
from consensus.state.cluster import ServiceRecord
from consensus.state.commands import Move
from orca.model.ids import NodeId, ServiceId
from orca.model.nodes.facts import NodeAvailability
from orca.model.nodes.rebalancing import Rebalancing
from orca.model.replicas.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import PlacementStrategy, ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import local_volumes

CONCURRENT_MOVES_MAX: Final = 3
"""The maximum number of concurrent moves."""
IMBALANCE_MIN: Final = 0.2
"""Two nodes are imbalanced if their totals differ by this fraction, and by at least two."""


HOLD_MS: Final = 300_000
"""The pause between rounds."""


class Transfer(msgspec.Struct, frozen=True):
    """An allocation and the node for its replacement."""

    allocation: Allocation
    to: NodeId


class Balance(msgspec.Struct, frozen=True, kw_only=True):
    """The moves to start now, whether the current round `is_over`, and when to check again."""

    moves: tuple[Move, ...] = ()
    is_over: bool = False
    wake_at_ms: WallMs | None = None


def balance(situation: SchedulingContext, fleet: NodeTable) -> Balance:
    """Return the moves that the settings call for. Used when the plan is otherwise empty."""
    settings = situation.state.settings
    if settings.rebalancing is Rebalancing.NEVER:
        return Balance()
    is_for_good = settings.rebalancing is Rebalancing.ALWAYS
    if is_for_good and settings.is_moving:
        # A node that a new leader has not yet heard from is not known to be lost.
        if any(since_ms <= situation.now_ms for since_ms in situation.places.away.values()):
            return Balance(is_over=True)
    # abs(): the previous leader's wall clock may have been ahead.
    elif is_for_good and (at_ms := settings.moved_at_ms) is not None and abs(situation.now_ms - at_ms) < HOLD_MS:
        return Balance(wake_at_ms=WallMs(at_ms + HOLD_MS))
    if not is_cluster_stable(situation):
        return Balance()
    found = find_transfers(situation, fleet, CONCURRENT_MOVES_MAX)
    moves = tuple(Move(allocation=one.allocation.id, node=one.to) for one in found)
    return Balance(moves=moves, is_over=not moves and (settings.is_moving or not is_for_good))


def is_cluster_stable(situation: SchedulingContext) -> bool:
    """Return whether no rollout, move or stop is in progress.

    A stopping allocation still counts on its node, which would hide that the node is about to have fewer.
    """
    state = situation.state
    if situation.places.away or any(
        one.rollout.state is RolloutState.PROGRESSING and not one.is_stopped for one in state.services.values()
    ):
        return False
    return not any(
        one.moves_to is not None if one.desired is DesiredStatus.RUNNING else _is_stopping(situation, one)
        for one in state.allocations.values()
    )


def _is_stopping(situation: SchedulingContext, one: Allocation) -> bool:
    status = situation.statuses.get(one.id)
    return status is not None and status.phase not in TERMINAL_PHASES


def find_transfers(situation: SchedulingContext, fleet: NodeTable, most: int, of_each: int = 1) -> list[Transfer]:
    """Return up to `most` greedy moves, at most `of_each` per service. Modifies `fleet`; `refresh` it afterwards.

    By default a service moves one allocation at a time; with two, the rollout would choose which goes first.
    """
    found: list[Transfer] = []
    sites = [site for site in fleet.sites if site.availability is NodeAvailability.ACTIVE]
    totals = {site.id: fleet.usage(site.id).replicas for site in sites}
    movable = {
        name: replicas
        for name, record in sorted(situation.state.services.items())
        if (replicas := _movable(situation, record, totals))
    }
    left: dict[tuple[ServiceId, NodeId], int] = {}
    is_better = True
    while is_better and len(found) < most:
        is_better = False
        for name, replicas in movable.items():
            if sum(one.allocation.service == name for one in found) >= of_each:
                continue
            record = situation.state.services[name]
            own = {
                site.id: fleet.usage(site.id).replicas_by_service.get(name, 0) - left.get((name, site.id), 0)
                for site in sites
            }
            transfer = next(_worthwhile_moves(record.spec, replicas, fleet, own, totals), None)
            if transfer is None:
                continue
            is_better = True
            found.append(transfer)
            replicas.remove(transfer.allocation)
            fleet.add(transfer.to, record.spec)
            left[name, transfer.allocation.node] = left.get((name, transfer.allocation.node), 0) + 1
            totals[transfer.to] += 1
            totals[transfer.allocation.node] -= 1
            if len(found) == most:
                break
    return found


def is_movable(spec: ServiceSpec) -> bool:
    """Return whether a replica may move, start-first, only to improve the balance."""
    is_fixed = spec.is_global or spec.is_job or spec.singleton is not None or spec.placement.node is not None
    is_fixed |= effective_order(spec) is UpdateOrder.STOP_FIRST or bool(spec.placement.beside or local_volumes(spec))
    return spec.placement.rebalance and not is_fixed and spec.placement.strategy is not PlacementStrategy.BIN_PACK


def _movable(situation: SchedulingContext, record: ServiceRecord, totals: Mapping[NodeId, int]) -> list[Allocation]:
    spec = record.spec
    if not is_movable(spec) or situation.colocation.applies_to(spec):
        return []
    if record.is_stopped or record.rollout.state is not RolloutState.COMPLETED:
        return []
    replicas = situation.allocations.get(record.id, ())
    return [
        one
        for one in replicas
        if one.desired is DesiredStatus.RUNNING
        and one.node in totals
        and is_healthy(situation.statuses.get(one.id), spec, situation.now_ms)
    ]


def _worthwhile_moves(
    spec: ServiceSpec,
    replicas: list[Allocation],
    fleet: NodeTable,
    own: Mapping[NodeId, int],
    totals: Mapping[NodeId, int],
) -> Iterator[Transfer]:
    """Yield worthwhile moves of one of `replicas`, best first. `own` is the service's count per node."""
    counts = fleet.usage
    label = spec.placement.spread
    to_try = sorted((fleet.by_id[node] for node in own), key=lambda site: (own[site.id], totals[site.id], site.id))
    for one in sorted(replicas, key=lambda one: (-own[one.node], -totals[one.node], one.slot, one.id)):
        here = fleet.by_id[one.node]
        for site in to_try:
            more = own[one.node] - own[site.id]
            if more < 1:
                break  # the remaining nodes have at least as many
            much = max(2, IMBALANCE_MIN * totals[one.node])
            if more < 2 and totals[one.node] - totals[site.id] < much:
                continue
            if label is not None and site.labels.get(label) != here.labels.get(label):
                continue
            if check_node(spec, site, counts(site.id)) is not None:
                continue
            if more < 2 and load_of(site, counts(site.id)) > load_of(here, counts(one.node)):
                continue
            yield Transfer(one, site.id)
