"""`orca rollback`: restore an earlier revision of a service, or undo a project's last deploy."""

from collections.abc import Sequence

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import named_project, resolve_service
from orca.commands.progress import Report, SpecWarning
from orca.commands.rollout_tracker import goals_of
from orca.errors import InvalidRequestError
from orca.model.ids import ProjectName, SpecRevision
from orca.model.projects.views import ActionPlan
from orca.model.services.views import ServiceView


async def rollback_service(
    client: NodeClient,
    name: str,
    report: Report,
    *,
    revision: SpecRevision | None = None,
    is_detached: bool = False,
    timeout_s: float | None = None,
) -> ChangeOutcome:
    """Redeploy `revision` (default: the previous one) as a new revision and wait until it is healthy.

    If `name` is a project, undo its last deploy.
    Raises NotFoundError, AmbiguousNameError or API errors, such as for a revision that is no longer kept.
    """
    services = (await client.services()).services
    project = _project_to_roll_back(name, services, revision)
    if project is None:
        reply = await client.rollback(resolve_service(name, services).id, revision)
    else:
        reply = await client.rollback_project(project)
    for warning in reply.warnings:
        report(SpecWarning(text=warning))
    return await finish(
        client, reply.changes, goals_of(reply.changes), report, is_detached=is_detached, timeout_s=timeout_s
    )


async def plan_rollback(client: NodeClient, name: str, revision: SpecRevision | None) -> ActionPlan:
    """Return what `rollback_service` would do. Raises OrcaError."""
    services = (await client.services()).services
    project = _project_to_roll_back(name, services, revision)
    if project is None:
        return await client.plan_rollback(resolve_service(name, services).id, revision)
    return await client.plan_project_rollback(project)


def _project_to_roll_back(
    name: str, services: Sequence[ServiceView], revision: SpecRevision | None
) -> ProjectName | None:
    """Return the project that `name` stands for; None for a service."""
    project = named_project(name, services)
    if project is not None and revision is not None:
        raise InvalidRequestError(
            f"--to needs a service, but {project} is a project", hint="omit --to to undo the project's last deploy"
        )
    return project
