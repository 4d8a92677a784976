"""Pipes for moving bodies between sockets with splice(2), without copying to user space."""

import contextlib
import fcntl
import os
from typing import Final

PIPE_BYTES: Final = 256 * 1024
KEPT_MAX: Final = 16
_FLAGS: Final = os.SPLICE_F_MOVE | os.SPLICE_F_NONBLOCK


class Pipe:
    """A pipe that currently holds `held` bytes of a body."""

    __slots__ = ("_sink", "_size_bytes", "_source", "held")

    def __init__(self, size_bytes: int) -> None:
        self._size_bytes = size_bytes
        self._source, self._sink = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        self.held = 0
        with contextlib.suppress(OSError):
            # Above the user's pipe quota the default size remains, which is slower but correct.
            fcntl.fcntl(self._sink, fcntl.F_SETPIPE_SZ, size_bytes)

    def fill_from(self, fd: int, bytes_max: int) -> int:
        """Splice up to `bytes_max` from a socket; return 0 at end of stream. Raises BlockingIOError or OSError."""
        taken = os.splice(fd, self._sink, min(bytes_max, self._size_bytes), flags=_FLAGS)
        self.held += taken
        return taken

    def empty_into(self, fd: int) -> None:
        """Splice the held bytes to a socket. Raises BlockingIOError if it fills up, or OSError."""
        while self.held:
            self.held -= os.splice(self._source, fd, self.held, flags=_FLAGS)

    def close(self) -> None:
        """Close both ends, discarding any held bytes."""
        os.close(self._source)
        os.close(self._sink)


class PipePool:
    """A pool of empty pipes."""

    def __init__(self, size_bytes: int = PIPE_BYTES) -> None:
        self._size_bytes = size_bytes
        self._kept: list[Pipe] = []

    def take(self) -> Pipe | None:
        """Return an empty pipe, or None if descriptors are exhausted and the body must be copied."""
        if self._kept:
            return self._kept.pop()
        try:
            return Pipe(self._size_bytes)
        except OSError:
            return None

    def put(self, pipe: Pipe) -> None:
        """Return `pipe` to the pool, or close it if it is not empty or the pool is full."""
        if pipe.held or len(self._kept) >= KEPT_MAX:
            pipe.close()
        else:
            self._kept.append(pipe)

    def close(self) -> None:
        """Close all pooled pipes."""
        while self._kept:
            self._kept.pop().close()
