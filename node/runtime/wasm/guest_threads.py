"""Guest threads: call interruption, the epoch ticker, CPU sharing and the thread pool.

Used from both guest threads and the event loop. Times are `time.monotonic()`, as trio's clock works only on the loop.
"""

import contextlib
import enum
import os
import queue
import threading
import time
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

TICK_S: Final = 0.02
"""The interval at which running guests are checked, which bounds the time to interrupt one."""

_IDLE_S: Final = 1.0
"""The ticker keeps running this long after the last call, to avoid restarts under load."""

_BUSY_NS: Final = 50_000_000
"""A guest that computes for this long without waiting has to take turns."""

_THREAD_IDLE_S: Final = 30.0


class StopReason(enum.Enum):
    """The reason a call was interrupted."""

    DEADLINE = "deadline"
    STOPPED = "stopped"
    CLIENT_GONE = "client gone"


class Call:
    """One run of a guest, which any thread can interrupt.

    `deadline` is a `time.monotonic()` value, or None for no deadline.
    """

    __slots__ = ("before_sleep", "busy_since_ns", "deadline", "reason", "started_ns", "wakeup", "was_sleep_cut")

    def __init__(self, timeout_s: float | None = None) -> None:
        self.deadline = None if timeout_s is None else time.monotonic() + timeout_s
        self.reason: StopReason | None = None
        self.started_ns = time.monotonic_ns()
        self.was_sleep_cut = False
        self.busy_since_ns: int | None = None
        """The thread's CPU time at the first tick since the guest last waited."""
        self.wakeup = threading.Event()
        """Set when something that the guest may be waiting for has happened."""
        self.before_sleep: Callable[[], None] | None = None
        """Called in the guest's thread to flush its output before it sleeps."""

    def interrupt(self, reason: StopReason) -> None:
        """Interrupt the call at the next tick; the first reason wins."""
        if self.reason is None:
            self.reason = reason

    def must_stop(self) -> bool:
        """Return whether the call was interrupted or its deadline has passed."""
        if self.reason is None and self.deadline is not None and time.monotonic() >= self.deadline:
            self.reason = StopReason.DEADLINE
        return self.reason is not None

    def sleep(self, seconds: float) -> None:
        """Sleep in the guest's thread, waking early if the call must stop."""
        end, self.busy_since_ns = time.monotonic() + seconds, None
        if self.before_sleep is not None and seconds > 0:
            self.before_sleep()
        while not self.must_stop():
            left = end - time.monotonic()
            if left <= 0:
                return
            time.sleep(min(left, TICK_S))
        self.was_sleep_cut = True


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a guest run.

    `exit_code` is 134 for a trap, 143 for a stop and 137 for an abandoned thread. `detail` is empty on a normal exit.
    """

    exit_code: int
    detail: str = ""
    is_oom_killed: bool = False
    is_trap: bool = False
    reason: StopReason | None = None
    cpu_ns: int = 0
    memory_bytes: int = 0


Output = Callable[[bytes], None]
"""Receives a guest's output, in the guest's thread."""


class Streams:
    """The open descriptors of a guest without directories; None marks one that is not writable."""

    __slots__ = ("_outputs",)

    def __init__(self, outputs: dict[int, Output | None]) -> None:
        self._outputs = outputs

    def find(self, number: int) -> Output | None:
        """Return the output for descriptor `number`, or None if it is not open for writing."""
        return self._outputs.get(number)

    def close(self, number: int) -> bool:
        """Close descriptor `number`; return False if it is not open."""
        if number not in self._outputs:
            return False
        del self._outputs[number]
        return True


class CpuTurns:
    """Lets only `cores` busy guests run in each tick, in order of arrival.

    They can still use the whole CPU, but the node and short requests do not queue behind every looping thread.
    """

    def __init__(self, cores: int) -> None:
        self._cores = cores
        self._changed = threading.Condition()
        self._ticks = 0
        self._next_turn = 0

    def tick(self, advance: Callable[[], None]) -> None:
        """Call `advance`, which ends the current turns, and start the next."""
        with self._changed:
            advance()
            self._ticks += 1
            self._changed.notify_all()

    def wait(self, call: Call) -> None:
        """Block a busy guest's thread until its turn, or until it must stop."""
        now_ns = time.thread_time_ns()
        if call.busy_since_ns is None:
            call.busy_since_ns = now_ns
        if now_ns - call.busy_since_ns < _BUSY_NS:
            return
        with self._changed:
            turn = max(self._next_turn, self._ticks * self._cores)
            self._next_turn = turn + 1
            while self._ticks < turn // self._cores and not call.must_stop():
                self._changed.wait(_IDLE_S)


class Current(threading.local):
    """The call and streams of the current thread, for host functions."""

    call: Call | None = None
    streams: Streams | None = None
    turns: CpuTurns | None = None


current: Final = Current()


class Ticker:
    """Advances the engine's epoch every `TICK_S` while calls are running, using at most one thread."""

    def __init__(self, advance: Callable[[], None]) -> None:
        self._advance = advance
        self._turns = CpuTurns(len(os.sched_getaffinity(0)))
        self._lock = threading.Lock()
        self._running = 0
        self._last_end = 0.0
        self._thread: threading.Thread | None = None

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Keep the ticker running for the duration of the block."""
        current.turns = self._turns
        with self._lock:
            self._running += 1
            if self._thread is None:
                self._thread = threading.Thread(target=self._tick, name="orca-wasm-ticker", daemon=True)
                self._thread.start()
        try:
            yield
        finally:
            with self._lock:
                self._running -= 1
                self._last_end = time.monotonic()

    def _tick(self) -> None:
        while True:
            time.sleep(TICK_S)
            with self._lock:
                if not self._running and time.monotonic() - self._last_end > _IDLE_S:
                    self._thread = None
                    return
            self._turns.tick(self._advance)


class Pool:
    """A thread pool for guests; work items report their own results.

    Grows to `threads_max` on demand, and idle threads exit after 30 s. Callers must bound the queue.
    """

    def __init__(self, name: str, threads_max: int) -> None:
        self._name = name
        self._threads_max = threads_max
        self._queue: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self._lock = threading.Lock()
        self._threads = 0
        self._idle = 0
        self._lost = 0

    def submit(self, work: Callable[[], None]) -> None:
        """Run `work` in a thread; it must not raise."""
        with self._lock:
            must_grow = self._idle <= self._queue.qsize() and self._threads < self._threads_max
            if must_grow:
                self._threads += 1
        self._queue.put(work)
        if must_grow:
            threading.Thread(target=self._serve, name=self._name, daemon=True).start()

    def lose_thread(self) -> None:
        """Allow a replacement for a thread that is stuck in an uninterruptible host call."""
        with self._lock:
            self._threads -= 1
            self._lost += 1

    def _serve(self) -> None:
        while True:
            with self._lock:
                if self._lost:  # a stuck thread was replaced, so one must exit
                    self._lost -= 1
                    return
                self._idle += 1
            try:
                work = self._queue.get(timeout=_THREAD_IDLE_S)
            except queue.Empty:
                work = None
            with self._lock:
                self._idle -= 1
                if work is None and self._queue.empty():
                    self._threads -= 1
                    return
            if work is not None:
                work()
            del work  # release its references while idle
