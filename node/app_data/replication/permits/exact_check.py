"""Look for changes of the live data from an event loop, which a slow disk must not stall.

The check takes microseconds while the pool has nothing to write, but on a hung disk it never returns. So it runs in a
thread. The loop waits for that thread briefly, because being woken through trio's scheduler would take longer than the
check. For the same reason, the thread uses the CPU that the loop has just left, instead of waking another. A node has
one pool, so one thread serves all projects.
"""

import contextlib
import functools
import math
import os
import queue
import threading
import time
from pathlib import Path
from typing import Final, NamedTuple

from node.app_data.pool import subvolumes
from node.app_data.replication.permits.permit import Permit
from node.core.host.system_calls import current_cpu

WAIT_S: Final = 0.001
PAUSE_S: Final = 0.02
"""After a check that took longer, none begins for this long. So a busy disk takes little of the loop's time."""


class _Result(NamedTuple):
    has_changed: bool
    paused_until: float


class ExactCheck:
    """Runs one check at a time. Its thread starts with the first, and lasts as long as the process."""

    def __init__(self) -> None:
        self._requests: queue.SimpleQueue[Permit] = queue.SimpleQueue()
        self._results: queue.SimpleQueue[_Result] = queue.SimpleQueue()
        self._thread_id: int | None = None
        self._cpu: int | None = None
        self._is_late = False
        """Whether the result of the last check has yet to be taken."""
        self._paused_until = -math.inf

    def has_changed(self, permit: Permit) -> bool | None:
        """Return whether the live data differs from the permit's; None if that cannot be found out within `WAIT_S`."""
        if self._is_late:
            self._take_result(0.0)  # it says nothing about the writes since its check began
        if self._is_late or time.monotonic() < self._paused_until:
            return None
        thread_id = self._start()
        if thread_id is None:
            return None

        self._move_to_this_cpu(thread_id)
        self._requests.put(permit)
        return self._take_result(WAIT_S)

    def _take_result(self, timeout_s: float) -> bool | None:
        self._is_late = True
        try:
            result = self._results.get(timeout=timeout_s)
        except queue.Empty:
            return None
        self._is_late = False
        self._paused_until = result.paused_until
        return result.has_changed

    def _start(self) -> int | None:
        """Return the thread's ID, after starting it if needed; None if the host allows no more threads."""
        if self._thread_id is None:
            thread = threading.Thread(target=self._serve, name="exact check", daemon=True)
            with contextlib.suppress(RuntimeError):
                thread.start()
            self._thread_id = thread.native_id
        return self._thread_id

    def _move_to_this_cpu(self, thread_id: int) -> None:
        try:
            cpu = current_cpu()
            if cpu != self._cpu:
                self._cpu = cpu
                os.sched_setaffinity(thread_id, {cpu})
        except OSError:
            pass  # the check only takes longer

    def _serve(self) -> None:
        while True:
            permit = self._requests.get()
            began_at = time.monotonic()
            has_changed = _has_changed(permit)
            ended_at = time.monotonic()

            # A thread that only had to wait for a CPU before it began says nothing about the disk.
            was_slow = ended_at - began_at > WAIT_S
            self._results.put(_Result(has_changed, ended_at + PAUSE_S if was_slow else -math.inf))


@functools.lru_cache
def _path_of(encoded: bytes) -> Path:
    """Parsing a path, and joining it again, takes longer than a call to the kernel."""
    return Path(os.fsdecode(encoded))


def _has_changed(permit: Permit) -> bool:
    try:
        return subvolumes.has_changed_since(_path_of(permit.live), permit.live_id, permit.transaction)
    except OSError:  # the owner's next round reports it
        return True
