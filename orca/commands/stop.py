"""`orca stop`: stop all replicas but keep the service."""

from collections.abc import Sequence

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_in_start_order
from orca.commands.progress import Report
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.model.deploys.requests import ServiceChange


async def stop_services(
    client: NodeClient,
    names: Sequence[str],
    report: Report,
    *,
    is_detached: bool = False,
    timeout_s: float | None = None,
) -> ChangeOutcome:
    """Stop the named services and wait until no replica is running.

    All names are resolved before the first change. Raises NotFoundError, AmbiguousNameError or API errors.
    """
    services = resolve_in_start_order(names, (await client.services()).services)
    changes: list[ServiceChange] = []
    for service in reversed(services):  # a replica waits only for dependants that are stopping already
        changes += (await client.stop(service.id)).changes
    goals = tuple(Goal(service=change.service, kind=GoalKind.STOPPED, revision=change.revision) for change in changes)
    return await finish(client, tuple(changes), goals, report, is_detached=is_detached, timeout_s=timeout_s)
