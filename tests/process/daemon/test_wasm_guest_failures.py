"""Misbehaving Wasm guests: the status and reason of each, while another service keeps serving."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import psutil
import pytest

from tests.process.daemon.traffic import SPARSE_S, constant_requests, failures
from tests.process.node.runtime.wasm.guests import (
    EATER,
    HEAD,
    LOOP,
    NO_START,
    OVERFLOW,
    TOO_BIG,
    TRAP,
    UNKNOWN_IMPORT,
    exiting,
    flooding,
)
from tests.process.node.runtime.wasm.test_linking import KEY_VALUE, importing
from tests.process.node.runtime.wasm.test_requests import COMPONENT
from tests.support.daemon import Node, running_node
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

pytestmark = pytest.mark.long
MEGABYTES = 100
GROWTH_BYTES_MAX = 64 * 2**20
"""The limit on the node's growth while guests write 100 MB at a time."""

UNREACHABLE = "wasm trap: wasm `unreachable` instruction executed"
LITTLE = '[service.resources]\nmemory = "16Mi"\n'
GUESTS = {
    "traps": (TRAP, ""),
    "loops": (LOOP, 'request_timeout = "1s"'),
    "eats": (EATER, LITTLE),
    "large": (TOO_BIG, LITTLE),
    "deep": (OVERFLOW, ""),
    "floods": (flooding(MEGABYTES, HEAD), ""),
    "headless": (flooding(MEGABYTES), ""),
    "exits": (exiting(9), ""),
}
RESPONSES = {
    "traps": (500, "500 the guest trapped", UNREACHABLE),
    "loops": (504, "504 the guest took too long", "it exceeded its time limit"),
    "eats": (500, "500 the guest ran out of memory", "out of memory (limit 16777216 bytes)"),
    "large": (500, "500 the guest ran out of memory", "memory minimum size of 8192 pages exceeds memory limits"),
    "deep": (500, "500 the guest trapped", "wasm trap: call stack exhausted"),
    "headless": (
        502,
        "502 the guest's output is not a valid response: its headers are longer than 65536 bytes",
        "is not a valid response",
    ),
    "exits": (500, "500 the guest exited with code 9 without a response", "exit code 9"),
}
JOBS = {
    "jobtraps": (TRAP, "", 134, f"exit code 134 (SIGABRT): {UNREACHABLE}"),
    "jobdeep": (OVERFLOW, "", 134, "exit code 134 (SIGABRT): wasm trap: call stack exhausted"),
    "jobexits": (exiting(9), "", 9, "exit code 9"),
    "jobeats": (EATER, LITTLE, 134, f"out of memory (limit 16777216 bytes): {UNREACHABLE} (exit code 134)"),
}
REJECTIONS = {
    "cut.wasm": (b"\x00asm\x01\x00\x00\x00 and then no module", "wasmtime rejected the module: failed to parse"),
    "text.wasm": (b"hello, I am a text", "not WebAssembly in binary or text format: expected `(`"),
    "empty.wasm": (b"", "not WebAssembly in binary or text format"),
    "wrong.wat": (b"(module (func (oops", "unknown operator or unexpected token"),
    "flies.wat": (UNKNOWN_IMPORT.encode(), "unknown import: `wasi_snapshot_preview1::fly` has not been defined"),
    "noentry.wat": (NO_START.encode(), "the module exports no `_start`; build it as a WASI p1 command"),
}


@pytest.fixture(scope="module")
def guests() -> Iterator[Node]:
    """A node with all the misbehaving guests and a healthy one."""
    with running_node(needs_docker=False) as node:
        node.file("good.wat", HELLO_WAT)
        text = module("good", path="good.wat")
        for name, (wat, more) in GUESTS.items():
            node.file(f"{name}.wat", wat)
            text += module(name, path=f"{name}.wat", more=more)
        node.cli("deploy", node.file("service.toml", text)).good()
        yield node


@pytest.fixture(autouse=True)
def _others_are_served(guests: Node) -> Iterator[None]:
    """The healthy guest must respond to every request during and after each test."""
    with constant_requests(guests, "/good", SPARSE_S / 4) as responses:
        until(lambda: responses, "the first request is served")
        yield
        count = len(responses)
        assert guests.through_proxy("/good").text == "module\n"
    assert not failures(responses)
    assert count > 0
    assert set(responses) == {"module"}
    assert guests.answers()


@pytest.mark.parametrize("name", sorted(RESPONSES))
def test_failing_guest_fails_only_its_own_request_with_a_reason(guests: Node, name: str) -> None:
    status, body, reason = RESPONSES[name]
    for _ in range(2):
        reply = guests.through_proxy(f"/{name}")
        assert (reply.status, reply.text.strip()) == (status, body)
    log = guests.cli("logs", name).good().out
    assert log.count(reason) == 2, log
    (replica,) = guests.copies(f"default/{name}")
    assert (replica["phase"], replica["is_ready"], replica["restarts"], replica["reason"]) == ("running", True, 0, "")


def test_guest_that_loops_is_cut_off_at_its_deadline(guests: Node) -> None:
    began = time.monotonic()
    assert guests.through_proxy("/loops", timeout_s=25).status == 504, "before the default limit of 30 s"
    assert time.monotonic() - began >= 1


def test_guest_that_prints_100_megabytes_sends_them_all_and_the_node_does_not_grow(guests: Node) -> None:
    process = psutil.Process(guests.pid)
    before = process.memory_info().rss
    for _ in range(2):
        reply = guests.through_proxy("/floods", timeout_s=60)
        assert reply.status == 200
        assert reply.headers["content-type"] == "text/plain"
        assert len(reply.body) == MEGABYTES * 2**20
        assert reply.body.count(b"x") == MEGABYTES * 2**20
    assert guests.through_proxy("/headless", timeout_s=60).status == 502
    assert process.memory_info().rss - before < GROWTH_BYTES_MAX
    assert sum(path.stat().st_size for path in (guests.data / "wasm").rglob("*") if path.is_file()) < GROWTH_BYTES_MAX


@pytest.mark.parametrize("name", sorted(JOBS))
def test_failed_job_reports_its_exit_reason(guests: Node, name: str) -> None:
    wat, more, exit_code, reason = JOBS[name]
    guests.file(f"{name}.wat", wat)
    text = f'[[service]]\nname = "{name}"\nruntime = "wasm"\nmodule = "{name}.wat"\nrestart = "never"\n{more}'
    done = guests.cli("deploy", guests.file(f"{name}.toml", text))
    assert done.code == 1, str(done)
    assert f"error: {name}: {name}.1 failed: {reason}" in done.err
    (replica,) = guests.copies(f"default/{name}")
    assert (replica["phase"], replica["exit_code"], replica["reason"], replica["restarts"]) == (
        "failed",
        exit_code,
        reason,
        0,
    )
    failed = until(
        lambda: [one for one in guests.events(service=f"default/{name}") if one["kind"] == "allocation.failed"],
        "the event is stored",
    )
    assert [one["message"] for one in failed] == [f"{name}.1 failed permanently: {reason}"]
    assert failed[0]["severity"] == "error"


def test_job_that_prints_100_megabytes_succeeds_with_a_bounded_log(guests: Node) -> None:
    guests.file("prints.wat", flooding(MEGABYTES))
    text = '[[service]]\nname = "prints"\nruntime = "wasm"\nmodule = "prints.wat"\nrestart = "never"\n'
    guests.cli("deploy", guests.file("prints.toml", text)).good()
    (replica,) = guests.copies("default/prints")
    assert (replica["phase"], replica["exit_code"], replica["reason"]) == ("completed", 0, "")
    assert 0 < len(guests.cli("--json", "logs", "prints").good().out) < 64 * 2**20
    guests.cli("rm", "-y", "prints").good()


def test_invalid_module_file_is_reported_with_the_reason(guests: Node) -> None:
    text = ""
    for file, (content, _) in REJECTIONS.items():
        guests.file(file, content)
        text += module(file.partition(".")[0], path=file, more='[service.deploy]\ndeadline = "3s"')
    done = guests.cli("--json", "deploy", guests.file("refused.toml", text))
    assert done.code == 1, str(done)
    outcome = done.json()["wait"]
    reported = {one["service"]: one for one in outcome["failures"]}
    for file, (_, reason) in REJECTIONS.items():
        name = file.partition(".")[0]
        failure = reported[f"default/{name}"]
        assert file in failure["message"]
        assert reason in failure["message"]
        (replica,) = failure["unhealthy"]
        assert replica["reason"].startswith(f"{file}: ")
        assert replica["exit_code"] is None
    names = [file.partition(".")[0] for file in REJECTIONS]
    with ThreadPoolExecutor(len(names)) as pool:  # the proxy holds each request while it waits for a replica
        assert set(pool.map(lambda name: guests.through_proxy(f"/{name}").status, names)) == {503}
    guests.cli("rm", "-y", *names).good()


def test_unsupported_import_fails_the_deploy_and_the_old_revision_keeps_serving(guests: Node) -> None:
    guests.file("app.wat", COMPONENT)
    guests.cli("deploy", guests.file("app.toml", module("app", path="app.wat"))).good()
    guests.file("app.wat", importing(KEY_VALUE))
    with constant_requests(guests, "/app") as responses:
        done = guests.cli("deploy", guests.file("app.toml", module("app", path="app.wat")))
    assert done.code == 1, str(done)
    assert "app.wat: the component imports wasi:keyvalue/store@0.2.0-draft" in done.err
    assert set(responses) == {"/app"}
    guests.cli("rm", "-y", "app").good()
