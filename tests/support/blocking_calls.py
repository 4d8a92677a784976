"""Detect product code that blocks a trio event loop, without measuring wall-clock time.

A call counts if it is made on the loop's thread and the innermost frame from this repository is product code, so tests
and worker threads may block. Not detected: child processes, functions bound before the run (`from time import sleep`),
and waits inside C extensions.
"""

import gc
import os
import select
import socket
import subprocess
import sys
import threading
import time
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import trio

from node.proxy.transport.socket_pairs import connection_pair
from tests.support.paths import ROOT

FILE_BYTES_MAX = 2**20
"""The largest file that may be opened for reading on the loop."""
STEP_CPU_MAX_S = 1.0
"""The most CPU time that a product task may use between two checkpoints. Time spent descheduled does not count."""
_PRODUCT = tuple(f"{ROOT / package}/" for package in ("orca", "node", "gossip", "consensus"))
_TESTS = f"{ROOT / 'tests'}/"
_AUDITED = frozenset({"open", "os.system", "socket.gethostbyname", "socket.gethostbyaddr"})
_SOCKET_METHODS = (
    *("accept", "connect", "connect_ex", "recv", "recv_into", "recvfrom", "recvfrom_into", "recvmsg"),
    *("send", "sendall", "sendfile", "sendmsg", "sendto"),
)
_BRIEF_WAITS = (threading.Thread.start.__code__, trio.Process.wait.__code__, connection_pair.__code__)
"""trio waits on the loop for a worker thread to start, and to reap a child that has already exited. A direct Wasm
call that outgrows the fast path waits for a loopback handshake, which the kernel has normally completed by then."""
_detectors = []


def _always(*_args, **_kwargs):
    return True


def _needs_resolver(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - the signature of getaddrinfo
    return host is not None and not flags & socket.AI_NUMERICHOST


def _is_blocking_socket(sock, *_args, **_kwargs):
    """A socket made from a descriptor has no timeout, and blocks or not as the descriptor does."""
    return sock.fileno() >= 0 and (bool(sock.gettimeout()) or os.get_blocking(sock.fileno()))


_PATCHED = (
    (time, "sleep", _always),
    (os, "fsync", _always),
    (os, "fdatasync", _always),
    (os, "waitpid", lambda _pid, options: not options & os.WNOHANG),
    (select, "select", lambda _read, _write, _error, timeout=None: timeout != 0),
    (socket, "getaddrinfo", _needs_resolver),
    (subprocess.Popen, "wait", lambda process, timeout=None: process.returncode is None and timeout != 0),
    (subprocess.Popen, "communicate", _always),
    (threading.Condition, "wait", _always),  # also Event, Semaphore, Queue and Future
    (threading.Thread, "join", _always),
    *((socket.socket, name, _is_blocking_socket) for name in _SOCKET_METHODS),
)
"""The owner and name of each function, and a predicate on its arguments: whether that call can block."""


def _product_caller():
    """Return the location of the product code that makes the current call, or an empty string."""
    frame = sys._getframe()
    while frame and frame.f_code not in _BRIEF_WAITS:
        file = frame.f_code.co_filename
        if file.startswith(_PRODUCT):
            if frame.f_back and frame.f_back.f_code in _BRIEF_WAITS:
                break
            return f"{Path(file).relative_to(ROOT)}:{frame.f_lineno}"
        if file.startswith(_TESTS) and file != __file__:
            break
        frame = frame.f_back
    return ""


class _ObservedLock:
    """A product lock. It blocks the loop if the loop takes it and a thread holds it across a blocking call.

    Contention alone is not a finding: whether two short critical sections overlap is a matter of chance.
    """

    def __init__(self, lock, detector):
        self._lock, self._detector = lock, detector
        self.holder = None
        self.loop_caller = self.held_across = ""

    def acquire(self, blocking=True, timeout=-1):
        if blocking:
            self.loop_caller = self.loop_caller or self._detector.caller_on_loop()
        is_acquired = self._lock.acquire(blocking, timeout)
        if is_acquired:
            self.holder = threading.get_ident()
        elif blocking:
            self._detector.report("Lock.acquire")
        return is_acquired

    def release(self, *_error):
        self.holder = None
        self._lock.release()

    __enter__, __exit__ = acquire, release

    def __getattr__(self, name):
        return getattr(self._lock, name)


class BlockingDetector(trio.abc.Instrument):
    """Collects in `findings` what blocked the loop on the thread that created it."""

    def __init__(self):
        self.findings = []
        self.locks = []
        self._thread = threading.get_ident()
        self._step_began = self._collection_began = 0.0

    def report(self, call):
        if caller := self.caller_on_loop():
            self.findings.append(f"{call} at {caller}")
        elif call != "Condition.wait":  # which releases its lock
            for lock in self.locks:
                if lock.holder == threading.get_ident():
                    lock.held_across = call

    def caller_on_loop(self):
        return _product_caller() if threading.get_ident() == self._thread else ""

    def before_task_step(self, task):
        self._step_began = time.thread_time()

    def after_task_step(self, task):
        used_s = time.thread_time() - self._step_began
        if used_s > STEP_CPU_MAX_S and not task.name.startswith(("tests.", "pytest_trio.")):
            self.findings.append(f"{used_s:.1f} s of CPU without a checkpoint in {task.name}")

    def discount_collection(self, phase, _info):
        """Leave garbage collection out of a step's time: its cost depends on what else the test process has loaded."""
        if threading.get_ident() != self._thread:
            return
        if phase == "start":
            self._collection_began = time.thread_time()
        else:
            self._step_began += time.thread_time() - self._collection_began

    def observed(self, function, name, can_block):
        def call(*args, **kwargs):
            if can_block(*args, **kwargs):
                self.report(name)
            return function(*args, **kwargs)

        return call

    def observed_locks(self, make_lock):
        def make():
            if not sys._getframe(1).f_code.co_filename.startswith(_PRODUCT):
                return make_lock()
            self.locks.append(lock := _ObservedLock(make_lock(), self))
            return lock

        return make


def _audit(event, arguments):
    if event not in _AUDITED or not _detectors:
        return
    if event != "open":
        _detectors[-1].report(event)
        return
    path, _mode, flags = arguments
    with suppress(OSError, ValueError):
        if flags & os.O_ACCMODE == os.O_RDONLY and os.stat(path).st_size > FILE_BYTES_MAX:  # noqa: PTH116 - may be an fd
            _detectors[-1].report("open of a large file")


sys.addaudithook(_audit)


@contextmanager
def detect_blocking():
    """Yield a detector, to be passed as an instrument to a `trio.run` on this thread."""
    detector = BlockingDetector()
    with pytest.MonkeyPatch.context() as patch:
        for owner, name, can_block in _PATCHED:
            patch.setattr(owner, name, detector.observed(getattr(owner, name), f"{owner.__name__}.{name}", can_block))
        for name in ("Lock", "RLock"):
            patch.setattr(threading, name, detector.observed_locks(getattr(threading, name)))
        _detectors.append(detector)
        gc.callbacks.append(detector.discount_collection)
        try:
            yield detector
        finally:
            gc.callbacks.remove(detector.discount_collection)
            _detectors.pop()
    detector.findings += [
        f"Lock.acquire at {lock.loop_caller}, which a thread holds across {lock.held_across}"
        for lock in detector.locks
        if lock.loop_caller and lock.held_across
    ]
