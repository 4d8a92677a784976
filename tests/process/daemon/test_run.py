"""One-off commands on a real node: input, output, exit code, Ctrl-C and cleanup."""

import json
import os
import pty
import random
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.process.node.runtime.wasm import guests
from tests.support.daemon import Node
from tests.support.images import WEB_IMAGE, docker
from tests.support.paths import ROOT
from tests.support.service_files import worker
from tests.support.waiting import until

pytestmark = [pytest.mark.docker, pytest.mark.long]


def names(node: Node) -> list[str]:
    return [one["id"] for one in node.get("/v1/services").json()["services"]]


def test_run_passes_through_output_and_exit_code(node: Node) -> None:
    done = node.cli("run", "-e", "WHO=me", WEB_IMAGE, "--", "sh", "-c", "echo hello $WHO; echo oops >&2; exit 7")
    assert done.code == 7, f"{done}"
    assert done.out == "hello me\n"
    assert "oops\n" in done.err
    assert names(node) == []
    assert node.cli("run", WEB_IMAGE, "true").good().out == ""


def test_run_prints_every_line_once_and_in_order(node: Node) -> None:
    done = node.cli("run", WEB_IMAGE, "--", "sh", "-c", "for i in $(seq 3000); do echo $i; done; sleep 1; echo end")
    assert done.good().out.split() == [*map(str, range(1, 3001)), "end"]
    chunks = node.cli("--json", "run", WEB_IMAGE, "--", "echo", "once").good().out.splitlines()
    assert list(map(json.loads, chunks)) == [{"stream": "stdout", "text": "once\n"}, {"exit_code": 0}]


def test_run_of_a_service_inherits_its_environment_and_does_not_affect_it(node: Node) -> None:
    spec = worker("lender", "exec sleep 1000", more='[service.env]\nLENT = "yes"')
    node.cli("deploy", node.file("lender.toml", spec)).good()
    assert node.cli("run", "lender", "--", "sh", "-c", "echo $LENT").good().out == "yes\n"
    assert node.service("default/lender")["ready"] == 1
    node.cli("rm", "lender", "--yes").good()


def test_run_that_cannot_start_reports_why_and_is_removed(node: Node) -> None:
    done = node.cli("run", WEB_IMAGE, "--", "/no/such/program")
    assert done.code != 0
    assert "/no/such/program" in done.err
    assert names(node) == []


def test_detached_run_is_kept_for_inspection(node: Node) -> None:
    name = node.cli("run", "-d", WEB_IMAGE, "--", "echo", "from afar").good().out.strip()

    def phases():
        # The command returns before the scheduler has placed the run, so the list is empty at first.
        return [allocation["phase"] for allocation in node.service(f"default/{name}")["allocations"]]

    until(lambda: phases() == ["completed"], "it has ended")
    assert "from afar" in node.cli("logs", name).good().out
    node.cli("rm", name, "--yes").good()


def test_ctrl_c_stops_and_removes_the_run(node: Node) -> None:
    command = [sys.executable, "-m", "orca", "run", WEB_IMAGE, "--", "sh", "-c", "echo begun; exec sleep 1000"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, env=node.environ(), cwd=ROOT) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == b"begun\n"
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 130
        finally:
            process.kill()
    until(lambda: not node.containers(), "its container is gone")
    assert names(node) == []


DUMP = random.Random(0).randbytes(6 * 2**20) + b"x" * 40_000 + b"\r\nno newline"


@contextmanager
def client(node, *arguments, **streams):
    streams = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE) | streams
    with subprocess.Popen([sys.executable, "-m", "orca", "-q", *arguments], env=node.environ(), **streams) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.fixture
def store(node):
    """The container of a service with a volume at /data."""
    spec = worker("store", "exec sleep 1000", more='volumes = ["restored:/data"]')
    node.cli("deploy", node.file("store.toml", spec)).good()
    yield node.containers(service="default/store")[0]
    node.cli("rm", *names(node), "--yes").good()


def test_run_loads_and_dumps_exact_bytes_through_the_volume_and_logs_nothing(node, store):
    with client(node, "run", "-i", "store", "sh", "-c", r"tee /data/dump; printf 'private\377' >&2") as process:
        assert (*process.communicate(DUMP, 90), process.returncode) == (DUMP, b"private\xff", 0)
    assert docker("exec", store, "busybox", "wc", "-c", "/data/dump").split()[0] == str(len(DUMP))
    assert "private" not in node.cli("logs", "--grep", "private").out

    for command in ("run", "exec"):
        with client(node, command, "-i", "store", "busybox", "head", "-c", "5") as process:
            assert (*process.communicate(DUMP, 90), process.returncode) == (DUMP[:5], b"", 0)
        ignored = node.cli("-q", command, "store", "cat", stdin=b"unread").good()
        assert (ignored.out, "pass -i" in ignored.err) == ("", True)
    assert "pass - as the path" in node.cli("plan", "store.toml", stdin=b"unread").good().err
    with (
        Path("/dev/full").open("wb") as full,
        client(node, "exec", "store", "cat", "/data/dump", stdout=full) as process,
    ):
        assert (b"No space left" in process.communicate(b"", 90)[1], process.returncode) == (True, 1)


def test_input_that_is_cut_off_never_ends_cleanly(node, store):
    script = "cat; : > /data/committed"
    for command, victim in (("run", None), ("exec", None), ("run", node)):
        with client(node, command, "-i", "store", "sh", "-c", script) as process:
            os.write(process.stdin.fileno(), b"half\n")
            assert process.stdout.readline() == b"half\n"
            (victim or process).kill()
            assert process.wait(30) != 0
        until(lambda: node.containers() == [store] and script not in docker("top", store), "the command is killed")
    node.start()
    assert "committed" not in docker("exec", store, "busybox", "ls", "/data")


def test_stopped_run_fails_even_if_its_command_exits_with_zero(node):
    with client(node, "run", WEB_IMAGE, "sh", "-c", "trap 'exit 0' TERM; echo begun; sleep 1000 & wait") as process:
        assert process.stdout.readline() == b"begun\n"
        node.cli("stop", "--detach", *names(node)).good()
        assert (b"stopped before it finished" in process.communicate(b"", 90)[1], process.returncode) == (True, 1)


def test_run_at_a_terminal_gets_a_tty_and_input(node):
    ours, theirs = pty.openpty()
    script = 'stty -echo; printf Password:; read word; test "$word" = hidden && exit 9'
    with client(node, "run", WEB_IMAGE, "sh", "-c", script, stdin=theirs, stdout=theirs, stderr=theirs) as process:
        os.close(theirs)
        with os.fdopen(ours, "r+b", buffering=0) as terminal:
            assert terminal.read(100) == b"Password:"
            terminal.write(b"hidden\r")
            assert process.wait(30) == 9


@pytest.mark.parametrize(("guest", "head"), [(guests.ECHO, guests.HEAD), (guests.CAT_COMPONENT, "")], ids=["p1", "p2"])
def test_wasm_run_passes_exact_bytes_and_is_stopped_without_its_client(node, guest, head):
    node.file("echo.wat", guest)
    spec = '[[service]]\nname = "echo"\nmodule = "echo.wat"\nschedule = "0 0 29 2 *"\n'
    node.cli("deploy", node.file("echo.toml", spec)).good()
    assert node.cli("run", "echo").good().out == head
    with client(node, "run", "-i", "echo") as process:
        assert (*process.communicate(DUMP, 90), process.returncode) == (head.encode() + DUMP, b"", 0)
    with client(node, "run", "-i", "echo") as process:
        os.write(process.stdin.fileno(), b"half\n")
        assert process.stdout.readline()
    (run,) = set(names(node)) - {"default/echo"}
    assert node.wait_rollout(run, "failed")["allocations"][0]["exit_code"] == 143
    node.cli("rm", *names(node), "--yes").good()
