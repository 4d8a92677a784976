"""One-off commands on a real node: output, exit code, Ctrl-C and cleanup."""

import json
import signal
import subprocess
import sys
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from orca.commands.run_one_off import _Output
from tests.support.daemon import Node
from tests.support.images import WEB_IMAGE
from tests.support.paths import ROOT
from tests.support.service_files import worker
from tests.support.waiting import until

pytestmark = pytest.mark.docker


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


@pytest.mark.parametrize(("gap_s", "lines", "is_complete"), [(5, 20, True), (3600, 1, False)])
async def test_rest_of_a_slow_log_is_read_until_the_node_falls_silent(autojump_clock, gap_s, lines, is_complete):
    async def records():
        for number in range(20):
            yield SimpleNamespace(stream="stdout", text="line", at_ms=number)
            await trio.sleep(gap_s)

    @asynccontextmanager
    async def logs(**_):
        yield records()

    shown = []
    assert await _Output(SimpleNamespace(logs=logs), "default/job", shown.append).read_rest() is is_complete
    assert len(shown) == lines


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
    until(lambda: node.service(f"default/{name}")["allocations"][0]["phase"] == "completed" or None, "it has ended")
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
