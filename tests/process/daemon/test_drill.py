"""A drill and a real restore beside an original that runs, with real nodes and restic. The steps share state."""

import hashlib
import os
import pty
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.daemon import ROOT, running_node
from tests.support.images import docker, remove_by_label
from tests.support.local_cluster import Peer
from tests.support.service_files import HELLO_WAT, container, module, worker
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.skipif(not shutil.which("restic"), reason="needs restic")]
SERVICES = (
    module("hello", more='volumes = ["notes:/notes"]\nallowed_hosts = ["example.com"]')
    + """
[[service]]
name = "report"
runtime = "wasm"
module = "hello.wat"
schedule = { events = ["node.started"] }
"""
)


def contents(directory):
    """A lock that was taken and removed changes the time of its directory."""
    return {path: (path.stat().st_mtime_ns, path.is_file() and path.read_bytes()) for path in directory.rglob("*")}


def restoring(original, *options, source="repository", **settings):
    source = ("--restore", str(original.directory / source), "--recovery-key-file", str(original.directory / "key"))
    return running_node(*source, *options, needs_docker=False, start=False, **settings)


@pytest.fixture(scope="module")
def original():
    with running_node(needs_docker=False) as node:
        node.file("hello.wat", HELLO_WAT)
        node.cli("deploy", node.file("orca.toml", SERVICES)).good()
        (notes,) = (node.data / "volumes").rglob("*notes")
        (notes / "note").write_text("kept")
        node.cli("alerts", "notify", "add", "ops", f"json://127.0.0.1:{node.ingress}/hello").good()
        key = node.file("key", node.cli("backup", "key", "--new").good().out)
        (repository := node.directory / "repository").mkdir()
        node.cli("backup", "repository", str(repository), "--verify-every", "0", "--recovery-key-file", key).good()
        until(lambda: node.get("/v1/backups").json()["repository"].get("made_at_ms"), "a backup is made", 120)
        node.cli("backup", "create", "file.age").good()
        yield node


def check_joining_node(drill):
    """It has the original's settings too, and its start is an event that would trigger a run."""
    invitation = drill.post("/v1/tokens", {}).json()
    (directory := drill.directory / "joined").mkdir()
    joined = Peer(directory, name="joined", peers=(invitation["peer"],), token=invitation["token"], config=drill.config)
    joined.start()
    try:
        until(lambda: joined.get("/v1/status").json().get("is_drill"), "the new node knows that it is in a drill")
        joined.cli("backup", "verify").good()
        assert joined.get("/v1/backups").json().get("every_s") is None
    finally:
        joined.kill()


def test_drill_restores_the_data_and_changes_nothing_outside(original, tmp_path):
    before = contents(original.directory / "repository")
    with restoring(original, "--drill", config=f'[backup]\nevery_hours = 6\ndirectory = "{tmp_path}"') as drill:
        drill.start()
        drill.wait_ready("default/hello", timeout_s=120)
        assert [path.read_text() for path in (drill.data / "volumes").rglob("note")] == ["kept"]
        drill.cli("start", "report").good()
        drill.stop()
        options, drill.options = drill.options, tuple(one for one in drill.options if one != "--drill")
        assert "holds a drill" in drill.run_up().err
        drill.options = ("--no-docker",)
        drill.start()
        drill.wait_ready("default/hello")
        for command in ("status", "doctor"):
            assert "is a drill" in drill.cli(command).out
        key = ("--recovery-key-file", options[options.index("--recovery-key-file") + 1])
        for command in (
            ("backup", "now"),
            ("backup", "key", "--new"),
            ("backup", "repository", "--every", "1"),
            ("backup", "repository", str(tmp_path), *key),
            ("alerts", "notify", "add", "ops", f"json://127.0.0.1:{original.ingress}/hello"),
        ):
            assert "is a drill" in drill.cli(*command).err, command
        assert not drill.cli("alerts", "notify", "ls", "--json").good().json()["channels"]
        check_joining_node(drill)
        assert len(drill.get("/v1/status").json()["services"]) == 2, "no run was started"
    assert contents(original.directory / "repository") == before
    assert not contents(tmp_path)
    assert len(original.get("/v1/nodes").json()["members"]) == 1
    assert "is a drill" not in original.cli("status").good().out


@pytest.mark.parametrize("source", ["repository", "file.age"])
def test_restore_without_a_terminal_stops_while_the_original_runs(original, source):
    with restoring(original, source=source) as restored:
        done = restored.run_up()
        assert (done.code, "is still running" in done.err, "--take-over" in done.err) == (4, True, True), done
        restored.options += ("--drill", "--restore-only")
        assert "is a drill" in restored.run_up().good().out, "the directory was still empty"


@pytest.mark.parametrize(("response", "code"), [(b"y\n", 0), (b"\n", 4)])
def test_restore_in_a_terminal_asks(original, response, code):
    ours, theirs = pty.openpty()
    with restoring(original, "--restore-only", source="file.age") as restored:
        os.write(ours, response)
        done = subprocess.run(restored.up_command(), stdin=theirs, stderr=theirs, cwd=ROOT, timeout=60, check=False)
    shown = os.read(ours, 65536)
    os.close(ours)
    os.close(theirs)
    assert (done.returncode, b"Restore anyway? [y/N]" in shown) == (code, True), shown


def test_restore_right_after_a_loss_only_warns(original):
    original.kill()
    with restoring(original, "--restore-only") as restored:
        assert "make sure that it is shut down" in restored.run_up().good().out


def test_restore_stops_if_a_hidden_original_keeps_writing(original):
    key = (original.directory / "key").read_text().strip()
    env = {"PATH": os.environ["PATH"], "RESTIC_PASSWORD": hashlib.sha256(f"orca-restic:{key}".encode()).hexdigest()}
    write = [
        "restic",
        "-q",
        "-r",
        original.directory / "repository",
        "--no-cache",
        "backup",
        "--stdin",
        f"--tag={original.cluster}",
    ]
    with restoring(original, "--restore-only") as restored, ThreadPoolExecutor() as pool:
        subprocess.run(write, env=env, input=b"log", check=True)
        restore = pool.submit(restored.run_up)
        while not restore.done():
            subprocess.run(write, env=env, input=b"log", check=True)
    assert (restore.result().code, "keeps writing" in restore.result().err) == (4, True), restore.result()


@pytest.mark.docker
def test_containers_of_a_drill_are_isolated_and_its_jobs_do_not_run():
    once = 'restart = "never"'
    services = (
        container("web", more='depends_on = { migrate = { condition = "completed" } }')
        + worker("migrate", "true", more=once)
        + worker("mailer", "sleep 999")
    )
    with running_node() as original:
        file = original.file("orca.toml", services)
        original.cli("deploy", file).good()
        key = original.file("key", original.cli("backup", "key", "--new").good().out)
        original.cli("backup", "create", "file.age").good()
        source = ("--restore", str(original.directory / "file.age"), "--recovery-key-file", key)
        with running_node(*source, "--drill", start=False) as drill:
            assert "run the drill on a blank host" in drill.run_up().err
            original.stop()
            remove_by_label(f"orca.cluster={original.cluster}")
            drill.start()
            drill.wait_ready("default/web")
            assert drill.through_proxy("/web/").text == "one\n"
            drill.cli("deploy", file).good()
            drill.wait_ready("default/mailer")
            (mailer,) = drill.containers(service="default/mailer")
            assert docker("exec", mailer, "busybox", "wget", "-qO-", "http://web:8080/web/") == "one\n"
            networks = docker("network", "ls", "-q", "--filter", f"label=orca.cluster={drill.cluster}").split()
            assert set(docker("network", "inspect", "--format", "{{.Internal}}", *networks).split()) == {"true"}
            assert not drill.containers(service="default/migrate", every=True)
