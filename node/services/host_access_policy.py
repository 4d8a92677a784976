"""Deny project-limited callers the settings that `node.api.token_limits` marks as reaching the host. No I/O."""

from collections.abc import Collection, Iterable, Iterator

from consensus.state.cluster import ClusterState
from node.api.caller import Caller
from node.api.token_limits import Reach, settings
from orca.errors import ForbiddenError
from orca.model.ids import ProjectName, display_name
from orca.model.spec.service import ServiceSpec

_UNLIMITED = "this requires an admin, or a deployer that is not limited to projects"


def check_confined(caller: Caller, spec: ServiceSpec) -> None:
    """Raise ForbiddenError if `caller` is limited to projects and `spec` could reach others through the host."""
    if caller.projects and (wanted := ", ".join(dict.fromkeys(_host_privileges(spec)))):
        raise ForbiddenError(
            f"permission denied: {caller.actor} is limited to {', '.join(caller.projects)}, and "
            f"{display_name(spec.id)} requests host access ({wanted[:300]}); {_UNLIMITED}"
        )


def check_nothing_added(state: ClusterState, specs: Iterable[ServiceSpec], projects: Collection[ProjectName]) -> None:
    """Raise ForbiddenError if a caller limited to `projects` would give a project a privilege that it lacks now."""
    for spec in specs if projects else ():
        if added := set(_privileges(spec)):
            present = (one.spec for one in state.services.values() if one.spec.project == spec.project)
            added.difference_update(*map(_privileges, present))
        if added:
            raise ForbiddenError(
                f"permission denied: {display_name(spec.id)} requests {', '.join(sorted(added))[:300]}, which no "
                f"service of its project has now; {_UNLIMITED}"
            )


def _host_privileges(spec: ServiceSpec) -> Iterator[str]:
    return settings(spec, Reach.DENIED)


def _privileges(spec: ServiceSpec) -> Iterator[str]:
    yield from _host_privileges(spec)
    for one in settings(spec, Reach.KEPT):
        yield f"preempts at priority {spec.priority}" if one == "preempts" else one
