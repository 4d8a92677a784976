"""Which copies would be clearly better elsewhere, when a node has joined or come back.

Nothing of this is needed for the cluster to work, so it is asked for, once or for good (`orca rebalance`), and gentle:
a few copies at a time, each started elsewhere before it stops, the next when these have arrived, and none while a
rollout is under way. What cannot run beside its successor, has data on its node, or is to run to its end never moves.

A move is worth it when a service has at least two copies more on one node than on another that could take one; or, with
the copies of each service spread as well as before, when one node has clearly more copies than another. Each move makes
the sum of the squares smaller, of each service's copies or else of all, so it comes to an end, and nothing moves back.

Who has asked for it for good gets it in *rounds*. One goes on until no move is worth it, or until a node is lost: then
nothing moves for `HOLD_MS`, whoever joins meanwhile. So a node that comes and goes is not given work each time that it
is there, and a copy that has moved stays for a while. A move leaves two nodes alike or one copy apart, and two apart is
where the next one begins: one copy more or less anywhere moves nothing.
"""

from collections.abc import Iterator, Mapping
from typing import Final

import msgspec

from consensus.scheduler.feasible import refusal
from consensus.scheduler.fleet import Fleet
from consensus.scheduler.rank import load_of
from consensus.scheduler.reconcile import Situation, effective_order, is_healthy
from consensus.state.cluster import ServiceRecord
from consensus.state.commands import Move
from orca.model.allocation import TERMINAL_PHASES, Allocation, DesiredStatus
from orca.model.deploying import UpdateOrder
from orca.model.ids import NodeId, ServiceId
from orca.model.node import NodeAvailability
from orca.model.rebalance_view import Rebalancing
from orca.model.spec import PlacementStrategy, ServiceSpec
from orca.model.storage import local_volumes
from orca.model.units import WallMs
from orca.model.view import RolloutState

AT_ONCE_MAX: Final = 3
"""So many copies are on their way at a time."""
CLEARLY: Final = 0.2
"""A node has clearly more copies than another when that is so by this share, and by two."""


HOLD_MS: Final = 300_000
"""From the end of one round to the beginning of the next."""


class Transfer(msgspec.Struct, frozen=True):
    """A copy, and the node that its successor is to be on."""

    copy: Allocation
    to: NodeId


class Balance(msgspec.Struct, frozen=True, kw_only=True):
    """What to move now. `is_over`: the round that was under way ends. `wake_at_ms`: when to look again."""

    moves: tuple[Move, ...] = ()
    is_over: bool = False
    wake_at_ms: WallMs | None = None


def balance(situation: Situation, fleet: Fleet) -> Balance:
    """What the settings ask for, when a plan has nothing else to do."""
    settings = situation.state.settings
    if settings.rebalancing is Rebalancing.NEVER:
        return Balance()
    is_for_good = settings.rebalancing is Rebalancing.ALWAYS
    if is_for_good and settings.is_moving:
        # Of a node that a new leader has not heard yet nobody knows that it is lost.
        if any(since_ms <= situation.now_ms for since_ms in situation.places.away.values()):
            return Balance(is_over=True)
    # The time of day of another leader may be an earlier one.
    elif is_for_good and (at_ms := settings.moved_at_ms) is not None and abs(situation.now_ms - at_ms) < HOLD_MS:
        return Balance(wake_at_ms=WallMs(at_ms + HOLD_MS))
    if not is_calm(situation):
        return Balance()
    found = find_transfers(situation, fleet, AT_ONCE_MAX)
    moves = tuple(Move(allocation=one.copy.id, node=one.to) for one in found)
    return Balance(moves=moves, is_over=not moves and (settings.is_moving or not is_for_good))


def is_calm(situation: Situation) -> bool:
    """Whether nothing is under way that a move would disturb, moves and what still stops too.

    What stops counts where it is until it is gone, so a node that is about to have fewer copies would not seem so.
    """
    state = situation.state
    if situation.places.away or any(
        one.rollout.state is RolloutState.PROGRESSING and not one.is_stopped for one in state.services.values()
    ):
        return False
    return not any(
        one.moves_to is not None if one.desired is DesiredStatus.RUNNING else _still_stops(situation, one)
        for one in state.allocations.values()
    )


def _still_stops(situation: Situation, one: Allocation) -> bool:
    status = situation.statuses.get(one.id)
    return status is not None and status.phase not in TERMINAL_PHASES


def find_transfers(situation: Situation, fleet: Fleet, most: int, of_each: int = 1) -> list[Transfer]:
    """Up to `most` moves, `of_each` service so many, each the best then. Uses up `fleet`: `refresh` it afterwards.

    One of a service at a time: of two that leave, the rollout would choose which one goes first.
    """
    found: list[Transfer] = []
    sites = [site for site in fleet.sites if site.availability is NodeAvailability.ACTIVE]
    totals = {site.id: sum(fleet.usage(site.id).copies.values()) for site in sites}
    movable = {
        name: copies
        for name, record in sorted(situation.state.services.items())
        if (copies := _movable(situation, record, totals))
    }
    left: dict[tuple[ServiceId, NodeId], int] = {}
    is_better = True
    while is_better and len(found) < most:
        is_better = False
        for name, copies in movable.items():
            if sum(one.copy.service == name for one in found) >= of_each:
                continue
            record = situation.state.services[name]
            own = {site.id: fleet.usage(site.id).copies.get(name, 0) - left.get((name, site.id), 0) for site in sites}
            transfer = next(_worth_it(record.spec, copies, fleet, own, totals), None)
            if transfer is None:
                continue
            is_better = True
            found.append(transfer)
            copies.remove(transfer.copy)
            fleet.add(transfer.to, record.spec)
            left[name, transfer.copy.node] = left.get((name, transfer.copy.node), 0) + 1
            totals[transfer.to] += 1
            totals[transfer.copy.node] -= 1
            if len(found) == most:
                break
    return found


def _movable(situation: Situation, record: ServiceRecord, totals: Mapping[NodeId, int]) -> list[Allocation]:
    spec = record.spec
    is_fixed = spec.is_global or spec.is_job or spec.singleton is not None or spec.placement.node is not None
    is_fixed |= effective_order(spec) is UpdateOrder.STOP_FIRST or bool(spec.placement.beside or local_volumes(spec))
    if is_fixed or spec.placement.strategy is PlacementStrategy.BIN_PACK:
        return []
    if record.is_stopped or record.rollout.state is not RolloutState.COMPLETED:
        return []
    copies = situation.copies.get(record.id, ())
    return [
        one
        for one in copies
        if one.desired is DesiredStatus.RUNNING
        and one.node in totals
        and is_healthy(situation.statuses.get(one.id), spec, situation.now_ms)
    ]


def _worth_it(
    spec: ServiceSpec, copies: list[Allocation], fleet: Fleet, own: Mapping[NodeId, int], totals: Mapping[NodeId, int]
) -> Iterator[Transfer]:
    """The moves of one of `copies` that make it clearly better, the best first; `own` are those of the service."""
    counts = fleet.usage
    label = spec.placement.spread
    to_try = sorted((fleet.by_id[node] for node in own), key=lambda site: (own[site.id], totals[site.id], site.id))
    for one in sorted(copies, key=lambda one: (-own[one.node], -totals[one.node], one.slot, one.id)):
        here = fleet.by_id[one.node]
        for site in to_try:
            more = own[one.node] - own[site.id]
            if more < 1:
                break  # those that follow have as many or more
            much = max(2, CLEARLY * totals[one.node])
            if more < 2 and totals[one.node] - totals[site.id] < much:
                continue
            if label is not None and site.labels.get(label) != here.labels.get(label):
                continue
            if refusal(spec, site, counts(site.id)) is not None:
                continue
            if more < 2 and load_of(site, counts(site.id)) > load_of(here, counts(one.node)):
                continue
            yield Transfer(one, site.id)
