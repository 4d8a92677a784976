"""Learn from the kernel when a file in a directory is written to. See inotify(7)."""

import struct
from pathlib import Path
from typing import Final

import trio

from node.core.host.system_calls import add_inotify_watch, open_inotify

_IN_MODIFY: Final = 0x2
_IN_CREATE: Final = 0x100
_IN_Q_OVERFLOW: Final = 0x4000
_IN_ONESHOT: Final = 0x80000000
_EVENT_HEAD: Final = struct.Struct("iIII")
"""C's `struct inotify_event`: the watch, the mask, a cookie, and the length of the name that follows."""
_READ_BYTES: Final = 64 * 1024


class DirectoryWatch:
    """Watches any number of directories with one descriptor, which stays open until `nursery` is cancelled.

    The kernel drops a watch after its first event, so a program that writes all the time causes no stream of events.
    It also drops the watch of a deleted directory, so none has to be removed here.
    """

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery = nursery
        self._descriptor: int | None = None
        self._events: dict[int, trio.Event] = {}

    def next_write(self, directory: Path) -> trio.Event:
        """Return an event that is set by the next write in `directory`, or earlier. The directory need not exist yet.

        Raises OSError, for example if the user has reached one of the kernel's limits in `fs.inotify`.
        """
        return self._watch(directory, _IN_MODIFY)

    def _watch(self, directory: Path, mask: int) -> trio.Event:
        if self._descriptor is None:
            self._descriptor = open_inotify()
            self._nursery.start_soon(self._read_events, self._descriptor)

        try:
            watch = add_inotify_watch(self._descriptor, directory, mask | _IN_ONESHOT)
        except FileNotFoundError:
            # A Wasm instance has no directory before its first line.
            created = self._watch(directory.parent, _IN_CREATE)
            if directory.exists():  # it appeared before its parent was watched
                return self._watch(directory, mask)
            return created
        return self._events.setdefault(watch, trio.Event())

    async def _read_events(self, descriptor: int) -> None:
        async with trio.lowlevel.FdStream(descriptor) as stream:
            while True:
                self._dispatch(await stream.receive_some(_READ_BYTES))

    def _dispatch(self, events: bytes) -> None:
        offset = 0
        while offset < len(events):
            watch, mask, _, name_bytes = _EVENT_HEAD.unpack_from(events, offset)
            offset += _EVENT_HEAD.size + name_bytes

            if mask & _IN_Q_OVERFLOW:
                # The kernel has lost events, so any directory may have changed.
                for event in self._events.values():
                    event.set()
                self._events.clear()
            elif watch in self._events:
                self._events.pop(watch).set()
