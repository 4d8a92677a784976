"""`orca promote`, `orca pause` and `orca resume`: control a rollout."""

from collections.abc import Awaitable, Callable

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_service
from orca.commands.progress import Report
from orca.commands.rollout_tracker import goals_of
from orca.model.deploys.requests import ChangeReply
from orca.model.ids import ServiceId


async def promote_service(
    client: NodeClient, name: str, report: Report, *, is_detached: bool = False, timeout_s: float | None = None
) -> ChangeOutcome:
    """Promote the canary or green revision and wait for the rollout.

    Raises NotFoundError or AmbiguousNameError for `name`, or ConflictError if nothing awaits promotion.
    """
    return await _continue_rollout(client, name, client.promote, report, is_detached=is_detached, timeout_s=timeout_s)


async def resume_service(
    client: NodeClient, name: str, report: Report, *, is_detached: bool = False, timeout_s: float | None = None
) -> ChangeOutcome:
    """Resume a paused rollout and wait until it finishes or needs an operator again."""
    return await _continue_rollout(client, name, client.resume, report, is_detached=is_detached, timeout_s=timeout_s)


async def pause_service(client: NodeClient, name: str, report: Report) -> ChangeOutcome:
    """Pause a rollout: start no new replicas and stop no old ones. Raises ConflictError if none is in progress."""
    service = resolve_service(name, (await client.services()).services)
    return await finish(client, (await client.pause(service.id)).changes, (), report)


async def _continue_rollout(
    client: NodeClient,
    name: str,
    change: Callable[[ServiceId], Awaitable[ChangeReply]],
    report: Report,
    *,
    is_detached: bool,
    timeout_s: float | None,
) -> ChangeOutcome:
    service = resolve_service(name, (await client.services()).services)
    changes = (await change(service.id)).changes
    return await finish(client, changes, goals_of(changes), report, is_detached=is_detached, timeout_s=timeout_s)
