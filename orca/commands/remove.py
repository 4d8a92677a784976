"""`orca rm`: remove services."""

import math
from collections.abc import Sequence
from typing import Final

import trio

from orca.client import NodeClient
from orca.commands.change_outcome import ChangeOutcome, finish
from orca.commands.name_resolution import resolve_services, slot_name
from orca.commands.progress import Report, SpecWarning
from orca.commands.rollout_tracker import Goal, GoalKind
from orca.model.deploys.removal import RemovalRequest
from orca.model.deploys.requests import ChangeReply, ServiceChange
from orca.model.ids import ServiceId
from orca.model.replicas.allocation import TERMINAL_PHASES, DesiredStatus
from orca.model.services.views import AllocationView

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

    Either all are removed or none. Raises NotFoundError, AmbiguousNameError or API errors.
    """
    services = tuple(one.id for one in resolve_services(names, (await client.services()).services))
    if len(services) == 1:
        changes = _reported(await client.remove(services[0]), report)
    else:
        changes = await remove_atomically(client, RemovalRequest(services=services), report)
    return await wait_for_removal(client, changes, report, is_detached=is_detached, timeout_s=timeout_s)


async def remove_atomically(client: NodeClient, request: RemovalRequest, report: Report) -> tuple[ServiceChange, ...]:
    """Commit a removal, and report its warnings."""
    return _reported(await client.remove_together(request), report)


def _reported(reply: ChangeReply, report: Report) -> tuple[ServiceChange, ...]:
    for text in reply.warnings:
        report(SpecWarning(text=text))
    return reply.changes


async def wait_for_removal(
    client: NodeClient,
    changes: tuple[ServiceChange, ...],
    report: Report,
    *,
    is_detached: bool,
    timeout_s: float | None,
) -> ChangeOutcome:
    """Report the committed `changes` and, unless detached, wait until their replicas have stopped."""
    goals = tuple(Goal(service=change.service, kind=GoalKind.GONE, revision=change.revision) for change in changes)
    outcome = await finish(client, changes, goals, report, is_detached=is_detached, timeout_s=timeout_s)
    if outcome.wait is not None and not outcome.wait.failures:
        for replica in await _wait_for_replicas(client, {change.service for change in changes}, timeout_s):
            state = "is still stopping"
            if _is_unobserved(replica):
                state = "may still be running; it is stopped when that node and its runtime respond again"
            report(SpecWarning(text=f"{slot_name(replica)} on {replica.node_name or replica.node} {state}"))
    return outcome


async def _wait_for_replicas(
    client: NodeClient, services: set[ServiceId], timeout_s: float | None
) -> list[AllocationView]:
    """Wait while replicas of removed services drain. Return those that are not known to have stopped.

    Replicas stop after those that depend on them, so by default the time starts again whenever one has stopped.
    """
    deadline = trio.current_time() + (REPLICAS_STOP_S_MAX if timeout_s is None else timeout_s)
    left_before = math.inf
    while True:
        replicas = (one for one in (await client.allocations()).allocations if one.service in services)
        left = [one for one in replicas if one.desired is DesiredStatus.STOPPED and one.phase not in TERMINAL_PHASES]
        if timeout_s is None and len(left) < left_before:
            deadline = trio.current_time() + REPLICAS_STOP_S_MAX
        left_before = len(left)
        if all(map(_is_unobserved, left)) or trio.current_time() >= deadline:
            return left
        await trio.sleep(_POLL_S)


def _is_unobserved(replica: AllocationView) -> bool:
    return replica.silent_ms is not None or replica.is_unknown
