"""Many sockets in one trio task: whoever watches a socket is called when something about it has changed.

trio pays for every wait of a task with two system calls and a turn of its scheduler, which for a small request is more
than all the rest. Here sockets are registered once, edge-triggered, with an epoll of our own, and one task waits for
that. It gives way after `_SLICE_S`, so that everything else on the loop has its turn.

What handlers want to send leaves together at the end of a batch. A send that has to wake its reader costs several times
as much as one whose reader is still awake from the last, and the kernel pushes the interpreter out of the caches.
"""

import select
from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Final, TypeAlias

import structlog
import trio

_log = structlog.get_logger("orca.proxy")

Handler: TypeAlias = Callable[[int], None]
"""Takes the epoll mask of what has changed."""

READABLE: Final = select.EPOLLIN | select.EPOLLRDHUP
ENDED: Final = select.EPOLLRDHUP
WRITABLE: Final = select.EPOLLOUT
BROKEN: Final = select.EPOLLERR | select.EPOLLHUP
_WATCHED: Final = select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLOUT | select.EPOLLET
_BATCH: Final = 48
_SLICE_S: Final = 0.002
"""No further batch begins after this. A task that is due waits for two or three slices."""


class Reactor:
    """Calls handlers until `run` is cancelled; then every socket that is still watched is its owner's affair.

    `now` is trio's time when the present batch began. `on_bug` is called after a handler raised.
    """

    def __init__(self, on_bug: Callable[[], None]) -> None:
        self.now = 0.0
        self._ends_at = 0.0
        self._on_bug = on_bug
        self._epoll = select.epoll()
        self._handlers: dict[int, Handler] = {}
        self._again: list[Callable[[], None]] = []
        self._deferred: list[Callable[[], None]] | None = None

    def watch(self, fd: int, handler: Handler) -> None:
        """Call `handler` when `fd` becomes readable or writable, and at once with what it is already."""
        self._handlers[fd] = handler
        self._epoll.register(fd, _WATCHED)

    def forget(self, fd: int) -> None:
        """Stop watching `fd`; before it is closed, or given to somebody else."""
        if self._handlers.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def closed(self, fd: int) -> None:
        """`fd` was closed, which has ended the watch by itself."""
        self._handlers.pop(fd, None)

    def call_again(self, action: Callable[[], None]) -> None:
        """Go on with `action` after others have had their turn."""
        self._again.append(action)

    def defer(self, action: Callable[[], None]) -> None:
        """Do `action` at the end of the present batch, after all that was deferred before; at once outside of one."""
        if self._deferred is None:
            action()
        else:
            self._deferred.append(action)

    async def run(self) -> None:
        """Dispatch until cancelled."""
        while True:
            if self._again:
                await trio.lowlevel.checkpoint()
            else:
                await trio.lowlevel.wait_readable(self._epoll.fileno())
            self._ends_at = perf_counter() + _SLICE_S
            while self._run_batch() and self.has_time():
                pass

    def has_time(self) -> bool:
        """Whether the present slice goes on; who has more to do after it asks to be called again."""
        return perf_counter() < self._ends_at

    def tell(self, handler: Handler, mask: int) -> None:
        """Call `handler` with something that no socket tells of, from outside of any handler."""
        self.now = trio.current_time()
        self.guarded(partial(handler, mask))

    def close(self) -> None:
        """Give the epoll back; nothing is watched any more."""
        self._epoll.close()

    def _run_batch(self) -> bool:
        self.now = trio.current_time()
        again, self._again = self._again[:_BATCH], self._again[_BATCH:]
        for action in again:
            self.guarded(action)
        events = self._epoll.poll(0, _BATCH)
        handlers = self._handlers
        deferred = self._deferred = []
        for fd, mask in events:
            handler = handlers.get(fd)
            if handler is None:
                continue
            try:
                handler(mask)
            except Exception:  # noqa: BLE001 - one connection's bug must not end every other connection
                self._bug()
        for action in deferred:  # it may grow meanwhile
            self.guarded(action)
        self._deferred = None
        return bool(events)

    def guarded(self, action: Callable[[], None]) -> None:
        """Do `action`; a bug in it is counted, and ends nothing else."""
        try:
            action()
        except Exception:  # noqa: BLE001 - as above
            self._bug()

    def _bug(self) -> None:
        self._on_bug()
        _log.exception("proxy_connection_failed")
