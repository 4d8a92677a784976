"""Run callbacks in the reactor's next batch. Unlike `Reactor.call_again`, this also wakes a reactor that is idle."""

import os
from collections.abc import Callable

from node.proxy.transport.epoll_reactor import Reactor


class NextBatch:
    """During a batch, it costs one system call and no pass of trio's scheduler."""

    def __init__(self, reactor: Reactor) -> None:
        self._reactor = reactor
        self._actions: list[Callable[[], None]] = []
        # Each write is an event for an edge-triggered epoll, so the counter is never read.
        self._descriptor = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        reactor.watch(self._descriptor, self._on_event)

    def call(self, action: Callable[[], None]) -> None:
        """Have `action` run soon, but not before this returns."""
        if not self._actions:
            os.eventfd_write(self._descriptor, 1)
        self._actions.append(action)

    def close(self) -> None:
        """Close the descriptor, once the reactor has stopped."""
        os.close(self._descriptor)

    def _on_event(self, _mask: int) -> None:
        actions = self._actions
        self._actions = []
        for action in actions:
            self._reactor.guarded(action)
