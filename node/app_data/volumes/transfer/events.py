"""Record the outcome of moves as events, and raise and clear the alert for stale standbys."""

import math
from collections.abc import Callable, Mapping
from typing import Final

import trio

from consensus.state.queries.volume_transfers import stale_at_ms
from consensus.state.records.volume_transfers import FileStandbyRecord, MoveRecord
from consensus.state.tables.services import declares_file_standby
from node.app_data.volumes.transfer.context import TransferContext
from node.store.event_log import EventLog
from orca.model.events import EventKind, Severity
from orca.model.units import format_duration
from orca.model.volumes.views import MovePhase

PAUSE_S: Final = 0.5
CHECK_S: Final = 5.0


class TransferEvents:
    """The leader records the events. Every node that has raised an alert clears it."""

    def __init__(
        self, context: TransferContext, events: EventLog, other_problems: Callable[[], Mapping[str, str]] = dict
    ) -> None:
        self._other_problems = other_problems
        self._context = context
        self._events = events
        self._stale: set[str] = set()

    async def run(self) -> None:
        """Run until cancelled."""
        context = self._context
        for event in self._events.retained:
            if event.kind is EventKind.STANDBY_STALE:
                self._stale.add(event.subject)
            elif event.kind is EventKind.STANDBY_CURRENT:
                self._stale.discard(event.subject)
        ended = {one.id for one in context.state.volume_moves.values() if one.phase.is_over}
        while True:
            seen, moves = context.observed.changes, context.state.volume_moves.values()
            for move in moves if context.replica.is_leader else ():
                if move.phase.is_over and move.id not in ended:
                    self._report_move(move)
            ended = {one.id for one in moves if one.phase.is_over}
            self._report_standbys()
            await trio.sleep(PAUSE_S)
            is_watching = (
                context.state.standbys or self._stale or context.state.service_table.where(declares_file_standby)
            )
            with trio.move_on_after(CHECK_S if is_watching else math.inf):
                await context.observed.wait_change(seen)

    def _report_move(self, move: MoveRecord) -> None:
        what = "standby promotion" if move.standby else "move"
        route = f"{what} of volume {move.label} from {move.source_name} to {move.target_name}"
        if move.phase is MovePhase.DONE:
            self._context.record(EventKind.VOLUME_MOVED, f"{route} is complete", subject=move.volumes[0].id)
        else:
            message = f"{route} failed: {move.failure}"
            self._context.record(EventKind.VOLUME_MOVE_FAILED, message, Severity.WARNING, subject=move.volumes[0].id)

    def _report_standbys(self) -> None:
        context, now = self._context, self._context.clock.wall()
        stale = dict(self._other_problems())
        stale |= {
            one.volumes[0].id: _describe(one, now) for one in context.state.standbys.values() if now >= stale_at_ms(one)
        }
        for volume in sorted(self._stale - stale.keys()):
            self._stale.discard(volume)
            context.record(EventKind.STANDBY_CURRENT, f"{volume}: the standby is no longer stale", subject=volume)
        for volume in sorted(stale.keys() - self._stale) if context.replica.is_leader else ():
            self._stale.add(volume)
            message = f"{volume}: {stale[volume]}"
            context.record(EventKind.STANDBY_STALE, message, Severity.WARNING, subject=volume)


def _describe(standby: FileStandbyRecord, now_ms: int) -> str:
    at_ms = standby.data_at_ms
    age = "has no complete copy" if at_ms is None else f"is {format_duration(round((now_ms - at_ms) / 1000))} old"
    return f"the standby on {standby.target_name} {age}" + (f": {standby.failure}" if standby.failure else "")
