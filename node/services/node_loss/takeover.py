"""Predict what a project that fails over does without one of its members. No I/O."""

import math
from typing import Final

from consensus.scheduler.data_controller import WriteOutage
from consensus.scheduler.failover.members import URGENT_REBUILD_MS
from consensus.scheduler.failover.obstacles import node_names
from consensus.scheduler.failover.owner_health import TAKEOVER_AFTER_MS
from consensus.state.queries.witnesses import relies_on_witness
from consensus.state.records.failover import FailoverGroup
from node.services.node_loss.recovery_time import detection_s, start_s
from node.services.node_loss.scenario import Scenario
from orca.model.spec.service import ServiceSpec

ELECTION_S: Final = 2.5
"""For the standbys to report their newest snapshots, and for the winner to mount its data."""
STANDBY_FIX: Final = "get its standbys following; `orca status` says why they are not"


def pool_outage(scenario: Scenario, spec: ServiceSpec) -> WriteOutage | None:
    """Return the effect on a service with pooled volumes; None if it has none, or no member is lost."""
    loss = scenario.loss
    group = loss.hit_group(spec.project)
    if group is None or not loss.mounts_pool(spec):
        return None
    if not scenario.keeps_quorum and group.owner not in scenario.remaining:
        return WriteOutage(math.inf, "no standby takes over without a quorum")
    if loss.lacks_owner(spec.project):
        return WriteOutage(math.inf, "no remaining standby is known to have every confirmed write", STANDBY_FIX)

    after = loss.group_after(spec.project) if scenario.keeps_quorum else group
    owner = scenario.name_of(after.owner)
    outage = WriteOutage(0, f"its volumes are on {owner}")
    if after.owner != group.owner:
        seconds = detection_s(scenario) + TAKEOVER_AFTER_MS / 1000 + ELECTION_S + start_s(scenario, spec)
        heirs = node_names(scenario.state, (one for one in group.guarantors if one in scenario.remaining), " or ")
        outage = WriteOutage(seconds, f"the standby on {heirs or owner} takes over")

    keeps_standby = any(node in scenario.remaining and node != after.owner for node in group.synchronous)
    if (group.is_asynchronous or keeps_standby) and not loss.lacks_standby(spec.project):
        return outage
    return _without_standby(scenario, group, after, outage)


def _without_standby(
    scenario: Scenario, group: FailoverGroup, after: FailoverGroup, outage: WriteOutage
) -> WriteOutage:
    fix = "give it two standbys: add a node, or raise `failover.standbys`"
    opening = f"{outage.reason}, but " if outage.seconds else ""
    alone_s = max(outage.seconds, detection_s(scenario)) + TAKEOVER_AFTER_MS / 1000
    has_witness = relies_on_witness(scenario.state)
    if not scenario.keeps_quorum or scenario.loss.lacks_standby(group.project):
        return WriteOutage(math.inf, f"{opening}modifying requests fail: no standby is left and none can be added", fix)
    if not after.needs_standby(has_witness=has_witness):
        reason = f"{opening}modifying requests wait until the owner goes on alone"
        return WriteOutage(alone_s, reason, "" if has_witness else fix)
    fresh = [node for node in after.standbys if node in scenario.remaining]
    rebuild_s = detection_s(scenario) + min(group.settings.rebuild_after_s, URGENT_REBUILD_MS / 1000)
    where = node_names(scenario.state, fresh, " or ")
    reason = f"{opening}modifying requests wait for a new standby on {where}, and longer if there is much data to copy"
    return WriteOutage(max(rebuild_s, outage.seconds), reason, fix)
