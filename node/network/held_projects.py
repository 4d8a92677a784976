"""Which projects must wait with their output, or may send none. No I/O."""

from typing import Final

from consensus.state.cluster import ClusterState
from orca.model.failover.settings import WriteHold
from orca.model.ids import ProjectName
from orca.model.spec.service import ServiceSpec
from orca.model.updates.progress import UpdatePhase

_UNDECIDED: Final = frozenset({UpdatePhase.APPLYING, UpdatePhase.UNDOING})


def is_cut_off(state: ClusterState, project: ProjectName) -> bool:
    """Return whether `project` must send nothing, because an update may still undo what it writes."""
    update = state.updates.get(project)
    return update is not None and update.is_shut and update.phase in _UNDECIDED and not update.allows_outgoing


def project_hold(state: ClusterState, project: ProjectName) -> WriteHold | None:
    """Return the ownership that must confirm the output of `project`; None if that is not held."""
    group = state.failover.get(project)
    return None if group is None else group.hold


def guarded_projects(state: ClusterState) -> set[ProjectName]:
    """Return the projects whose packets are held or dropped now."""
    held = {project for project, group in state.failover.items() if group.hold is not None}
    return held.union(project for project in state.updates if is_cut_off(state, project))


def holds_replies(spec: ServiceSpec) -> bool:
    """Return whether a service of a project that fails over has not opted out of holding its replies."""
    return spec.fails_over and spec.ingress.rules.hold != ()
