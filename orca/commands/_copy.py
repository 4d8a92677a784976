"""Wait until the copies in a deploy have their data."""

from collections.abc import Sequence

import trio
from msgspec.structs import replace

from orca.backup_times import format_time
from orca.client import NodeClient
from orca.client._restores import RestoreClient
from orca.commands._restore import wait_for_restore
from orca.commands.progress import Notice, Report
from orca.errors import DeployFailedError, NotAvailableError
from orca.model._copy import CopyView
from orca.model._restore import RestorePhase


async def wait_for_copies(
    client: NodeClient, copies: Sequence[CopyView], report: Report, timeout_s: float | None
) -> tuple[CopyView, ...]:
    """Show the instant of each volume that is being copied, and wait for them all. Raises OrcaError."""
    for copy in (copy for copy in copies if not copy.has_data):
        for volume, at_ms in sorted(copy.data.items()):
            report(Notice(text=f"{volume} gets the data that {copy.source} had at {format_time(at_ms)}"))
        with trio.move_on_after(float("inf") if timeout_s is None else timeout_s) as waiting:
            status = (await RestoreClient(client).show(copy.project)).restore
            status = status and await wait_for_restore(client, copy.project, status, lambda _phase: None)
        if waiting.cancelled_caught:
            raise NotAvailableError(f"{copy.project} does not have its data yet", hint="it goes on; see `orca status`")
        if status is None or status.phase is not RestorePhase.DONE:
            reason = "it was removed" if status is None else status.failure
            raise DeployFailedError(
                f"{copy.project} did not get the data of {copy.source}: {reason}",
                hint=f"nothing has started; deploy again, or run `orca down {copy.project} --volumes`",
            )
    return tuple(replace(copy, has_data=True) for copy in copies)
