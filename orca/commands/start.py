"""`orca start`: start stopped services."""

from collections.abc import Sequence

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_in_start_order
from orca.commands.progress import Report, SpecWarning
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.model.deploys.requests import ServiceChange


async def start_services(
    client: NodeClient,
    names: Sequence[str],
    report: Report,
    *,
    is_detached: bool = False,
    timeout_s: float | None = None,
    accept_empty: bool = False,
) -> ChangeOutcome:
    """Start the named services and wait until they are healthy. `accept_empty` stops waiting for lost data.

    All names are resolved before the first change. Raises NotFoundError, AmbiguousNameError or API errors.
    """
    services = resolve_in_start_order(names, (await client.services()).services)
    changes: list[ServiceChange] = []
    for service in services:
        reply = await (client.accept_empty(service.id) if accept_empty else client.start(service.id))
        changes += reply.changes
        for warning in reply.warnings:
            report(SpecWarning(text=warning))
    goals = tuple(Goal(service=change.service, kind=GoalKind.HEALTHY, revision=change.revision) for change in changes)
    return await finish(client, tuple(changes), goals, report, is_detached=is_detached, timeout_s=timeout_s)
