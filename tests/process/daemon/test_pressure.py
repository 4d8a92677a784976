"""An idle node uses almost no CPU, and a busy one never blocks its event loop."""

import psutil
import pytest

from tests.process.daemon import blocking_calls
from tests.process.daemon.engine_gate import Gate, gated_engine
from tests.support.daemon import running_node
from tests.support.images import ensure_image
from tests.support.service_files import HELLO_WAT, module, worker
from tests.support.waiting import pause, until

pytestmark = pytest.mark.long

IDLE_S = 3.0
REPLICAS = 6


def test_idle_node_uses_almost_no_cpu(wasm_node):
    wasm_node.file("hello.wat", HELLO_WAT)
    wasm_node.cli("deploy", wasm_node.file("service.toml", module(replicas=2))).good()
    pause(1)
    process = psutil.Process(wasm_node.pid)
    before = process.cpu_times()
    pause(IDLE_S)
    after = process.cpu_times()
    used_s = after.user - before.user + after.system - before.system
    assert used_s < 0.1 * IDLE_S


def assert_responds_while_held(node, gate, count, name):
    """Reads, a write and the proxy complete while `count` engine calls are open, and not because those timed out."""
    until(lambda: len(gate.held) >= count, f"{count} calls match {gate.pattern.pattern}")
    for path in ("status", "services", "allocations", "events", "node"):
        assert node.get(f"/v1/{path}").status == 200
    node.cli("deploy", node.file("module.toml", module(name))).good()
    assert node.through_proxy(f"/{name}").text == "module\n"
    assert not gate.is_abandoned(), "the node responded only after an engine call had timed out"
    gate.opened.set()


@pytest.mark.docker
def test_api_responds_while_engine_calls_hang_and_nothing_blocks_the_event_loop(tmp_path_factory):
    ensure_image()
    create, start = Gate(rb"POST \S*/containers/create"), Gate(rb"POST \S*/containers/\w+/start")
    stop = Gate(rb"POST \S*/containers/\w+/(stop|kill)")
    with (
        gated_engine(tmp_path_factory.mktemp("gate") / "docker.sock", create, start, stop) as url,
        running_node(config=f'docker_url = "{url}"\n', program=blocking_calls.PROGRAM) as node,
    ):
        node.file("hello.wat", HELLO_WAT)
        startup = len(node.log)
        assert node.deploy_text(worker("many", "sleep 1000", replicas=REPLICAS)).status == 202
        assert_responds_while_held(node, create, REPLICAS, "creating")
        assert_responds_while_held(node, start, REPLICAS, "starting")
        node.wait_ready("default/many", REPLICAS)
        node.cli("rm", "-d", "-y", "many").good()
        assert_responds_while_held(node, stop, 1, "stopping")
        until(lambda: not node.containers(every=True), "all containers are gone")
        assert blocking_calls.MARK not in node.log[startup:]
