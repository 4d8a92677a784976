"""`orca rollback`: restore an earlier revision."""

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_service
from orca.commands.progress import Report, SpecWarning
from orca.commands.rollout_tracker import goals_of
from orca.model.ids import SpecRevision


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

    Raises NotFoundError, AmbiguousNameError or API errors, such as for a revision that is no longer kept.
    """
    service = resolve_service(name, (await client.services()).services)
    reply = await client.rollback(service.id, revision)
    for warning in reply.warnings:
        report(SpecWarning(text=warning))
    return await finish(
        client, reply.changes, goals_of(reply.changes), report, is_detached=is_detached, timeout_s=timeout_s
    )
