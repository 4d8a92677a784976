"""Lend a wide flow-control window to the connections that are uploading, within a budget of memory.

An upload moves at most one window in each round trip. But a window is also what a client can make the proxy buffer,
so only a few connections get a wide one, and it stays open until they close.
"""

from typing import Final

import h2.connection

from node.proxy.window_budget import WindowBudget

EXTRA_BYTES: Final = 4 * 2**20
UPLOAD_BYTES_MIN: Final = 64 * 1024
"""A smaller body is not worth a part of the budget."""


class WideWindow:
    """That of one connection. One stream has it at a time, so a stalled upload leaves the others their usual room."""

    def __init__(self, budget: WindowBudget, frames: h2.connection.H2Connection) -> None:
        self._budget = budget
        self._frames = frames
        self._is_lent = False
        self._holder = 0

    def offer(self, stream: int, passed_bytes: int) -> None:
        """Widen the window of a `stream` that is still sending, if the app has taken enough of it and there is room."""
        if self._holder or passed_bytes < UPLOAD_BYTES_MIN:
            return
        if not self._is_lent:
            if self._budget.free_bytes < EXTRA_BYTES:
                return
            self._budget.free_bytes -= EXTRA_BYTES
            self._is_lent = True
            self._frames.increment_flow_control_window(EXTRA_BYTES)
        self._frames.increment_flow_control_window(EXTRA_BYTES, stream)
        self._holder = stream

    def on_stream_ended(self, stream: int) -> None:
        """Let the next upload have the window."""
        if stream == self._holder:
            self._holder = 0

    def close(self) -> None:
        """Return the connection's part of the budget."""
        if self._is_lent:
            self._budget.free_bytes += EXTRA_BYTES
            self._is_lent = False
