"""`orca rm`: remove services."""

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

import trio

from orca import compat
from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_services
from orca.commands.progress import Report
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.errors import NotFoundError
from orca.model.allocation import TERMINAL_PHASES
from orca.model.core_api_view import ServiceChange
from orca.model.ids import ServiceId

REPLICAS_STOP_S_MAX: Final = 60.0
_POLL_S: Final = 0.2


async def remove_services(
    client: NodeClient,
    names: Sequence[str],
    report: Report,
    *,
    is_detached: bool = False,
    timeout_s: float | None = None,
) -> ChangeOutcome:
    """Remove the named services and wait until their replicas have stopped.

    All names are resolved before the first change. Raises NotFoundError, AmbiguousNameError or API errors.
    """
    services = resolve_services(names, (await client.services()).services)
    changes: list[ServiceChange] = []
    for service in services:
        changes += (await client.remove(service.id)).changes
    goals = tuple(Goal(service=change.service, kind=GoalKind.GONE, revision=change.revision) for change in changes)
    outcome = await finish(client, tuple(changes), goals, report, is_detached=is_detached, timeout_s=timeout_s)
    if not is_detached:
        with trio.move_on_after(REPLICAS_STOP_S_MAX if timeout_s is None else timeout_s):
            for service in services:
                await _wait_for_replicas_to_stop(client, service.id)
    return outcome


async def _wait_for_replicas_to_stop(client: NodeClient, service: ServiceId) -> None:
    """Wait until a removed service has no replicas left. Draining can outlast the removal."""
    while True:
        try:
            replicas = (await client.allocations(service)).allocations
        except NotFoundError:
            return
        if all(replica.phase in TERMINAL_PHASES for replica in replicas):
            return
        await trio.sleep(_POLL_S)


if not TYPE_CHECKING:
    __getattr__ = compat.renamed(__name__)
