"""Concurrent deploys: the lock admits one and names its holder to the other."""

import json
import signal
import subprocess
import sys

import pytest

from tests.support.commands import Finished
from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT
from tests.support.waiting import PATIENCE_S, until

pytestmark = pytest.mark.long

SPEC = """
[[service]]
name = "locked"
runtime = "wasm"
module = "hello.wat"
port = 80
path = "/locked"
[service.env]
WHICH = "{which}"
[service.deploy]
min_healthy_time = "3s"
"""


def service_file(node: Node, which: str) -> str:
    node.file(f"{which}/hello.wat", HELLO_WAT)
    return node.file(f"{which}/service.toml", SPEC.format(which=which))


def deploy(node: Node, which: str, *args: str) -> Finished:
    return node.cli("deploy", service_file(node, which), *args)


def test_one_of_two_concurrent_locking_deploys_is_rejected_and_changes_nothing(wasm_node: Node) -> None:
    args = ("deploy", service_file(wasm_node, "first"), "--lock", "--note", "the first")
    with subprocess.Popen([sys.executable, "-m", "orca", *args], env=wasm_node.environ()) as first:
        until(lambda: wasm_node.get("/v1/locks").json()["locks"], "the first deploy holds the lock")
        first.send_signal(signal.SIGSTOP)  # it keeps the lock however long the others take
        try:
            plain, second = deploy(wasm_node, "second"), deploy(wasm_node, "second", "--lock")
        finally:
            first.send_signal(signal.SIGCONT)
        assert first.wait(PATIENCE_S) == 0
    for rejected in (plain, second):
        assert rejected.code == 4
        assert "deploys to project default have been locked by" in rejected.err
        assert "(the first)" in rejected.err
        assert "orca lock release default" in rejected.err
    assert wasm_node.service("default/locked")["revision"] == 1
    assert "no project is locked" in wasm_node.cli("lock").good().out
    deploy(wasm_node, "second", "--detach").good()


def test_user_lock_admits_deploys_with_its_id_and_is_released_manually(wasm_node: Node) -> None:
    (lock,) = json.loads(wasm_node.cli("--json", "lock", "acquire", "-m", "moving house", "--for", "1h").good().out)[
        "locks"
    ]
    assert "moving house" in wasm_node.cli("lock", "ls").good().out
    assert deploy(wasm_node, "third", "--detach").code == 4
    deploy(wasm_node, "third", "--detach", "--under", lock["id"]).good()
    wasm_node.cli("stop", "locked", "--detach").good()
    wasm_node.cli("lock", "release").good()
    assert wasm_node.cli("lock", "release").code == 3
    assert deploy(wasm_node, "fourth", "--detach", "--under", lock["id"]).code == 4, "it is not held any more"
    deploy(wasm_node, "fourth", "--detach").good()
    assert "acquire_lock" in wasm_node.cli("audit").good().out
