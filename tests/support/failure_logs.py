"""Keep the logs of every node that a failed test used, so that one failure is enough to find its cause.

A process on this machine is registered with `follow`, and test hosts with `collecting`. When a test fails, the hook in
`tests/conftest.py` saves the logs of what still runs, and of what ended during the test, under `build/test-logs`.
"""

import contextlib
import os
import re
import shutil
import traceback
from dataclasses import dataclass

import psutil

from tests.support.paths import ROOT

DIRECTORY = ROOT / "build" / "test-logs"
TAIL_CHARACTERS = 4000
"""The end of each log is also printed, because CI keeps nothing but its output."""
NAME_CHARACTERS_MAX = 200


@dataclass
class _ProcessLog:
    name: str
    process: object
    descriptor: int
    """A test may delete its directory before it fails. The file can still be read through this descriptor."""

    def read(self):
        content = os.pread(self.descriptor, os.fstat(self.descriptor).st_size, 0)
        return content.decode(errors="replace")


_process_logs = {}
"""By path."""
_host_readers = []
"""A function for each group of hosts that exists. It returns their logs by name."""
_ended_host_logs = []
"""The logs of the groups of hosts that have been removed since the current test began."""


def _is_in_test():
    """Return whether pytest is running. Benchmarks and other programs use the same nodes and hosts."""
    return "PYTEST_CURRENT_TEST" in os.environ


def follow(name, path, process):
    """Keep the file at `path`, to which `process` writes, if a test fails."""
    if not _is_in_test():
        return
    if path in _process_logs:  # a restarted node appends to the same file
        os.close(_process_logs[path].descriptor)
    _process_logs[path] = _ProcessLog(name, process, os.open(path, os.O_RDONLY))


@contextlib.contextmanager
def collecting(read_logs):
    """Keep the logs that `read_logs` returns, as a dictionary of names and texts, if a test fails."""
    _host_readers.append(read_logs)
    try:
        yield
    finally:
        _host_readers.remove(read_logs)
        if _is_in_test():
            _ended_host_logs.append(_read_hosts(read_logs))


def _read_hosts(read_logs):
    try:
        return read_logs()
    except Exception:  # noqa: BLE001 - a host that is too broken to read must not hide the test's own failure
        return {"unreadable": traceback.format_exc()}


def begin_test():
    """Forget the processes and hosts that ended during earlier tests."""
    _ended_host_logs.clear()
    for path, log in list(_process_logs.items()):
        if log.process.poll() is not None:
            os.close(log.descriptor)
            del _process_logs[path]


def current_logs():
    """Return the logs by name. A name that occurs again gets a number."""
    found = [(log.name, log.read()) for log in _process_logs.values()]
    for host_logs in (*_ended_host_logs, *map(_read_hosts, _host_readers)):
        found.extend(host_logs.items())

    logs = {}
    for name, text in found:
        unique_name = name
        number = 1
        while unique_name in logs:
            number += 1
            unique_name = f"{name}-{number}"
        logs[unique_name] = text
    return logs


def save(logs, test_name):
    """Write each log to a file in a new directory for the test, and return that directory."""
    directory = DIRECTORY / re.sub(r"[^\w.-]+", "_", test_name)[-NAME_CHARACTERS_MAX:]
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    for name, text in logs.items():
        (directory / f"{name}.log").write_text(text, encoding="utf-8", errors="replace")
    return directory


def tails(logs):
    """Return the end of each log under a heading."""
    return "".join(f"---- end of {name}.log\n{text[-TAIL_CHARACTERS:]}\n" for name, text in logs.items() if text)


def machine_load():
    """Describe the use of the cores and the memory, which tells a starved node from a stuck one."""
    memory = psutil.virtual_memory()
    load = f"load average: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores"
    return f"{load}; memory: {memory.available / 2**30:.1f} of {memory.total / 2**30:.1f} GiB available"
