"""`orca restart`: restart all replicas."""

from collections.abc import Sequence

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_in_start_order
from orca.commands.progress import Report
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.model.deploys.requests import ServiceChange
from orca.model.ids import ServiceId


async def restart_services(
    client: NodeClient,
    names: Sequence[str],
    report: Report,
    *,
    is_fresh: bool = False,
    is_detached: bool = False,
    timeout_s: float | None = None,
) -> ChangeOutcome:
    """Restart the named services and wait until their replicas are healthy.

    All names are resolved before the first change. Raises NotFoundError, AmbiguousNameError or API errors.
    """
    services = resolve_in_start_order(names, (await client.services()).services)
    latest: dict[ServiceId, ServiceChange] = {}  # a dependent can be restarted both by name and with its dependency
    for service in services:
        reply = await client.restart(service.id, is_fresh=is_fresh)
        latest |= {change.service: change for change in reply.changes}
    changes = tuple(latest.values())
    goals = tuple(Goal(service=change.service, kind=GoalKind.HEALTHY, revision=change.revision) for change in changes)
    return await finish(client, changes, goals, report, is_detached=is_detached, timeout_s=timeout_s)
