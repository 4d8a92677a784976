"""`orca demo` as a process, and the server that it puts into an image."""

import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path
from types import SimpleNamespace

import psutil
import pytest
import trio

from orca.cli.demos.http_binary import make_server
from orca.cli.demos.multi_node import DemoCluster
from orca.cli.demos.ports import free_port
from orca.errors import AddressInUseError
from tests.support.orca.commands.views import allocation_view, service, status
from tests.support.paths import ROOT

pytestmark = pytest.mark.long


@pytest.mark.skipif(platform.machine() not in ("x86_64", "aarch64"), reason="no program for this processor")
async def test_program_answers_every_request_and_ends_on_sigterm(tmp_path: Path) -> None:
    port = free_port()
    path = tmp_path / "server"
    path.write_bytes(make_server(platform.machine(), port, "héllo"))
    path.chmod(0o755)
    process = await trio.lowlevel.open_process([str(path)])
    try:
        with trio.fail_after(20):
            while not await is_listening(port):
                await trio.lowlevel.checkpoint()
            for _ in range(20):
                stream = await trio.open_tcp_stream("127.0.0.1", port)
                async with stream:
                    await stream.send_all(b"GET /any HTTP/1.1\r\nHost: x\r\n\r\n")
                    answer = b"".join([piece async for piece in stream])
                assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
                assert answer.endswith(b"\r\n\r\n" + "héllo".encode())
            process.terminate()
            assert await process.wait() == 0
    finally:
        process.kill()


async def is_listening(port: int) -> bool:
    try:
        stream = await trio.open_tcp_stream("127.0.0.1", port)
    except OSError:
        return False
    await stream.aclose()
    return True


async def test_final_status_waits_for_a_restarted_node_to_catch_up(autojump_clock, monkeypatch, tmp_path) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    replies = [status(service("hello", allocation_view("hello", ready=is_ready))) for is_ready in (False, False, True)]

    async def next_status():
        return replies.pop(0)

    settled = await DemoCluster(1, None, print)._settled_status(SimpleNamespace(status=next_status))
    assert settled.services[0].ready == 1


def run_demo(*args: str, **environ: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "orca", "demo", *args]
    return subprocess.run(
        command, capture_output=True, text=True, timeout=180, cwd=ROOT, env={**os.environ, **environ}, check=False
    )


def test_demonstration_succeeds_without_docker_and_leaves_nothing() -> None:
    home = tempfile.mkdtemp()
    try:
        done = run_demo(TMPDIR=home, DOCKER_HOST=f"unix://{home}/no.sock")
        assert done.returncode == 0, done.stdout + done.stderr
        assert "Docker is unavailable" in done.stdout
        assert "recovered: the service responds again" in done.stdout
        assert list(Path(home).iterdir()) == []
    finally:
        shutil.rmtree(home)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP], ids=["terminated", "terminal closed"])
def test_demo_that_is_stopped_leaves_no_node(number, tmp_path):
    environ = {**os.environ, "TMPDIR": str(tmp_path), "DOCKER_HOST": f"unix://{tmp_path}/no.sock"}
    command = ["env", "--default-signal=HUP", sys.executable, "-m", "orca", "demo"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=environ) as demo:
        next(line for line in demo.stdout if "API http" in line)
        (node,) = psutil.Process(demo.pid).children()
        if number == signal.SIGHUP:
            demo.stdout.close()

        demo.send_signal(number)

        assert demo.wait(180) in {128 + number, 128 + signal.SIGPIPE}
    assert not node.is_running()
    assert list(tmp_path.iterdir()) == []


def test_demonstration_succeeds_on_a_python_without_the_newer_system_calls(tmp_path: Path) -> None:
    startup = "from tests.support.portable_python import hide_missing_names\nhide_missing_names()\n"
    (tmp_path / "sitecustomize.py").write_text(startup)
    done = run_demo(PYTHONPATH=f"{tmp_path}:{ROOT}", DOCKER_HOST=f"unix://{tmp_path}/no.sock")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "sitecustomize" not in done.stderr, "Python only warns if it cannot run that module"


@pytest.mark.docker
def test_demonstration_deploys_kills_and_heals_a_container() -> None:
    done = run_demo()
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Hello from a container that Orca runs!" in done.stdout
    assert "recovered: the service responds again" in done.stdout
    built = re.search(r"building (orca-demo-\w+)", done.stderr)
    assert built is not None
    command = ["docker", "images", "-q", built[1]]
    assert subprocess.run(command, capture_output=True, text=True, check=True, timeout=30).stdout == ""


def test_demo_verifies_https_against_the_cluster_ca_and_cleans_up() -> None:
    home = tempfile.mkdtemp()
    try:
        done = run_demo("--tls", "--json", TMPDIR=home, DOCKER_HOST=f"unix://{home}/no.sock")
        assert done.returncode == 0, done.stdout + done.stderr
        shown = json.loads(done.stdout)
        assert shown["tls"]["version"] == "TLSv1.3"
        assert shown["tls"]["names"] == ["hello.internal"]
        assert shown["redirected_to"].startswith("https://hello.internal:")
        assert "UNRECOGNIZED_NAME" in shown["refused"]
        assert list(Path(home).iterdir()) == []
    finally:
        shutil.rmtree(home)


def test_crash_without_docker_is_reported_with_evidence() -> None:
    home = tempfile.mkdtemp()
    try:
        done = run_demo("--break", TMPDIR=home, DOCKER_HOST=f"unix://{home}/no.sock")
        assert done.returncode == 0, done.stdout + done.stderr
        assert "crash-loop:default/crash: firing" in done.stdout
        assert "> crash.1: " in done.stdout
        assert "> error: environment variable DATABASE_URL is not set" in done.stdout
        assert "finding:" in done.stdout
        assert list(Path(home).iterdir()) == []
    finally:
        shutil.rmtree(home)


@pytest.mark.docker
@pytest.mark.skipif(platform.machine() not in ("x86_64", "aarch64"), reason="no program for this processor")
def test_container_over_its_memory_limit_is_reported_with_evidence() -> None:
    done = run_demo("--break", "--json")
    assert done.returncode == 0, done.stdout + done.stderr
    alert, spoken = json.loads(done.stdout)["alerts"]
    assert spoken["output"] == [
        "error: environment variable DATABASE_URL is not set",
        "warning: settings.env is damaged at line 3",
    ]
    assert alert["id"] == "out-of-memory:default/hog"
    assert "out of memory (exit code 137)" in alert["quotes"][0]
    assert alert["causes"][0]["command"] == "orca stats hog --since 1h"
    assert alert["summary"]["text"].startswith("hog was OOM-killed, because it exceeds its memory limit of 16 MiB.")


@pytest.mark.short
def test_demo_cluster_loses_its_leader_under_load_reschedules_and_readmits_it() -> None:
    home = tempfile.mkdtemp()
    try:
        done = run_demo("--nodes", "3", "--json", TMPDIR=home)
        assert done.returncode == 0, done.stdout + done.stderr
        told = json.loads(done.stdout)
        assert told["requests"] > 50
        assert told["failed_late"] == 0
        (hello,) = told["status"]["services"]
        assert (hello["ready"], hello["replicas"]) == (3, 3)
        assert list(Path(home).iterdir()) == []
    finally:
        shutil.rmtree(home)


def test_port_in_use_ends_the_demo_with_the_nodes_error() -> None:
    import socket

    home = tempfile.mkdtemp()
    try:
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", 0))
            taken.listen()
            done = run_demo("--port", str(taken.getsockname()[1]), TMPDIR=home, DOCKER_HOST=f"unix://{home}/no.sock")
        assert done.returncode == 1
        assert "code 6: the proxy cannot listen on 127.0.0.1" in done.stderr
        assert "node | " in done.stderr
        assert list(Path(home).iterdir()) == []
    finally:
        shutil.rmtree(home)


def test_port_that_is_not_bound_yet_is_not_chosen_twice() -> None:
    port = free_port()
    with pytest.raises(AddressInUseError):
        free_port(ports=range(port, port + 1))


def test_joining_node_that_cannot_start_is_shown_with_its_reason_and_log() -> None:
    script = """
import runpy
from orca.cli.demos.node import DemoNode
join = DemoNode.join
def join_on_a_taken_port(node, peer, token):
    node.http_port = peer.http_port
    join(node, peer, token)
DemoNode.join = join_on_a_taken_port
runpy.run_module("orca", run_name="__main__")
"""
    command = [sys.executable, "-c", script, "demo", "--nodes", "2"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=180, cwd=ROOT, check=False)
    assert done.returncode == 1
    assert "node n2 exited during startup with code 6: the proxy cannot listen" in done.stderr
    assert "n2 | " in done.stderr
