"""Undo what an outage did to a service's placement: return it to its home or group, or spread its replicas again.

One replica moves at a time, and only while all are healthy. Nothing moves during an upgrade, and replicas from before
it stay until something else replaces them.
"""

from collections import Counter

import msgspec

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.moves.rebalance import is_movable
from consensus.scheduler.placement.feasible import check_node
from consensus.scheduler.placement.node_snapshot import NodeSnapshot
from consensus.scheduler.placement.rank import preference_score
from consensus.scheduler.reconciliation.allocation_health import is_ready
from consensus.scheduler.serving_revision import serving_revision
from consensus.state.cluster import ServiceRecord
from consensus.state.commands import Move
from orca.model.nodes.rebalancing import Rebalancing
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import pinned_volumes, written_volumes


class PlacementRepair(msgspec.Struct, frozen=True):
    """The `move` to start now. `is_pending` means that one may become possible without a change to the service."""

    move: Move | None = None
    is_pending: bool = False


def repair_placement(situation: SchedulingContext, record: ServiceRecord) -> PlacementRepair:
    """Return the next move for a service whose rollout is over and that needs no other change.

    After a failed rollout, the revision that still serves is spread. `serving_repair` returns it to its home.
    """
    base = serving_revision(record)
    spec, state, sites = (base or record.current).spec, situation.state, situation.places.sites
    if spec.is_job or spec.is_global or (base is None and record.rollout.state is not RolloutState.COMPLETED):
        return PlacementRepair()
    placed = [
        one
        for one in situation.allocations[record.id]
        if one.node in sites and (one.desired is DesiredStatus.RUNNING or not situation.places.is_stranded(record, one))
    ]
    if base is not None:
        placed = [one for one in placed if one.template == base.template]
        if situation.colocation.applies_to(spec) or record.is_staged or any(one.moves_to for one in placed):
            return PlacementRepair()
    if not all(one.desired is DesiredStatus.RUNNING and is_ready(situation.statuses.get(one.id)) for one in placed):
        return PlacementRepair()
    if len(placed) != record.replicas or pinned_volumes(spec):
        return PlacementRepair()
    colocation = situation.colocation
    if colocation.applies_to(spec):
        moves = (Move(allocation=one.id, node=to) for one in placed if (to := colocation.return_target(spec, one)))
        return PlacementRepair(next(moves, None), is_pending=True)
    if len(placed) > 1 and state.settings.rebalancing is Rebalancing.NEVER:
        return _spread(situation, spec, placed)
    return PlacementRepair()


def _spread(situation: SchedulingContext, spec: ServiceSpec, placed: list[Allocation]) -> PlacementRepair:
    """Every move evens out the zones, or else the nodes, so the moves end and none is undone."""
    if not is_movable(spec) or not spec.deploy.max_surge or spec.resources.gpu is not None or written_volumes(spec):
        return PlacementRepair()
    fleet, label = situation.places.fleet, spec.placement.spread
    on_node = Counter(one.node for one in placed)
    if label is None and max(on_node.values()) < 2:
        return PlacementRepair()

    def zone(site: NodeSnapshot) -> str | None:
        return None if label is None else site.labels.get(label)

    in_zone = Counter(zone(fleet.by_id[one.node]) for one in placed)

    def is_better(source: NodeSnapshot, target: NodeSnapshot) -> bool:
        gap = 1 if zone(source) == zone(target) else in_zone[zone(source)] - in_zone[zone(target)]
        if gap != 1 or on_node[source.id] - on_node[target.id] < 2:
            return gap > 1
        return preference_score(spec, target) >= preference_score(spec, source)

    replicas = [one for one in placed if situation.colocation.may_move(spec, one)]
    by_count = sorted(replicas, key=lambda one: (on_node[one.node], one.created_at_ms, one.id))
    fullest = {(zone(site := fleet.by_id[one.node]), preference_score(spec, site)): one for one in by_count}
    targets = sorted(fleet.sites, key=lambda site: (in_zone[zone(site)], on_node[site.id]))
    is_pending = False
    for one in fullest.values():
        for target in (site for site in targets if is_better(fleet.by_id[one.node], site)):
            if situation.colocation.is_stable(target.id) and not check_node(spec, target, fleet.usage(target.id)):
                return PlacementRepair(Move(allocation=one.id, node=target.id))
            is_pending = True
    return PlacementRepair(is_pending=is_pending)
