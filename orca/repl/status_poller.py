"""Poll the cluster from a child process, so that the prompt never waits for a node."""

import os
import signal
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from orca.errors import OrcaError
from orca.repl.cluster_cache import ClusterCache

EVERY_S: Final = 2.0
_READ_BYTES: Final = 1 << 20


class StatusPoller:
    """Calls `ask` periodically in a child process between `start` and `stop`."""

    def __init__(self, ask: Callable[[], ClusterCache], every_s: float = EVERY_S) -> None:
        self._ask = ask
        self._every_s = every_s
        self._pid = 0
        self._pipe = -1
        self._held = b""
        self._good = ClusterCache()
        self._latest = ClusterCache()

    def start(self) -> None:
        """Start or restart polling, using the node that `ask` currently refers to."""
        self.stop()
        reading, writing = os.pipe()
        self._pid = os.fork()
        if not self._pid:
            os.close(reading)
            _serve(self._ask, writing, self._every_s)
        os.close(writing)
        os.set_blocking(reading, False)
        self._pipe, self._held = reading, b""

    def stop(self) -> None:
        """Stop polling."""
        if self._pid:
            with suppress(ProcessLookupError):
                os.kill(self._pid, signal.SIGKILL)
            os.waitpid(self._pid, 0)
            os.close(self._pipe)
            self._pid = 0

    def put(self, known: ClusterCache) -> None:
        """Store a result that was fetched elsewhere."""
        self._latest = self._good = known

    def latest(self) -> ClusterCache:
        """Return the latest result or error without blocking."""
        with suppress(BlockingIOError):
            while self._pid and (piece := os.read(self._pipe, _READ_BYTES)):
                self._held += piece
        lines, newline, self._held = self._held.rpartition(b"\n")
        if newline:
            self._latest = msgspec.json.decode(lines.rpartition(b"\n")[2], type=ClusterCache)
            self._good = self._good if self._latest.error else self._latest
        return self._latest

    @property
    def last_good(self) -> ClusterCache:
        """The latest successful result."""
        self.latest()
        return self._good


def _serve(ask: Callable[[], ClusterCache], writing: int, every_s: float) -> None:
    """Poll in the child process until the parent exits."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    parent = os.getppid()
    try:
        while os.getppid() == parent:
            try:
                known = ask()
            except OrcaError as error:
                known = ClusterCache(at=time.monotonic(), error=error.message)
            os.write(writing, msgspec.json.encode(known) + b"\n")
            time.sleep(every_s)
    finally:
        os._exit(0)
