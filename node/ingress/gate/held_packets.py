"""Release the packets of one of the kernel's queues; see `node.network.packet_hold`.

A confirmation releases the packets that the gate had heard of before it asked, and never a later one.
"""

import socket
from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.network.packet_hold.queues import decide, read_notice
from node.proxy.holding.confirmation_queue import ConfirmationQueue, OnOutcome
from node.proxy.transport.epoll_reactor import READABLE, Reactor

CONFIRMATIONS_MAX: Final = 3
"""A packet that comes just after a round has begun would otherwise wait for two."""
NOTICES_MAX: Final = 512
"""So many are read before the gate's other work gets a turn."""


@dataclass
class _Batch:
    """The packets up to `last_packet`, and how many of their confirmations are `missing`."""

    last_packet: bytes
    missing: int
    has_failed: bool = False


class HeldPackets:
    """Serves the `queue` with that `number` until it is closed. A packet needs a confirmation of each of `standbys`."""

    def __init__(
        self, queue: socket.socket, number: int, standbys: Sequence[ConfirmationQueue], reactor: Reactor
    ) -> None:
        self._queue = queue
        self._number = number
        self._standbys = standbys
        self._reactor = reactor
        self._unasked: bytes | None = None
        """The last packet, unless a batch has it already."""
        self._open = 0
        self._is_closed = False
        reactor.watch(queue.fileno(), self._on_event)

    def close(self) -> None:
        """Stop once the open batches are decided. The next gate would not know of their packets."""
        self._is_closed = True
        self._reactor.forget(self._queue.fileno())
        self._close_if_idle()

    def _on_event(self, mask: int) -> None:
        if mask & READABLE:
            self._read()

    def _read(self) -> None:
        if self._is_closed:
            return
        try:
            for _ in range(NOTICES_MAX):
                self._unasked = read_notice(self._queue) or self._unasked
            self._reactor.call_again(self._read)
        except BlockingIOError:
            pass
        self._ask()

    def _ask(self) -> None:
        if self._unasked is None or self._open >= CONFIRMATIONS_MAX:
            return
        batch = _Batch(self._unasked, missing=len(self._standbys))
        self._unasked = None
        self._open += 1

        def waiter() -> OnOutcome:
            return partial(self._on_outcome, batch)

        for standby in self._standbys:
            standby.add(waiter)

    def _on_outcome(self, batch: _Batch, is_confirmed: bool) -> None:
        batch.missing -= 1
        batch.has_failed |= not is_confirmed
        if batch.missing:
            return

        try:
            decide(self._queue, self._number, batch.last_packet, is_released=not batch.has_failed)
        finally:
            self._open -= 1
            self._ask()
            self._close_if_idle()

    def _close_if_idle(self) -> None:
        if self._is_closed and not self._open:
            self._queue.close()
