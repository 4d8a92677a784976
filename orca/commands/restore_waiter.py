"""Wait for the restore of a project, and then for its services."""

from collections.abc import Callable
from typing import Final

import trio

from orca.client import NodeClient
from orca.client.restores import RestoreClient
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.commands.rollout_waiter import WaitOutcome, wait_for
from orca.errors import ConflictError, NodeUnreachableError, NotAvailableError
from orca.model.ids import ProjectName
from orca.model.restores.views import RestorePhase, RestoreStatus

POLL_S: Final = 0.1
SLOW_POLL_S: Final = 1.0
NODE_AWAY_S: Final = 60.0


async def wait_for_restore(
    client: NodeClient, project: ProjectName, status: RestoreStatus, on_phase: Callable[[RestorePhase], None]
) -> RestoreStatus:
    """Return the restore once it has ended or is stuck. A node that is unreachable has a minute to return."""
    began_at = heard_at = trio.current_time()
    on_phase(status.phase)
    while not (status.phase.has_ended or status.is_stuck):
        await trio.sleep(POLL_S if trio.current_time() - began_at < NODE_AWAY_S else SLOW_POLL_S)
        try:
            latest = (await RestoreClient(client).show(project)).restore
        except (NodeUnreachableError, NotAvailableError) as error:
            if trio.current_time() - heard_at < NODE_AWAY_S:
                continue
            hint = f"the restore goes on; `orca restore {project} --list` shows its state"
            raise type(error)(error.message, hint=hint) from error
        heard_at = trio.current_time()
        if latest is None or latest.began_at_ms < status.began_at_ms:  # another node responds, which lags
            continue
        if latest.id != status.id:
            raise ConflictError(f"another restore of {project} has begun meanwhile")
        if latest.phase is not status.phase:
            on_phase(latest.phase)
        status = latest
    return status


async def wait_for_services(client: NodeClient, status: RestoreStatus) -> WaitOutcome:
    """Wait until the services that a restore has started are healthy."""
    started = (service for service in (await client.services()).services if service.id in status.services)
    goals = tuple(Goal(service=service.id, kind=GoalKind.HEALTHY, revision=service.revision) for service in started)
    return await wait_for(client, goals, lambda _progress: None) if goals else WaitOutcome()
