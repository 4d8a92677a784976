"""A node that has nothing to do does nothing; one that has much to do still answers."""

import threading

import psutil
import pytest

from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT, module, worker
from tests.support.waiting import PATIENCE_S, pause, until

IDLE_S = 5.0


def test_idle_node_uses_almost_no_cpu(wasm_node: Node) -> None:
    wasm_node.file("hello.wat", HELLO_WAT)
    wasm_node.cli("deploy", wasm_node.file("service.toml", module(replicas=2))).good()
    pause(1)
    process = psutil.Process(wasm_node.pid)
    before = process.cpu_times()
    pause(IDLE_S)
    after = process.cpu_times()
    used_s = after.user - before.user + after.system - before.system
    assert used_s < 0.1 * IDLE_S


@pytest.mark.docker
def test_api_responds_while_twenty_replicas_start(node: Node) -> None:
    statuses: list[int | str] = []
    is_over = threading.Event()

    def ask() -> None:
        while not is_over.wait(0.02):
            try:
                statuses.append(node.get("/v1/status", timeout_s=30).status)
            except OSError as error:
                statuses.append(repr(error))

    asker = threading.Thread(target=ask)
    asker.start()
    try:
        node.cli("deploy", "-d", node.file("service.toml", worker("many", "sleep 1000", replicas=20))).good()
        node.wait_ready("default/many", 20, 2 * PATIENCE_S)
    finally:
        is_over.set()
        asker.join(PATIENCE_S)
    assert not asker.is_alive()
    assert set(statuses) == {200}
    node.cli("rm", "-y", "many").good()
    until(lambda: not node.containers(every=True), "all containers are gone")
