"""Result type shared by all commands that change services."""

import msgspec

from orca.client import NodeClient
from orca.commands.progress import Accepted, Report
from orca.commands.rollout_tracker import Goal
from orca.commands.rollout_waiter import WaitOutcome, wait_for
from orca.model.deploys.requests import ServiceChange
from orca.model.failover.views import FailoverView
from orca.model.previews import CopyView
from orca.model.updates.progress import UpdateView


class ChangeOutcome(msgspec.Struct, frozen=True, kw_only=True):
    """The committed changes and the result of waiting for them (None if detached).

    `failover` is where the deployed projects that ask for it stood at the end of the wait.
    `project_copies` are those that are previews. A rehearsed deploy has its `update` instead of `changes`.
    """

    changes: tuple[ServiceChange, ...]
    wait: WaitOutcome | None = None
    warnings: tuple[str, ...] = ()
    failover: tuple[FailoverView, ...] = ()
    project_copies: tuple[CopyView, ...] = ()
    update: UpdateView | None = None


async def finish(
    client: NodeClient,
    changes: tuple[ServiceChange, ...],
    goals: tuple[Goal, ...],
    report: Report,
    *,
    is_detached: bool = False,
    timeout_s: float | None = None,
) -> ChangeOutcome:
    """Report `changes` as accepted and, unless detached, wait for `goals`."""
    report(Accepted(changes=changes))
    if is_detached:
        return ChangeOutcome(changes=changes)
    return ChangeOutcome(changes=changes, wait=await wait_for(client, goals, report, timeout_s=timeout_s))
