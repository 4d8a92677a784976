"""Predict what a replicated database does without one member, by the rules of `consensus.postgres`. No I/O."""

import math
from typing import Final

from consensus.postgres.failover import PATIENCE_MS, can_fail_over, primary_report, streaming_members
from consensus.postgres.group import PostgresGroup
from consensus.postgres.health import reports_of, unreplicated
from consensus.scheduler.data_controller import REPAIR_FIX, NodeLoss, WriteOutage
from consensus.scheduler.placement.feasible import check_node
from consensus.scheduler.postgres.members import URGENT_REBUILD_MS
from consensus.single_copy import may_go_alone
from consensus.state.queries.replicated_data.postgres_status import describe_problem
from consensus.state.queries.witnesses import relies_on_witness
from orca.model.ids import NodeId
from orca.model.postgres import PostgresSpec
from orca.model.spec.service import ServiceSpec

PROMOTION_S: Final = 3.0
"""To elect and promote a standby, and for another to follow it."""
SILENCE_S: Final = 6.0
"""For the standbys to miss the primary's WAL and fail to connect to it."""


def write_outage(loss: NodeLoss, spec: ServiceSpec) -> WriteOutage:
    """Return the effect of losing a member of the service's group."""
    group = loss.state.postgres[spec.id]
    placed, statuses = loss.state.allocations_of(spec.id), loss.observed.statuses
    reports = reports_of(group, placed, statuses.get, loss.remaining)
    if primary_report(group, reports) is not None:
        streaming = set(streaming_members(group, reports).values()) & loss.remaining
        if group.is_asynchronous or not streaming.isdisjoint(group.synchronous.values()):
            return WriteOutage(0, f"its primary is on {_either(loss, {group.primary})}")
        return _without_standby(loss, spec, group)
    if not loss.keeps_quorum:
        return WriteOutage(math.inf, "no standby is promoted without a quorum")
    if not can_fail_over(group, reports):
        return WriteOutage(math.inf, describe_problem(loss.state, spec.id, reports), REPAIR_FIX)
    standbys = set(group.guarantors.values())
    full = {node for node, report in reports.items() if report.has_reserve} - standbys
    if len(standbys | full) < 2:
        return _without_standby(loss, spec, group)
    reason = f"the standby on {_either(loss, standbys)} takes over"
    if lost := unreplicated(group, reports_of(group, placed, statuses.get, loss.observed.nodes)):
        reason += f", without the {' and '.join(lost)}"
    if len(standbys) < 2:
        reason += f"; writes stop again when the full disk of {_either(loss, full)} has used up its reserve"
    return WriteOutage(_failover_s(loss, spec), reason)


def _failover_s(loss: NodeLoss, spec: ServiceSpec) -> float:
    after_s = spec.disconnect.replace_after_s
    noticed_s = loss.detection_s
    silent_s = max(noticed_s, SILENCE_S) + PATIENCE_MS / 1000
    return min(silent_s, math.inf if after_s is None else noticed_s + after_s) + PROMOTION_S


def _without_standby(loss: NodeLoss, spec: ServiceSpec, group: PostgresGroup) -> WriteOutage:
    settings, fleet = spec.postgres or PostgresSpec(), loss.fleet
    fix = "set `postgres: {standbys: 2}`" if settings.standbys < 2 else REPAIR_FIX
    has_witness = relies_on_witness(loss.state)
    if loss.keeps_quorum and may_go_alone(settings, group.alone_since_ms, has_witness=has_witness):
        return WriteOutage(
            _failover_s(loss, spec), "the remaining server then goes on alone", "" if has_witness else fix
        )
    # The scheduler adds a member only under a serving primary, which a forecast cannot promote.
    free = {site.id for site in fleet.sites if check_node(spec, site, fleet.usage(site.id)) is None}
    free = (free | loss.replanned.postgres.get(spec.id, group).members.keys()) - group.members.keys()
    if not free or not loss.keeps_quorum:
        return WriteOutage(math.inf, "writes wait, because no standby is left and none can be added", fix)
    rebuild_s = loss.detection_s + min(settings.rebuild_after_s, URGENT_REBUILD_MS / 1000)
    reason = f"writes wait for a new standby on {_either(loss, free)}, and longer if there is much data to copy"
    return WriteOutage(max(rebuild_s, _failover_s(loss, spec)) + PROMOTION_S, reason, fix)


def _either(loss: NodeLoss, nodes: set[NodeId]) -> str:
    names = (loss.state.nodes[node].name if node in loss.state.nodes else node for node in sorted(nodes))
    return " or ".join(sorted(names)[:3])
