"""Choose the standbys that a project can switch over to. No I/O."""

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover_controller import gather_evidence
from consensus.scheduler.failover_volumes import FailoverProject
from orca.model.failover_view import FailoverView
from orca.model.ids import NodeId


def successors(situation: SchedulingContext, project: FailoverProject, view: FailoverView) -> list[NodeId]:
    """Return the standbys that could become the owner without loss and stay it, the most current first."""
    leaving = gather_evidence(situation, project, situation.state.failover[view.project]).leaving
    fit = [one for one in view.standbys if one.is_following and one.is_synchronous and not one.fault]
    fit.sort(key=lambda standby: -(standby.behind_since_ms or situation.now_ms))
    return [standby.node for standby in fit if standby.node not in leaving]
