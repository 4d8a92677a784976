"""Get the confirmations for the held output of one proxy process."""

import socket
from collections.abc import Callable, Hashable
from functools import partial
from weakref import WeakValueDictionary

import msgspec
import structlog
import trio

from node.proxy.holding.confirmation_queue import ConfirmationQueue, Confirmers, OnOutcome
from node.proxy.output_hold import READ_AHEAD_S, ConfirmWrites, confirm_nothing
from node.proxy.transport.epoll_reactor import Reactor
from node.proxy.transport.next_batch import NextBatch
from orca.errors import NotAvailableError, OrcaError
from orca.model.failover.settings import WriteHold

_log = structlog.get_logger("orca.proxy")

type ConfirmsLocally = Callable[[WriteHold], bool]
"""Returns whether all that was written so far is confirmed, if this process can tell without waiting."""
type IssuePermit = Callable[[WriteHold, Hashable], tuple[msgspec.Struct, socket.socket] | None]
"""Returns a permit and its token for another process, if there is one that it lacks."""


class ProxyConfirmations:
    """Call `start` first. It tries `confirms_locally` before `confirm_writes`, and calls back from the reactor."""

    def __init__(self, on_bug: Callable[[], None]) -> None:
        self.confirm_writes: ConfirmWrites = confirm_nothing
        self.confirms_locally: ConfirmsLocally = lambda _hold: False
        self._on_bug = on_bug
        self._queues: WeakValueDictionary[WriteHold, ConfirmationQueue] = WeakValueDictionary()
        self._last_permitted: dict[str, WriteHold] = {}
        """By service: the hold of its reads, unless their last confirmation had to be asked for."""
        self._delayed: dict[Callable[[], None], float] = {}
        """When each action is due, earliest first."""
        self._has_delayed = trio.Event()
        self._reactor: Reactor
        self._next_batch: NextBatch
        self._nursery: trio.Nursery

    def start(self, reactor: Reactor, nursery: trio.Nursery) -> None:
        """Begin to work in the `nursery` that runs the `reactor`."""
        self._reactor = reactor
        self._nursery = nursery
        self._next_batch = NextBatch(reactor)
        nursery.start_soon(self._call_delayed)

    def close(self) -> None:
        """Free the resources, once that nursery has ended."""
        self._next_batch.close()

    def queue_of(self, hold: WriteHold) -> ConfirmationQueue:
        """Return the queue of the output under `hold`."""
        queue = self._queues.get(hold)
        if queue is None:
            confirmers = Confirmers(self._try_locally, self._ask, self._next_batch.call)
            queue = ConfirmationQueue(hold, confirmers, self._reactor, self._nursery)
            self._queues[hold] = queue
        return queue

    def is_likely_free(self, hold: WriteHold) -> bool:
        """Return whether the next confirmation under `hold` will probably need no round."""
        return self._last_permitted.get(hold.service) == hold

    async def confirm(self, hold: WriteHold) -> None:
        """Return once a confirmation that began after this call has succeeded. Raises NotAvailableError."""
        if self.confirms_locally(hold):
            await trio.lowlevel.checkpoint()
            return

        send_outcome, outcomes = trio.open_memory_channel[bool](1)
        self.queue_of(hold).add(lambda: send_outcome.send_nowait)
        is_confirmed = await outcomes.receive()
        if not is_confirmed:
            raise NotAvailableError(f"the data of {hold.project} is not confirmed")

    def call_after_read_ahead(self, action: Callable[[], None]) -> None:
        """Run `action` after `READ_AHEAD_S`, unless it is cancelled. One task serves all, which is much cheaper."""
        self._delayed[action] = trio.current_time() + READ_AHEAD_S
        self._has_delayed.set()

    def cancel_call(self, action: Callable[[], None]) -> None:
        """Undo `call_after_read_ahead`, unless the action is already on its way to the reactor."""
        self._delayed.pop(action, None)

    async def _call_delayed(self) -> None:
        while True:
            if not self._delayed:
                self._has_delayed = trio.Event()
                await self._has_delayed.wait()
                continue

            action, due_at = next(iter(self._delayed.items()))
            if trio.current_time() < due_at:
                await trio.sleep_until(due_at)
            else:
                del self._delayed[action]
                self._next_batch.call(action)

    def _try_locally(self, hold: WriteHold) -> bool:
        is_confirmed = self.confirms_locally(hold)
        if not is_confirmed:
            self._last_permitted.pop(hold.service, None)
        elif hold.is_read:
            self._last_permitted[hold.service] = hold
        return is_confirmed

    def _ask(self, hold: WriteHold, on_outcome: OnOutcome) -> None:
        self._nursery.start_soon(self._wait_for_outcome, hold, on_outcome)

    async def _wait_for_outcome(self, hold: WriteHold, on_outcome: OnOutcome) -> None:
        is_confirmed = await self.try_to_confirm(hold)
        self._next_batch.call(partial(on_outcome, is_confirmed))

    async def try_to_confirm(self, hold: WriteHold) -> bool:
        """Return whether `confirm_writes` succeeds; never raises."""
        try:
            await self.confirm_writes(hold)
        except OrcaError:
            return False
        except Exception:  # noqa: BLE001 - a bug in one request must not end the others
            self._on_bug()
            _log.exception("proxy_confirmation_failed", project=hold.project)
            return False
        return True
