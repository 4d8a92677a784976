"""Describe previews, and why one cannot get its pool. No I/O."""

from collections.abc import Iterable

from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover.members import ownership_obstacle
from consensus.scheduler.failover.status import failover_view
from consensus.scheduler.failover.volumes import failover_projects
from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import running_restore
from consensus.state.queries.previews.status import has_failed
from consensus.state.queries.services.releases import services_of
from orca.model.ids import ProjectName
from orca.model.previews import CopyView


def preview_views(state: ClusterState, projects: Iterable[ProjectName]) -> tuple[CopyView, ...]:
    """Return the views of those `projects` that are previews, by name."""
    return tuple(_view(state, project) for project in sorted(state.project_copies.keys() & projects))


def _view(state: ClusterState, project: ProjectName) -> CopyView:
    preview = state.project_copies[project]
    failure = ""
    if has_failed(state, project):
        restore = state.restores.get(project)
        failure = restore.failure if restore is not None and restore.failure else "its services were removed"

    domains: set[str] = set()
    for record in services_of(state, project):
        domains.update(route.domain or "" for route in record.spec.routes)

    return CopyView(
        project=project,
        source=preview.source,
        data=preview.data,
        has_data=preview.has_data,
        failure=failure,
        domains=tuple(sorted(domains)),
        allows=tuple(allowance.value for allowance in preview.allows),
        expires_at_ms=preview.expires_at_ms,
        is_expired=preview.is_expired,
        budget_bytes=preview.budget_bytes,
    )


def pool_obstacle(situation: SchedulingContext, project: ProjectName) -> str:
    """Return why the pool of a new preview cannot take its data at the moment; empty if it can, or is not needed."""
    state = situation.state
    restore = running_restore(state, project)
    node = state.project_copies[project].pool_node
    pooled = failover_projects(state).get(project)
    if restore is None or node is None or pooled is None:
        return ""

    site = situation.places.sites.get(node)
    if site is None:
        return "the node that has the snapshot is unreachable"
    if reason := ownership_obstacle(state, pooled, pooled.wanted, site):
        return f"the snapshot is on {site.facts.name}, which {reason}"
    view = failover_view(situation, project, pooled)
    if restore.waits_for_pool() and view.owner not in {None, node}:
        return f"its volumes have moved away from {site.facts.name}, which has the snapshot"

    pending = {source.volume for source in restore.pending}
    for excluded in view.excluded:
        if excluded.volume in pending:
            return f"volume {excluded.volume} cannot enter a pool: {excluded.reason}"
    if view.problem or pending.issubset(view.volumes):
        return view.problem
    return view.failure or f"its volumes have not entered the pool on {site.facts.name}"
