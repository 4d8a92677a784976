"""A writer thread: a bounded queue of writes, committed in groups."""

import queue
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import trio

from orca.errors import NotAvailableError, StoreStalledError

type Done = Callable[[Any, Exception | None], None]
"""Receives the change's result or error; called once, on the writer thread."""


class Job[V]:
    """A queued write: a function to apply to the writer's target, and its completion callback."""

    def __init__(self, change: Callable[[V], Any], done: Done) -> None:
        self.change = change
        self.done = done


class _Outcome:
    """The result or error of one job."""

    def __init__(self) -> None:
        self.value: Any = None
        self.failure: Exception | None = None

    def unwrap(self) -> Any:
        if self.failure is not None:
            raise self.failure
        return self.value


class WriterThread[V]:
    """Passes queued jobs to `commit` in order, in groups of at most `group_max`.

    `commit` must complete every job in its group before returning. At most `queue_max` jobs wait. The thread blocks on
    a SimpleQueue, because a Condition would take the GIL from the event loop several more times per group.
    """

    def __init__(
        self, commit: Callable[[list[Job[V]]], None], *, queue_max: int, group_max: int, name: str = "store-writer"
    ) -> None:
        self._commit = commit
        self._queue_max = queue_max
        self._group_max = group_max
        self._jobs: queue.SimpleQueue[Job[V] | None] = queue.SimpleQueue()
        self._room = threading.Condition()
        self._waiting = 0
        self._is_closed = False
        self._is_last = False
        # A daemon thread, so that a hung disk cannot prevent the process from exiting.
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    async def submit[T](self, change: Callable[[V], T]) -> T:
        """Commit `change` and return its result. Raises its exception, or `NotAvailableError` like `put`.

        After cancellation the change may or may not be applied.
        """
        token = trio.lowlevel.current_trio_token()
        done, end = trio.Event(), _Outcome()

        def finish(value: Any, failure: Exception | None) -> None:
            end.value, end.failure = value, failure
            # If the loop has finished, nothing is waiting for the result.
            with suppress(trio.RunFinishedError):
                token.run_sync_soon(done.set)

        self.put(Job(change, finish))
        await done.wait()
        value: T = end.unwrap()
        return value

    def submit_blocking[T](self, change: Callable[[V], T], timeout_s: float, place: str) -> T:
        """Like `submit`, for worker threads or before the event loop starts.

        Raises `StoreStalledError` naming `place` if the write is not confirmed within `timeout_s`.
        """
        deadline = time.monotonic() + timeout_s
        done, end = threading.Event(), _Outcome()

        def finish(value: Any, failure: Exception | None) -> None:
            end.value, end.failure = value, failure
            done.set()

        self.put(Job(change, finish), wait_s=timeout_s)
        if not done.wait(max(0.0, deadline - time.monotonic())):
            raise StoreStalledError(
                f"the disk holding {place} did not confirm a write within {timeout_s:g} s; it may still complete"
            )
        value: T = end.unwrap()
        return value

    def put(self, job: Job[V], wait_s: float = 0.0) -> None:
        """Queue `job`, waiting up to `wait_s` for space.

        Raises `NotAvailableError`, without running the job, if the queue is full or closed.
        """
        with self._room:
            if self._waiting >= self._queue_max:
                self._room.wait_for(lambda: self._is_closed or self._waiting < self._queue_max, wait_s)
            if self._is_closed:
                raise NotAvailableError("the store of this node is closed")
            if self._waiting >= self._queue_max:
                raise NotAvailableError(f"{self._queue_max} writes are already waiting for this node's disk")
            self._waiting += 1
            self._jobs.put(job)

    def close(self, timeout_s: float) -> bool:
        """Stop accepting jobs and finish the queued ones; return False if that exceeds `timeout_s`."""
        with self._room:
            if not self._is_closed:
                self._is_closed = True
                self._jobs.put(None)
                self._room.notify_all()
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _run(self) -> None:
        while group := self._take():
            self._commit(group)

    def _take(self) -> list[Job[V]]:
        """Return the next group, or an empty one once the writer is closed and the queue is empty."""
        group: list[Job[V]] = []
        while not self._is_last and len(group) < self._group_max and not (group and self._jobs.empty()):
            job = self._jobs.get()
            if job is None:
                self._is_last = True
            else:
                group.append(job)
        with self._room:
            self._waiting -= len(group)
            self._room.notify_all()
        return group
