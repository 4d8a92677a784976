"""The detector that fails a proxy or mesh test when product code blocks the event loop."""

import textwrap

import pytest

from tests.support import blocking_calls
from tests.support.paths import ROOT
from tests.support.stall_free_clock import run_without_blocking

PROGRAM = """
import os, select, socket, subprocess, threading, time, trio

async def main():
    left, right = socket.socketpair()
    with left, right, open(directory / "file", "wb") as file:
        os.write(left.fileno(), b"x")
{}
"""
BLOCKING = {
    "time.sleep": "time.sleep(0.001)",
    "socket.recv": "right.recv(1)",
    "socket.sendall": "right.settimeout(1); right.sendall(b'x')",
    "socket.getaddrinfo": "socket.getaddrinfo('localhost', 80)",
    "socket.gethostbyname": "socket.gethostbyname('localhost')",
    "select.select": "select.select([right], [], [])",
    "Popen.wait": "subprocess.Popen(['true']).wait()",
    "Popen.communicate": "subprocess.run(['true'])",
    "os.system": "os.system('true')",
    "os.waitpid": "os.waitpid(os.posix_spawnp('true', ['true'], os.environ), 0)",
    "Lock.acquire": "lock = threading.Lock(); lock.acquire(); lock.acquire(timeout=0.001)",
    "Condition.wait": "threading.Event().wait(0.001)",
    "Thread.join": "thread = threading.Thread(); thread.start(); thread.join()",
    "os.fsync": "os.fsync(file.fileno())",
    "os.fdatasync": "os.fdatasync(file.fileno())",
    "open of a large file": "file.truncate(2**21); (directory / 'file').read_bytes()",
}
HARMLESS = (
    "await trio.to_thread.run_sync(lambda: time.sleep(0.001))",
    "await trio.run_process(['true'])",
    "await trio.socket.getaddrinfo('localhost', 80)",
    "right.setblocking(False); right.recv(1)",
    "with threading.Lock(): pass",
    "right.setblocking(False); inherited = socket.socket(fileno=right.detach()); inherited.recv(1); inherited.close()",
    "(directory / 'file').read_bytes()",
)


def run(statement, directory, package="node"):
    """Run `statement` on the loop as if it were part of `package`."""
    source = PROGRAM.format(textwrap.indent(statement, " " * 8))
    namespace = {"__name__": f"{package}.injected", "directory": directory}
    exec(compile(source, ROOT / package / "injected.py", "exec"), namespace)
    run_without_blocking(namespace["main"], clock=None, instruments=())


@pytest.mark.parametrize("call", BLOCKING)
def test_blocking_call_fails_the_test_only_in_product_code(call, tmp_path):
    with pytest.raises(AssertionError, match=f"{call} at node/injected.py:8"):
        run(BLOCKING[call], tmp_path)
    run(BLOCKING[call], tmp_path, "tests")


@pytest.mark.parametrize("statement", HARMLESS)
def test_call_that_leaves_the_loop_running_passes(statement, tmp_path):
    run(statement, tmp_path)


def test_lock_that_a_thread_holds_while_blocked_fails_the_test_even_without_contention(tmp_path):
    statements = """lock = threading.Lock()
def hold():
    with lock: time.sleep(0.001)
await trio.to_thread.run_sync(hold)
with lock: pass"""
    with pytest.raises(AssertionError, match=r"which a thread holds across time\.sleep"):
        run(statements, tmp_path)


def test_long_computation_fails_the_test_only_in_product_code(monkeypatch, tmp_path):
    monkeypatch.setattr(blocking_calls, "STEP_CPU_MAX_S", 0.2)
    spin = "end = time.thread_time() + 0.21\nwhile time.thread_time() < end: pass"
    with pytest.raises(AssertionError, match=r"CPU without a checkpoint in node\.injected\.main"):
        run(spin, tmp_path)
    run(spin, tmp_path, "tests")


async def test_async_tests_in_this_directory_run_under_the_detector():
    assert blocking_calls._detectors
