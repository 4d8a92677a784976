"""Learn from the kernel which files any process has used. See fanotify(7). Every method blocks and raises OSError.

The kernel queues the events and merges repeated ones, so nothing has to read them until they are needed. A queued event
keeps its file, even if that is deleted meanwhile.
"""

import enum
import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from node.core.host.system_calls import mark_fanotify, open_fanotify

_CLOEXEC: Final = 0x1
_NONBLOCK: Final = 0x2
_UNLIMITED_QUEUE: Final = 0x10
_MARK_ADD: Final = 0x1
_MARK_DONT_FOLLOW: Final = 0x4
_MARK_MOUNT: Final = 0x10
_EVENT_ON_CHILD: Final = 0x0800_0000
_EVENT: Final = struct.Struct("=8xQi4x")
"""The mask and the descriptor in C's `struct fanotify_event_metadata`."""


class Use(enum.IntFlag):
    """What was done to a file."""

    READ = 0x1
    MODIFIED = 0x2
    CLOSED_AFTER_WRITING = 0x8
    OPENED = 0x20


class FileWatch:
    """Collects the `uses` of the files that it is told to watch, until it is closed."""

    def __init__(self, uses: Use) -> None:
        self._uses = uses
        file_flags = os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC
        try:
            self._descriptor = open_fanotify(_CLOEXEC | _NONBLOCK | _UNLIMITED_QUEUE, file_flags)
        except OSError as error:
            advice = "that takes root on the host itself, and a kernel with fanotify"
            raise OSError(error.errno, f"cannot watch files ({error.strerror}); {advice}") from error

    def add_directory(self, directory: Path) -> None:
        """Watch the files directly in `directory`, through whichever mount they are reached."""
        mark_fanotify(self._descriptor, _MARK_ADD | _MARK_DONT_FOLLOW, self._uses | _EVENT_ON_CHILD, directory)

    def add_mount(self, point: Path) -> None:
        """Watch all that is reached through this very mount. A container has a mount of its own."""
        mark_fanotify(self._descriptor, _MARK_ADD | _MARK_MOUNT, self._uses, point)

    def take_events(self) -> Iterator[tuple[Use, int]]:
        """Yield each new use of a regular file, with a descriptor that is open until the next one."""
        while True:
            try:
                event = os.read(self._descriptor, _EVENT.size)
            except BlockingIOError:
                return
            mask, descriptor = _EVENT.unpack(event)
            try:
                if stat.S_ISREG(os.fstat(descriptor).st_mode):
                    yield Use(mask), descriptor
            finally:
                os.close(descriptor)

    def close(self) -> None:
        """Stop watching, and let go of the files."""
        os.close(self._descriptor)
