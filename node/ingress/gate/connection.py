"""An established connection. It runs on callbacks, because a task for each would take ten times the memory."""

import socket
from collections.abc import Callable
from typing import Final, NamedTuple

import trio

from node.ingress.gate.flow import Endpoint, Flow, Plumbing
from node.ingress.gate.holding import HeldOutput, Holding, PacedInput
from node.ingress.gate.receive_buffers import ReceiveBuffers
from node.proxy.holding.confirmation_queue import ConfirmationQueue
from node.proxy.transport.epoll_reactor import BROKEN, READABLE, WRITABLE
from orca.timing.backoff import Backoff

POLL: Final = Backoff(first_s=0.005, max_s=1.0)
STALL_S: Final = 60.0
"""After one side has failed, the other is reset anyway if it takes none of the last bytes for this long."""


class Shared(NamedTuple):
    """What the connections of one gate share."""

    plumbing: Plumbing
    buffers: ReceiveBuffers
    nursery: trio.Nursery
    on_closed: Callable[[Connection], None]


class Connection:
    """Relays between two sockets until both directions have ended. With a `queue`, the replica's output is held.

    Each side ends as the other did: in good order, or with a reset. Either way it first gets every byte that was sent.
    """

    __slots__ = ("_client", "_input", "_is_closed", "_is_lingering", "_output", "_replica", "_shared")

    def __init__(
        self, client: socket.socket, replica: socket.socket, shared: Shared, queue: ConfirmationQueue | None
    ) -> None:
        self._client = Endpoint(client)
        self._replica = Endpoint(replica)
        self._shared = shared
        self._is_lingering = False
        self._is_closed = False

        plumbing = shared.plumbing
        if queue is None:
            self._input = Flow(self._client, self._replica, plumbing)
            self._output = Flow(self._replica, self._client, plumbing)
        else:
            holding = Holding(queue, shared.buffers, self._resume)
            self._input = PacedInput(self._client, self._replica, plumbing, holding)
            self._output = HeldOutput(self._replica, self._client, plumbing, holding)

        plumbing.reactor.watch(self._client.fd, self._on_client)
        plumbing.reactor.watch(self._replica.fd, self._on_replica)

    def reset(self) -> None:
        """Reset both sides now."""
        self._close(is_orderly=False)

    def _on_client(self, mask: int) -> None:
        self._on_event(mask, self._input, self._output)

    def _on_replica(self, mask: int) -> None:
        self._on_event(mask, self._output, self._input)

    def _on_event(self, mask: int, reading: Flow, writing: Flow) -> None:
        reading.source.on_event(mask)
        if mask & (READABLE | BROKEN):
            self._advance(reading)
        if mask & BROKEN or (mask & WRITABLE and writing.has_backlog):
            self._advance(writing)

    def _resume(self, may_go_on: bool) -> None:
        if not may_go_on:
            self.reset()
        self._advance(self._output)
        self._advance(self._input)

    def _advance(self, flow: Flow) -> None:
        if self._is_closed:
            return
        try:
            if not flow.is_done:
                flow.advance()
        except OSError:
            self.reset()
            return

        if not (self._client.error or self._replica.error):
            if self._input.is_done and self._output.is_done:
                self._close(is_orderly=True)
        elif not self._is_lingering:
            self._is_lingering = True
            self._shared.nursery.start_soon(self._reset_after_last_bytes)

    async def _reset_after_last_bytes(self) -> None:
        """A reset discards what the peer has not acknowledged. No event reports that it has, so this polls."""
        flow = self._input if self._client.error else self._output
        pause_s = POLL.first_s
        delivered_before = -1
        gives_up_at = trio.current_time() + STALL_S

        while not self._is_closed:
            unacknowledged_bytes = flow.sink.unacknowledged_bytes()
            delivered_bytes = flow.moved_bytes - unacknowledged_bytes
            if delivered_bytes != delivered_before or flow.is_waiting:
                delivered_before = delivered_bytes
                gives_up_at = trio.current_time() + STALL_S

            if (flow.is_done and not unacknowledged_bytes) or trio.current_time() > gives_up_at:
                self.reset()
                return
            await trio.sleep(pause_s)
            pause_s = POLL.after_s(pause_s)

    def _close(self, *, is_orderly: bool) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        for flow in (self._input, self._output):
            flow.stop()
            self._shared.plumbing.reactor.forget(flow.source.fd)
            flow.source.close(is_orderly=is_orderly)
        self._shared.on_closed(self)
