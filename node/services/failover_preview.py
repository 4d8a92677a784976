"""Predict what a deploy does to the failover of its projects. No I/O."""

from collections.abc import Collection, Iterator

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.volumes import FailoverProject, failover_projects
from consensus.state.cluster import ClusterState
from consensus.verdict.views import views_with_protection
from orca.model.deploys.plans import FailoverPlan, PoolRoom
from orca.model.failover.views import FailoverView
from orca.model.ids import ProjectName, ServiceId
from orca.model.volumes.storage import local_volumes


def failover_plans(
    before: ClusterState, after: SchedulingContext, names: Collection[ProjectName]
) -> Iterator[FailoverPlan]:
    """Compare the projects `names` as they are now with the end of a forecast."""
    projects = failover_projects(before)
    views = {view.project: view for view in views_with_protection(after, names)}
    for name in sorted(set(names) & (projects.keys() | views.keys())):
        view, group = views.get(name), before.failover.get(name)
        pooled = frozenset() if group is None else group.volume_ids
        future = frozenset(() if view is None else (*view.volumes, *view.pending))
        was_history_only = group is not None and not group.holds_responses
        yield FailoverPlan(
            project=name,
            was_on=_is_on(projects.get(name)),
            is_on=_is_on(failover_projects(after.state).get(name)),
            entering=tuple(sorted(future - pooled)),
            leaving=tuple(sorted(pooled - future)),
            stops=_running_users(before, name, future ^ pooled),
            members=() if view is None else tuple(_members(after, view)),
            concerns=() if view is None else view.notices,
            protection=None if view is None else view.protection,
            is_history_only=was_history_only if view is None else view.is_history_only,
        )


def _is_on(project: FailoverProject | None) -> bool:
    return project is not None and project.settings is not None and project.settings.fails_over


def _running_users(state: ClusterState, project: ProjectName, volumes: Collection[str]) -> tuple[ServiceId, ...]:
    running = (one for one in state.services.values() if one.spec.project == project and one.replicas)
    specs = (one.spec for one in running if not one.spec.is_job)
    return tuple(sorted(spec.id for spec in specs if any(volume.id in volumes for volume in local_volumes(spec))))


def _members(situation: SchedulingContext, view: FailoverView) -> Iterator[PoolRoom]:
    for node in view.members:
        if (site := situation.places.sites.get(node)) is not None and (pool := site.facts.pool) is not None:
            yield PoolRoom(
                node_name=site.facts.name,
                is_owner=node == view.owner,
                room_bytes=pool.room_bytes,
                free_bytes=pool.free_bytes,
            )
