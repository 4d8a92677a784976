"""Startup failures, restores and a full store: each is reported clearly, and nothing is lost."""

import os
import resource
import socket
import subprocess
from pathlib import Path

import msgspec
import pytest

from consensus.log_store_interface import Entry, LogWrite
from node.api.openapi import make_document
from orca.model.ids import LogIndex
from tests.process.daemon import slow_commits
from tests.support.daemon import Node, running_node
from tests.support.node.api.endpoints import ROUTES
from tests.support.ports import free_port
from tests.support.replicated import open_log, state_in
from tests.support.service_files import ENVIRONMENT_WAT, HELLO_WAT, container, module
from tests.support.waiting import until

pytestmark = pytest.mark.long


def test_second_node_on_a_data_directory_is_rejected(wasm_node: Node) -> None:
    second = Node(wasm_node.directory, options=("--no-docker",))
    done = second.run_up()
    assert done.code == 6, str(done)
    assert str(wasm_node.pid) in done.err
    assert str(wasm_node.data) in done.err
    assert "Traceback" not in done.err
    assert wasm_node.answers()


def test_first_requests_to_a_new_cluster_can_use_its_data_key_and_its_ca() -> None:
    with running_node(needs_docker=False, program=slow_commits.PROGRAM) as node:
        node.cli("secrets", "set", "KEY", stdin=b"hunter2-value").good()
        node.cli("token", "create").good()
        assert node.log.index("cluster CA created") < node.log.index("node is up")


def test_cluster_is_restored_from_one_backup_file_after_losing_all_hosts(wasm_node: Node) -> None:
    """After a restore on another host the service has its secret, and the backup file alone reveals nothing."""
    password = "hunter2-of-the-database"
    wasm_node.file("environment.wat", ENVIRONMENT_WAT)
    more = '[service.env]\nPASSWORD = "${secrets.db}"'
    wasm_node.cli("secrets", "set", "db", stdin=password.encode()).good()
    wasm_node.cli("deploy", wasm_node.file("s.toml", module("kept", path="environment.wat", more=more))).good()
    assert "orca backup key --new" in wasm_node.cli("backup", "create").err, "a backup needs a recovery key"
    key = wasm_node.file("key", wasm_node.cli("backup", "key", "--new").good().out)
    wasm_node.cli("backup", "create", "file.age").good()
    shown = wasm_node.cli("backup", "inspect", "file.age", "--recovery-key-file", key).good().out
    assert f"cluster {wasm_node.cluster}" in shown
    assert "default/db" in shown
    file = wasm_node.directory / "file.age"
    for word in (password, "PASSWORD", "kept", wasm_node.cluster):
        assert word.encode() not in file.read_bytes()

    options, saved = ("--restore", str(file), "--recovery-key-file", key, "--take-over"), wasm_node.directory / "saved"
    saved.mkdir()
    config = f'[backup]\nevery_hours = 6\ndirectory = "{saved}"'
    with running_node(*options, needs_docker=False, config=config) as restored:
        restored.wait_ready("default/kept")
        assert f"PASSWORD={password}\0" in restored.through_proxy("/kept").text
        assert restored.cluster == wasm_node.cluster
        assert [one["name"] for one in restored.get("/v1/nodes").json()["members"]] == [socket.gethostname()]
        until(lambda: list(saved.glob(f"orca-{restored.cluster}-*.age")), "a scheduled backup is written")
        until(lambda: restored.get("/v1/backups").json()["backups"], "the backup is listed")
        assert str(saved) in restored.cli("backup", "ls").good().out
        restored.stop()
        restored.start()  # with the same command, as a service manager would
        restored.stop()
        wasm_node.cli("backup", "create", "other.age").good()
        restored.options = (*restored.options, "--restore", str(wasm_node.directory / "other.age"))
        again = restored.run_up()
        assert again.code == 4, str(again)
        assert f"{restored.data} is not empty" in again.err


@pytest.mark.parametrize("listener", ["api", "ingress"])
def test_port_in_use_is_reported(listener: str) -> None:
    with socket.socket() as other, running_node(needs_docker=False, start=False) as node:
        other.bind(("127.0.0.1", 0))
        other.listen()
        port = int(other.getsockname()[1])
        setattr(node, listener, port)
        done = node.run_up()
        assert done.code == 6, str(done)
        assert str(port) in done.err
        assert "Traceback" not in done.err


def test_invalid_settings_are_rejected_with_file_and_key() -> None:
    with running_node(needs_docker=False, start=False, config="api_prot = 1") as node:
        done = node.run_up()
        assert done.code == 2, str(done)
        assert "cluster.toml" in done.err
        assert "api_prot" in done.err
        assert "Traceback" not in done.err


def damage(path: Path) -> None:
    """Overwrite the store's first pages, which hold its metadata."""
    with path.open("r+b") as file:
        file.write(os.urandom(16384))


def test_corrupt_store_is_rejected_and_never_treated_as_empty() -> None:
    with running_node(needs_docker=False) as node:
        node.file("hello.wat", HELLO_WAT)
        node.cli("deploy", node.file("service.toml", module())).good()
        node.kill()
        (store,) = node.data.rglob("data.mdb")
        damage(store)
        before = store.read_bytes()
        done = node.run_up()
        assert done.code == 6, str(done)
        assert str(node.data) in done.err
        assert "Traceback" not in done.err
        assert store.read_bytes() == before


def test_command_from_a_newer_release_stops_the_node_and_keeps_its_data_intact() -> None:
    """A node that was down while the others were upgraded must not skip the entries that they committed."""
    with running_node(needs_docker=False) as node:
        node.file("hello.wat", HELLO_WAT)
        node.cli("deploy", node.file("service.toml", module())).good()
        node.kill()
        payload = msgspec.msgpack.encode({"type": "teleport_service", "service": "default/hello"})
        with open_log(node.data) as log:
            before = log.load()
            entry = Entry(term=before.hard_state.term, index=LogIndex(before.last_index + 1), payload=payload)
            log.write(LogWrite(entries=(entry,), commit_index=entry.index))
        for _ in range(2):  # a second start fails in the same way
            done = node.run_up()
            assert done.code == 1, str(done)
            assert "teleport_service" in done.err
            assert "update this node" in done.err
            assert "Traceback" not in done.err
        with open_log(node.data) as log:
            assert entry in log.load().entries
            assert state_in(before).services.keys() == {"default/hello"}


def test_full_store_rejects_changes_and_services_keep_running() -> None:
    with running_node(needs_docker=False, config="[store]\nmap_bytes_max = 1048576\n") as node:
        node.file("hello.wat", HELLO_WAT)
        node.cli("deploy", node.file("service.toml", module())).good()
        label = "x" * 60_000

        for _ in range(100):
            more = f'labels = {{ filling = "{label}{os.urandom(8).hex()}" }}'
            rejected = node.cli("--json", "deploy", "-d", node.file("big.toml", module("big", more=more)))
            if rejected.code:
                break
        assert "store_full" in rejected.out + rejected.err, str(rejected)
        again = node.deploy_text(container("large", more=f'labels = {{ filling = "{label}" }}'))
        assert again.status == 507, again.text
        assert again.json()["error"]["code"] == "store_full"
        assert node.through_proxy("/hello").text == "module\n"
        (view,) = node.get("/v1/status").json()["nodes"]
        assert view["facts"]["accepts_work"] is False
        assert "store" in view["facts"]["refusal"]
        assert "store" in node.cli("status").good().out
        assert node.service("default/hello")["ready"] == 1
        node.kill()
        node.start()
        node.wait_ready("default/hello")
        assert node.through_proxy("/hello").text == "module\n"


def test_unreachable_node_is_reported_with_its_address() -> None:
    with running_node(needs_docker=False, start=False) as node:
        node.api = free_port()
        done = node.cli("status")
        assert done.code == 5, str(done)
        assert str(node.api) in done.err


def test_node_raises_its_open_file_limit() -> None:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, before[1]))
    try:
        with running_node(needs_docker=False, start=False) as node:
            node.popen = subprocess.Popen  # a child of the fork server would not inherit the limit
            node.start()
            assert resource.prlimit(node.pid, resource.RLIMIT_NOFILE) == (before[1], before[1])
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)


def test_node_serves_exactly_the_routes_that_the_api_tests_cover(wasm_node: Node) -> None:
    served = wasm_node.get("/v1/openapi.json").json()
    assert served == msgspec.json.decode(msgspec.json.encode(make_document(ROUTES)))
