"""The two directions of a connection to a service that fails over.

Orca cannot tell which bytes of a stream acknowledge a write, so all output waits, and so does its end. A confirmation
releases what had arrived before it was asked for, and never more.
"""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import trio

from node.ingress.gate.flow import Endpoint, Flow, Plumbing
from node.ingress.gate.receive_buffers import ReceiveBuffers
from node.proxy.holding.confirmation_queue import BULK_INTERVAL_S, ConfirmationQueue, OnOutcome
from node.proxy.upload_window import PAUSE_MAX_S, UploadWindow

CONFIRMATIONS_MAX: Final = 3
"""Apps often send a reply in several pieces. With one confirmation at a time, the second would wait twice as long."""
BULK_BYTES_MIN: Final = 4 * 2**20
"""A flow with this much in one `BULK_INTERVAL_S` is a download, for which throughput matters more than delay."""


class Holding(NamedTuple):
    """What a held flow needs. It calls `resume` after a wait, with False if the connection must be reset."""

    queue: ConfirmationQueue
    buffers: ReceiveBuffers
    resume: Callable[[bool], None]


class HeldOutput(Flow):
    """The flow from the replica to the client."""

    __slots__ = (
        "_asked_bytes",
        "_holding",
        "_is_bulk",
        "_is_end_asked",
        "_is_queued",
        "_open",
        "_period_at",
        "_period_bytes",
    )

    def __init__(self, source: Endpoint, sink: Endpoint, plumbing: Plumbing, holding: Holding) -> None:
        super().__init__(source, sink, plumbing)
        self._holding = holding
        self._asked_bytes = 0
        self._is_end_asked = False
        self._is_queued = False
        self._open = 0
        self._is_bulk = False
        self._period_at = 0.0
        self._period_bytes = 0
        holding.buffers.add(self)

    @property
    def is_waiting(self) -> bool:
        """Whether the flow waits for a standby."""
        return self._is_queued or self._open > 0

    def advance(self) -> None:
        """Move what is confirmed, and ask about what is new. Raises OSError."""
        self._move_released()
        if self.is_done:
            return

        arrived_bytes = self.moved_bytes + self.source.unread_bytes()
        new_bytes = arrived_bytes - self._asked_bytes
        backlog_bytes = self.released_bytes - self.moved_bytes
        if not backlog_bytes:
            self._holding.buffers.make_room(self, arrived_bytes - self.released_bytes)

        # A slow client would otherwise cause a confirmation for each of its reads.
        has_news = new_bytes > backlog_bytes or (self.source.has_ended and not self._is_end_asked)
        open_max = 1 if self._is_bulk else CONFIRMATIONS_MAX  # the owner delays a snapshot while more keep coming
        if has_news and not self._is_queued and self._open < open_max:
            self._is_queued = True
            self._holding.queue.add(self._count, is_bulk=self._is_bulk)

        # A download would wake this process for each packet. Its confirmation or its client wakes it instead.
        is_muted = self._is_bulk and (self.is_waiting or backlog_bytes > 0)
        if is_muted != self.source.is_muted:
            self.source.set_muted(is_muted=is_muted)
            self._plumbing.reactor.rewatch(self.source.fd, wants_input=not is_muted)

    def stop(self) -> None:
        """Give up whatever has not been moved."""
        super().stop()
        self._holding.buffers.remove(self)

    def _count(self) -> OnOutcome:
        self._is_queued = False
        self._open += 1
        if not self.is_done:
            self._is_end_asked = self.source.has_ended
            arrived_bytes = self.moved_bytes + self.source.unread_bytes()
            self._measure(arrived_bytes - self._asked_bytes)
            self._asked_bytes = arrived_bytes
        return partial(self._on_outcome, self._asked_bytes, self._is_end_asked)

    def _measure(self, new_bytes: int) -> None:
        """A single count says little, because it may closely follow the last one."""
        now = trio.current_time()
        self._period_bytes += new_bytes
        if now >= self._period_at + BULK_INTERVAL_S:
            self._is_bulk = self._period_bytes >= BULK_BYTES_MIN
            self._period_at = now
            self._period_bytes = 0

    def _on_outcome(self, covered_bytes: int, covers_end: bool, is_confirmed: bool) -> None:
        self._open -= 1
        if self.is_done:
            return
        if is_confirmed:
            self.released_bytes = max(self.released_bytes, covered_bytes)
            self.is_end_released |= covers_end
        self._holding.resume(is_confirmed)


class PacedInput(Flow):
    """The flow from the client to the replica, slowed down to what a standby can take.

    Other clients' replies wait behind its writes. Its own confirmations promise nothing, so it goes on if one fails.
    """

    __slots__ = ("_holding", "_is_paused", "_pause_at_bytes", "_window")

    def __init__(self, source: Endpoint, sink: Endpoint, plumbing: Plumbing, holding: Holding) -> None:
        super().__init__(source, sink, plumbing)
        self._holding = holding
        self._window = UploadWindow()
        self._pause_at_bytes = self._window.size_bytes
        self._is_paused = False

    @property
    def is_waiting(self) -> bool:
        """Whether the flow waits for a standby."""
        return self._is_paused

    def advance(self) -> None:
        """Move what the present window allows, and pause at its end. Raises OSError."""
        arrived_bytes = self.moved_bytes + self.source.unread_bytes()
        self.released_bytes = min(arrived_bytes, self._pause_at_bytes)
        self.is_end_released = self.source.has_ended and self.released_bytes == arrived_bytes
        self._move_released()

        if self.moved_bytes == self._pause_at_bytes < arrived_bytes and not (self._is_paused or self.is_done):
            self._is_paused = True
            self._holding.queue.nursery.start_soon(self._pause)

    async def _pause(self) -> None:
        began_at = trio.current_time()
        ended = trio.Event()

        def on_outcome(_is_confirmed: bool) -> None:
            ended.set()

        self._holding.queue.add(lambda: on_outcome)
        with trio.move_on_after(PAUSE_MAX_S):
            await ended.wait()

        self._window.on_confirmed(trio.current_time() - began_at)
        self._pause_at_bytes += self._window.size_bytes
        self._is_paused = False
        self._holding.resume(True)
