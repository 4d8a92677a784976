"""An edge-triggered epoll loop that serves many sockets from one trio task.

Each trio wait costs two system calls and a scheduler pass, which is more than the rest of a small request. Here each
socket is registered once with a private epoll, and one task waits on that. It yields after `_SLICE_S`.

Sends are deferred to the end of a batch. A send that must wake its reader costs several times as much as one whose
reader is still awake, and the kernel work evicts the interpreter from the CPU caches.
"""

import select
from collections.abc import Callable
from functools import partial
from time import perf_counter
from typing import Final

import structlog
import trio

_log = structlog.get_logger("orca.proxy")

type Handler = Callable[[int], None]
"""Receives the epoll event mask."""

READABLE: Final = select.EPOLLIN | select.EPOLLRDHUP
ENDED: Final = select.EPOLLRDHUP
WRITABLE: Final = select.EPOLLOUT
BROKEN: Final = select.EPOLLERR | select.EPOLLHUP
_WATCHED: Final = select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLOUT | select.EPOLLET
_BATCH: Final = 48
_SLICE_S: Final = 0.002
"""No new batch starts after this time. A runnable task waits two or three slices."""


class Reactor:
    """Calls handlers until `run` is cancelled; sockets are closed by their owners.

    `now` is the trio time at the start of the current batch. `on_bug` is called when a handler raises.
    """

    def __init__(self, on_bug: Callable[[], None]) -> None:
        self.now = 0.0
        self._ends_at = 0.0
        self._on_bug = on_bug
        self._epoll = select.epoll()
        self._handlers: dict[int, Handler] = {}
        self._again: list[Callable[[], None]] = []
        self._deferred: list[Callable[[], None]] | None = None
        self._for_pause: list[Callable[[], None]] = []

    def watch(self, fd: int, handler: Handler) -> None:
        """Call `handler` when `fd` becomes readable or writable, starting with its current state."""
        self._handlers[fd] = handler
        self._epoll.register(fd, _WATCHED)

    def rewatch(self, fd: int, *, wants_input: bool) -> None:
        """Report the state of `fd` again. Unless its handler `wants_input`, new data is no longer an event."""
        self._epoll.modify(fd, _WATCHED if wants_input else _WATCHED & ~select.EPOLLIN)

    def forget(self, fd: int) -> None:
        """Stop watching `fd`; call before closing it or passing it on."""
        if self._handlers.pop(fd, None) is not None:
            self._epoll.unregister(fd)

    def closed(self, fd: int) -> None:
        """Drop the handler of a closed `fd`, which the kernel has already unregistered."""
        self._handlers.pop(fd, None)

    def call_again(self, action: Callable[[], None]) -> None:
        """Run `action` in a later batch, after other work."""
        self._again.append(action)

    def defer(self, action: Callable[[], None]) -> None:
        """Run `action` in order at the end of the current batch, or immediately if there is none."""
        if self._deferred is None:
            action()
        else:
            self._deferred.append(action)

    def defer_until_pause(self, action: Callable[[], None]) -> None:
        """Like `defer`, but let further batches run first, until no socket has an event or the slice ends."""
        if self._deferred is None:
            action()
        else:
            self._for_pause.append(action)

    async def run(self) -> None:
        """Dispatch until cancelled."""
        while True:
            if self._again:
                await trio.lowlevel.checkpoint()
            else:
                await trio.lowlevel.wait_readable(self._epoll.fileno())
            self._run_slice()

    def has_time(self) -> bool:
        """Return whether the current slice has time left; if not, handlers should use `call_again`."""
        return perf_counter() < self._ends_at

    def inject(self, handler: Handler, mask: int) -> None:
        """Call `handler` with a synthetic event. Must not be called from a handler."""
        self.now = trio.current_time()
        self.guarded(partial(handler, mask))

    def close(self) -> None:
        """Close the epoll descriptor."""
        self._epoll.close()

    def _run_slice(self) -> None:
        self._ends_at = perf_counter() + _SLICE_S
        while True:
            while self._run_batch() and self.has_time():
                pass

            actions = self._for_pause
            self._for_pause = []
            for action in actions:
                self.guarded(action)
            if not (actions and self.has_time()):
                return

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
            except Exception:  # noqa: BLE001 - a bug in one connection must not close the others
                self._bug()
        for action in deferred:  # the list may grow during iteration
            self.guarded(action)
        self._deferred = None
        return bool(events)

    def guarded(self, action: Callable[[], None]) -> None:
        """Run `action`, counting and logging any exception."""
        try:
            action()
        except Exception:  # noqa: BLE001 - as above
            self._bug()

    def _bug(self) -> None:
        self._on_bug()
        _log.exception("proxy_connection_failed")
