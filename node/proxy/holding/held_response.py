"""Count how much of one response on the fast path is confirmed.

The response stops while it waits, so the rest of its body gathers in the replica's socket. A confirmation also covers
what had arrived there when it was asked for. A download therefore needs one for each socket buffer rather than for each
read, takes no memory of the proxy's, and can still be spliced.
"""

import fcntl
import struct
import termios
from typing import Final

from node.proxy.holding.confirmation_queue import ConfirmationQueue, OnOutcome
from node.proxy.transport.buffered_socket import BufferedSocket

_COUNT: Final = struct.Struct("i")


class HeldResponse:
    """Call `on_read` after each read from the replica, and send nothing while it `must_wait`."""

    __slots__ = ("_covered_bytes", "_queue", "must_wait")

    def __init__(self, queue: ConfirmationQueue) -> None:
        self._queue = queue
        self.must_wait = True
        """Whether something was read that no confirmation covers. At first, that is the head."""
        self._covered_bytes = 0
        """How many of the next bytes from the replica are confirmed already."""

    def read_limit(self, wanted_bytes: int) -> int:
        """Return how much to read next, so that confirmed bytes do not have to wait with later ones."""
        return min(wanted_bytes, self._covered_bytes or wanted_bytes)

    def on_read(self, size_bytes: int) -> None:
        """Record a read from the replica."""
        if size_bytes > self._covered_bytes:
            self.must_wait = True
        self._covered_bytes = max(0, self._covered_bytes - size_bytes)

    def ask(self, wire: BufferedSocket | None, on_outcome: OnOutcome) -> None:
        """Join the next confirmation. `wire` has the rest of the response, and must not be read until the outcome."""

        def count_arrived() -> OnOutcome:
            arrived_bytes = 0 if wire is None else _unread_bytes(wire)

            def release(is_confirmed: bool) -> None:
                if is_confirmed:
                    self.must_wait = False
                    self._covered_bytes = arrived_bytes
                on_outcome(is_confirmed)

            return release

        self._queue.add(count_arrived)


def _unread_bytes(wire: BufferedSocket) -> int:
    descriptor = wire.socket.fileno()
    if descriptor < 0:  # the client has left meanwhile
        return 0
    (count,) = _COUNT.unpack(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(_COUNT.size)))
    return int(count)
