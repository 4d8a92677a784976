"""Size the buffers in which held output waits.

One confirmation releases at most what the replica's socket can buffer, so a fast download needs a large buffer. The
kernel limits the memory of all TCP sockets together, and slows every one of them near that limit. Hence the budget.
"""

import os
import socket
from contextlib import suppress
from typing import Final

import trio

from node.ingress.gate.flow import Flow

FIRST_BYTES: Final = 2**20
LARGEST_BYTES: Final = 256 * 2**20
GROWTH: Final = 4
SHARE_OF_MEMORY: Final = 1 / 40
"""The kernel's own limit begins at about a sixteenth."""
REVIEW_S: Final = 5.0
_SO_RCVBUFFORCE: Final = 33


class ReceiveBuffers:
    """Gives larger buffers to the flows that fill theirs, and takes them back from those that no longer do."""

    def __init__(self) -> None:
        memory_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
        self._budget_bytes = int(memory_bytes * SHARE_OF_MEMORY)
        self._sizes: dict[Flow, int] = {}

    def add(self, flow: Flow) -> None:
        """Give a new flow its first buffer. The size is only a limit, so an idle flow costs nothing."""
        _resize(flow, FIRST_BYTES)

    def make_room(self, flow: Flow, held_bytes: int) -> None:
        """Enlarge the buffer of a flow that has `held_bytes` waiting, if that is much and the budget allows."""
        size_bytes = self._sizes.get(flow, FIRST_BYTES)
        if held_bytes < size_bytes // GROWTH:
            return
        free_bytes = self._budget_bytes - sum(self._sizes.values())
        wanted_bytes = min(GROWTH * size_bytes, LARGEST_BYTES, size_bytes + free_bytes // 2)
        if wanted_bytes < 2 * size_bytes:
            return

        self._sizes[flow] = wanted_bytes
        _resize(flow, wanted_bytes)
        flow.source.socket.recv(1, socket.MSG_PEEK)  # only a read makes the kernel announce the larger window

    def remove(self, flow: Flow) -> None:
        """Return the share of a flow that has ended."""
        self._sizes.pop(flow, None)

    async def run(self) -> None:
        """Shrink the buffers that have been mostly unused, until cancelled."""
        while True:
            moved_before = {flow: flow.moved_bytes for flow in self._sizes}
            await trio.sleep(REVIEW_S)
            for flow, before_bytes in moved_before.items():
                is_slow = flow.moved_bytes - before_bytes < self._sizes.get(flow, 0)
                if is_slow and flow.source.unread_bytes() < FIRST_BYTES:
                    self.remove(flow)
                    _resize(flow, FIRST_BYTES)


def _resize(flow: Flow, size_bytes: int) -> None:
    connected = flow.source.socket
    with suppress(OSError):  # without root, the kernel's own tuning applies
        connected.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, size_bytes // 2)  # the kernel doubles it
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_WINDOW_CLAMP, size_bytes)
