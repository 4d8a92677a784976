"""The lease watchdog with a real engine: it kills a container at its deadline, even without a daemon."""

import fcntl
import os
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from node.core.clock.real_clock import boot_clock
from node.workloads.singletons import watchdog
from node.workloads.singletons.watchdog_deadlines import Deadlines
from orca.model.ids import AllocationId
from orca.model.units import Instant
from tests.support.images import DEFAULT_SOCKET, WEB_IMAGE, docker, ensure_image
from tests.support.waiting import until

pytestmark = pytest.mark.docker
A, B = AllocationId("guard-a"), AllocationId("guard-b")
LABEL = "orca.test=guard"


@pytest.fixture
def deadlines(tmp_path: Path) -> Iterator[Deadlines]:
    ensure_image()
    found = Deadlines(tmp_path, f"unix://{DEFAULT_SOCKET}", (LABEL,))
    try:
        yield found
    finally:
        for pid in guards(tmp_path):
            os.kill(pid, signal.SIGKILL)
        left = docker("ps", "-aq", "--filter", f"label={LABEL}").split()
        if left:
            docker("rm", "-f", *left)


def guards(directory: Path) -> list[int]:
    """Return the PIDs of the watchdogs of `directory`."""
    found = []
    for one in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            args = one.read_bytes().split(b"\0")
        except OSError:
            continue
        if watchdog.__file__.encode() in args and str(directory).encode() in args:
            found.append(int(one.parent.name))
    return found


def start(allocation: AllocationId, label: str = LABEL) -> str:
    args = ("--label", label, "--label", f"orca.allocation={allocation}", "--network", "none", WEB_IMAGE)
    return docker("run", "-d", *args, "sleep", "1000").strip()


def state_of(container: str) -> str:
    return docker("inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", container).strip()


def test_guard_kills_only_containers_with_an_expired_lease(deadlines: Deadlines, tmp_path: Path) -> None:
    first, second, foreign = start(A), start(B), start(A, "orca.test=other")
    try:
        deadlines.extend(A, Instant(boot_clock() + 2.0))
        deadlines.extend(B, Instant(boot_clock() + 1000.0))
        deadlines.ensure_watchdog()
        until(lambda: state_of(first) == "exited 137", "it is killed", 30)
        until(lambda: not (tmp_path / f"{A}{watchdog.SUFFIX}").exists(), "its deadline file is removed", 30)
        assert state_of(second) == "running 0"
        assert state_of(foreign) == "running 0", "it belongs to another cluster or node"
    finally:
        docker("rm", "-f", foreign)


def test_only_one_guard_runs_and_a_dead_one_is_replaced(deadlines: Deadlines, tmp_path: Path) -> None:
    for _ in range(3):
        deadlines.ensure_watchdog()
    (pid,) = guards(tmp_path)
    os.kill(pid, signal.SIGKILL)
    until(lambda: is_free(tmp_path), "it is gone", 10)
    container = start(A)
    deadlines.extend(A, Instant(boot_clock() + 1.0))
    deadlines.ensure_watchdog()
    assert guards(tmp_path) != [pid]
    until(lambda: state_of(container) == "exited 137", "the new watchdog kills the container", 30)


def test_guard_prevents_a_created_container_from_starting_after_expiry(deadlines: Deadlines) -> None:
    """An engine may carry out a start long after the request."""
    docker("create", "--label", LABEL, "--label", f"orca.allocation={A}", WEB_IMAGE, "sleep", "1000")
    deadlines.extend(A, Instant(boot_clock()))
    deadlines.ensure_watchdog()
    until(lambda: not docker("ps", "-aq", "--filter", f"label={LABEL}").split(), "it is removed", 30)


def is_free(directory: Path) -> bool:
    with (directory / watchdog.LOCK).open("a") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True
