"""Wait for the update of a project."""

import math
from typing import Final

import trio

from orca.client import NodeClient
from orca.commands.progress import Notice, Report
from orca.commands.restore_waiter import NODE_AWAY_S
from orca.errors import (
    ConflictError,
    DeployFailedError,
    NodeUnreachableError,
    NotAvailableError,
    NotFoundError,
)
from orca.model.updates.progress import UpdatePhase, UpdateView

POLL_S: Final = 0.3
_GOES_ON: Final = "the update goes on; `orca updates` shows its state"


async def wait_for_update(
    client: NodeClient, update: UpdateView, report: Report, timeout_s: float | None = None
) -> UpdateView:
    """Report each phase of an update, and return it once it is applied. Raises OrcaError for any other outcome."""
    with trio.move_on_after(math.inf if timeout_s is None else timeout_s):
        while update.ended_at_ms is None:
            report(Notice(text=f"{update.project}: {update.text.removesuffix(f': {update.failure}')}"))
            latest = await _next_phase(client, update)
            if latest.rehearsal and not update.rehearsal:
                report(Notice(text=f"{update.project}: rehearsed on a copy: {latest.rehearsal}"))
            update = latest

    if update.ended_at_ms is None:
        raise DeployFailedError(f"the update of {update.project} has not ended yet", hint=_GOES_ON)
    if update.phase is not UpdatePhase.DONE:
        raise DeployFailedError(f"{update.project}: {update.text}")
    return update


async def _next_phase(client: NodeClient, update: UpdateView) -> UpdateView:
    heard_at = trio.current_time()
    while True:
        await trio.sleep(POLL_S)
        try:
            latest = await client.latest_update(update.project)
        except (NodeUnreachableError, NotAvailableError, NotFoundError) as error:
            if trio.current_time() - heard_at < NODE_AWAY_S:
                continue
            raise type(error)(error.message, hint=_GOES_ON) from error

        heard_at = trio.current_time()
        if latest.id == update.id and (latest.phase, latest.text) != (update.phase, update.text):
            return latest
        # An earlier update comes from another node, which lags.
        if latest.id != update.id and latest.began_at_ms >= update.began_at_ms:
            raise ConflictError(f"a later update of {update.project} has taken the place of this one")
