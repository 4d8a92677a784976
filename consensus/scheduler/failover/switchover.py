"""Choose the standbys that a project can switch over to, and explain why a draining owner has yet to. No I/O."""

from collections.abc import Iterator

from consensus.failover.ownership import is_pausing
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.capacity import shortages
from consensus.scheduler.failover.controller import gather_evidence
from consensus.scheduler.failover.members import standby_obstacles
from consensus.scheduler.failover.obstacles import describe_missing_standby
from consensus.scheduler.failover.status import failover_view
from consensus.scheduler.failover.volumes import FailoverProject, failover_projects
from orca.model.failover.views import FailoverView
from orca.model.ids import NodeId
from orca.model.nodes.placement import VolumeLeft


def fit_successors(situation: SchedulingContext, project: FailoverProject, view: FailoverView) -> list[NodeId]:
    """Return the standbys that could become the owner without loss and stay it, the best first."""
    group = situation.state.failover[view.project]
    evidence = gather_evidence(situation, project, group)
    # A user may choose a standby that is merely unlike the owner.
    unsuitable = evidence.leaving.union(shortages(situation, project, group, evidence.lacking_room))

    fit = [one for one in view.standbys if one.is_following and one.is_synchronous and not one.fault]
    fit.sort(
        key=lambda standby: (standby.node in evidence.lacking_room, -(standby.behind_since_ms or situation.now_ms))
    )
    return [standby.node for standby in fit if standby.node not in unsuitable]


def move_obstacles(situation: SchedulingContext, project: FailoverProject, view: FailoverView) -> dict[NodeId, str]:
    """Return for each other live node why a project that only keeps history cannot move there; empty if it can."""
    group = situation.state.failover[view.project]
    return standby_obstacles(situation, project, (group.owner,), group.claimed_ids)


def switchovers_left(situation: SchedulingContext, node: NodeId) -> Iterator[VolumeLeft]:
    """Yield the pooled volumes of each project that the draining `node` still owns, also if the project is stopped."""
    groups = [group for group in situation.state.failover.values() if group.owner == node and group.claimed_ids]
    projects = failover_projects(situation.state) if groups else {}
    for group in groups:
        project = projects[group.project]
        reason, is_stuck = _switchover_progress(situation, project, failover_view(situation, group.project, project))
        yield VolumeLeft(volume=", ".join(sorted(group.claimed_ids)), reason=reason, is_stuck=is_stuck)


def _switchover_progress(
    situation: SchedulingContext, project: FailoverProject, view: FailoverView
) -> tuple[str, bool]:
    name, group = view.project, situation.state.failover[view.project]
    evidence = gather_evidence(situation, project, group)
    if view.has_owner_failed:
        return f"{name} cannot switch over: {view.problem or 'its owner has failed'}", not view.can_fail_over
    if view.successor is not None or group.change is not None:
        return f"{name} is {view.change}", False
    if fit_successors(situation, project, view):
        if is_pausing(group, situation.now_ms):
            return f"{view.failure}; `orca switchover {name}/` tries again now", True
        return f"{name} switches over to a standby" + ("" if evidence.may_stop else " once a job has finished"), False
    if view.is_history_only and is_pausing(group, situation.now_ms):
        return f"{view.failure}; `orca switchover {name}/` tries again now", True
    obstacles = standby_obstacles(situation, project, group.members, group.claimed_ids)
    missing = describe_missing_standby(situation, obstacles)
    if not missing or any(not one.problem and one.node not in evidence.leaving for one in view.standbys):
        without = ", but not its earlier snapshots" if view.is_history_only else ""
        return f"{name} switches over once a standby has all its data{without}", False
    unfit = (f"the standby on {one.node_name}: {one.problem or 'it cannot stay there'}" for one in view.standbys)
    return f"{name} cannot switch over: {'; '.join((*unfit, missing))}", True
