"""Let the connections under one hold share confirmations. A message to a thousand clients needs only a few."""

from collections.abc import Callable
from functools import partial
from typing import Final, NamedTuple

import trio

from node.proxy.transport.epoll_reactor import Reactor
from orca.model.failover.settings import WriteHold

type OnOutcome = Callable[[bool], None]
"""Receives whether the confirmation has succeeded."""
type Waiter = Callable[[], OnOutcome]
"""Called just before the confirmation is asked for. It covers what the waiter has seen by then, and nothing later."""

OPEN_MAX: Final = 16
BULK_INTERVAL_S: Final = 0.02
"""A download asks this often. If it asked again at once, the daemon would do nothing else."""


class Confirmers(NamedTuple):
    """The two ways to a confirmation, and the function that passes on the outcome of the first."""

    confirms_locally: Callable[[WriteHold], bool]
    ask_daemon: Callable[[WriteHold, OnOutcome], None]
    call_in_next_batch: Callable[[Callable[[], None]], None]


class ConfirmationQueue:
    """The waiters under `hold`."""

    def __init__(self, hold: WriteHold, confirmers: Confirmers, reactor: Reactor, nursery: trio.Nursery) -> None:
        self._hold = hold
        self._confirmers = confirmers
        self._reactor = reactor
        self.nursery = nursery
        self._waiters: list[Waiter] = []
        self._open = 0
        self._asked_at = 0.0

    def add(self, waiter: Waiter, *, is_bulk: bool = False) -> None:
        """Have `waiter` join the next confirmation."""
        self._waiters.append(waiter)
        if is_bulk:
            self.nursery.start_soon(self._flush_later)
        else:
            # Even a local confirmation costs as much as two requests, so it waits for those that are about to join.
            self._reactor.defer_until_pause(self._flush)

    async def _flush_later(self) -> None:
        await trio.sleep_until(self._asked_at + BULK_INTERVAL_S)
        self._reactor.guarded(self._flush)

    def _flush(self) -> None:
        if not self._waiters or self._open >= OPEN_MAX:
            return
        waiters = self._waiters
        self._waiters = []
        callbacks = [waiter() for waiter in waiters]

        self._open += 1
        self._asked_at = trio.current_time()
        on_outcome = partial(self._on_outcome, callbacks)
        if self._confirmers.confirms_locally(self._hold):
            # The waiter may be the caller. And a flow that always has more would never let the others have a turn.
            self._confirmers.call_in_next_batch(partial(on_outcome, True))
        else:
            self._confirmers.ask_daemon(self._hold, on_outcome)

    def _on_outcome(self, callbacks: list[OnOutcome], is_confirmed: bool) -> None:
        # The slot stays taken meanwhile, so that those who ask again at the limit share the next confirmation.
        for callback in callbacks:
            self._reactor.guarded(partial(callback, is_confirmed))
        self._open -= 1
        if self._open == OPEN_MAX - 1:
            self._flush()
