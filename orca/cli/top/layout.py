"""Pane layout for `orca top`. Never blocks."""

from collections.abc import Sequence
from typing import Final, NamedTuple

from orca.cli.top.panes import Pane

ROWS_MIN: Final = 12
COLUMNS_MIN: Final = 40
WIDE_COLUMNS: Final = 150
WIDE_ROWS: Final = 30
"""From this size, nodes and alerts are always shown beside the services."""
_AROUND: Final = 3
"""Rows used by the header, the status line and the key hints."""
_GAP: Final = 2


class Box(NamedTuple):
    """Screen region of a pane, including its title. `tabs` are the panes that share the region."""

    pane: Pane
    top: int
    left: int
    height: int
    width: int
    tabs: tuple[Pane, ...]


def arrange(
    rows: int, columns: int, below: Pane, stream: Pane, services: int, panes: Sequence[Pane]
) -> tuple[Box, ...]:
    """Divide `rows` by `columns` among the available `panes`.

    The `services` rows get the space they need, up to half of the screen, and `below` gets the rest. A large screen
    shows services, nodes, alerts and `stream` (events, logs or GPUs) together.
    """
    room = rows - _AROUND
    upper = min(max(services + 2, 5), room // 2)
    if columns < WIDE_COLUMNS or rows < WIDE_ROWS:
        lower = tuple(pane for pane in panes if pane is not Pane.SERVICES)
        return (
            Box(Pane.SERVICES, 1, 0, upper, columns, (Pane.SERVICES,)),
            Box(below, 1 + upper, 0, room - upper, columns, lower),
        )
    upper = room // 2
    left = columns * 3 // 5
    nodes = upper // 2
    streams = tuple(pane for pane in panes if pane in {Pane.EVENTS, Pane.LOGS, Pane.GPUS})
    beside = columns - left - _GAP
    return (
        Box(Pane.SERVICES, 1, 0, upper, left, (Pane.SERVICES,)),
        Box(Pane.NODES, 1, left + _GAP, nodes, beside, (Pane.NODES,)),
        Box(Pane.ALERTS, 1 + nodes, left + _GAP, upper - nodes, beside, (Pane.ALERTS,)),
        Box(stream, 1 + upper, 0, room - upper, columns, streams),
    )


def window(total: int, at: int, height: int) -> range:
    """Return the range of `total` rows to show in `height` lines so that row `at` is visible."""
    first = min(max(at - height // 2, 0), max(total - height, 0))
    return range(first, min(first + height, total))
