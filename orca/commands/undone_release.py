"""Find out beforehand whether a deploy or a rollback brings back a release that a restore has undone.

Nothing here raises: the change itself reports any error, and repeats the warnings.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from orca.client import NodeClient
from orca.client.restores import RestoreClient
from orca.commands.name_resolution import named_project, resolve_service
from orca.errors import OrcaError
from orca.model.deploys.requests import DeployRequest

type Confirm = Callable[[Sequence[str]], Awaitable[None]]
"""Shows the warnings, and raises unless the user wants to go on."""


async def deploy_risks(client: NodeClient, request: DeployRequest) -> tuple[str, ...]:
    """Return the warnings for a deploy whose images have been built. Only a restored project pays for a plan."""
    for project in sorted({spec.project for spec in request.specs}):
        with suppress(OrcaError):
            if (await RestoreClient(client).show(project)).has_undone_release:
                return (await client.plan(replace(request, builds={}))).undone_releases
    return ()


async def rollback_risks(client: NodeClient, name: str, revision: int | None) -> list[str]:
    """Return the warnings for the rollback of a service or a project."""
    try:
        services = (await client.services()).services
        project, service = named_project(name, services), None
        if project is None:
            view = resolve_service(name, services)
            project, service = view.project, view.id
        reply = await RestoreClient(client).show(project)
    except OrcaError:
        return []
    return [risk.warning for risk in reply.risky_rollbacks if (risk.service, risk.revision) == (service, revision)]
