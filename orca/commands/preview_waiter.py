"""Wait until the previews in a deploy have their data."""

from collections.abc import Sequence

import trio
from msgspec.structs import replace

from orca.client import NodeClient
from orca.client.restores import RestoreClient
from orca.commands.progress import Notice, Report
from orca.commands.restore_waiter import wait_for_restore
from orca.errors import DeployFailedError, NotAvailableError
from orca.messages.times import format_time
from orca.model.previews import CopyView
from orca.model.restores.views import RestorePhase


async def wait_for_previews(
    client: NodeClient, previews: Sequence[CopyView], report: Report, timeout_s: float | None
) -> tuple[CopyView, ...]:
    """Show the instant of each volume that is being copied, and wait for them all. Raises OrcaError."""
    for preview in previews:
        if preview.has_data:
            continue
        for volume, at_ms in sorted(preview.data.items()):
            report(Notice(text=f"{volume} gets the data that {preview.source} had at {format_time(at_ms)}"))
        with trio.move_on_after(float("inf") if timeout_s is None else timeout_s) as waiting:
            status = (await RestoreClient(client).show(preview.project)).restore
            status = status and await wait_for_restore(client, preview.project, status, lambda _phase: None)
        if waiting.cancelled_caught:
            raise NotAvailableError(
                f"{preview.project} does not have its data yet", hint="it goes on; see `orca status`"
            )
        if status is None or status.phase is not RestorePhase.DONE:
            reason = "it was removed" if status is None else status.failure
            raise DeployFailedError(
                f"{preview.project} did not get the data of {preview.source}: {reason}",
                hint=f"nothing has started; deploy again, or run `orca down {preview.project} --volumes`",
            )
    return tuple(replace(preview, has_data=True) for preview in previews)
