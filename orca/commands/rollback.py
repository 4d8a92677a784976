"""`orca rollback`: restore an earlier revision of a service, or undo a project's last deploy."""

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import named_project, resolve_service
from orca.commands.progress import Report, SpecWarning
from orca.commands.rollout_tracker import goals_of
from orca.errors import InvalidRequestError
from orca.model.ids import SpecRevision
from orca.model.project_view import ActionPlan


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
    project = named_project(name, services)
    if project is None:
        reply = await client.rollback(resolve_service(name, services).id, revision)
    elif revision is None:
        reply = await client.rollback_project(project)
    else:
        raise InvalidRequestError(
            f"--to needs a service, but {project} is a project", hint="omit --to to undo the project's last deploy"
        )
    for warning in reply.warnings:
        report(SpecWarning(text=warning))
    return await finish(
        client, reply.changes, goals_of(reply.changes), report, is_detached=is_detached, timeout_s=timeout_s
    )


async def plan_rollback(client: NodeClient, name: str, revision: int | None) -> ActionPlan:
    """Return what undoing the last deploy of the project `name` would do. Raises OrcaError."""
    project = named_project(name, (await client.services()).services)
    if project is None or revision is not None:
        raise InvalidRequestError(
            "--dry-run needs a project, and does not work with --to",
            hint="write PROJECT/; for a service, `orca history SERVICE` shows what each revision changed",
        )
    return await client.plan_project_rollback(project)
