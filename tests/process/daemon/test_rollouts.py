"""Canary, blue-green, pause and rollback, under constant requests."""

from collections import Counter
from collections.abc import Iterator

import pytest

from tests.process.daemon.traffic import constant_requests, failures
from tests.support.commands import Finished
from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT

pytestmark = pytest.mark.long

BROKEN_WAT = '(module (memory (export "memory") 1) (func (export "_start") unreachable))'
OTHER_WAT = HELLO_WAT.replace("nmodule", "nsecond")
REPLICAS = 3


@pytest.fixture
def node(wasm_node: Node) -> Iterator[Node]:
    """A node whose service `web` responds with `module`."""
    deploy(wasm_node, "first", "").good()
    wasm_node.wait_ready("default/web", REPLICAS)
    yield wasm_node
    wasm_node.cli("rm", "--yes", "web").good()


def deploy(node: Node, which: str, more: str, *words: str) -> Finished:
    text = {"first": HELLO_WAT, "second": OTHER_WAT, "broken": BROKEN_WAT}[which]
    node.file(f"{which}.wat", text)
    spec = f"""
[[service]]
name = "web"
runtime = "wasm"
module = "{which}.wat"
port = 80
path = "/web"
health = "/web"
replicas = {REPLICAS}
{more}
"""
    return node.cli("deploy", node.file("web.toml", spec), *words)


def shares(node: Node, count: int = 100) -> Counter[str]:
    """Count the responses to `count` consecutive requests."""
    return Counter(node.through_proxy("/web").text.strip() for _ in range(count))


def test_canary_takes_exactly_its_share_until_it_is_promoted(node: Node) -> None:
    with constant_requests(node, "/web") as responses:
        done = deploy(node, "second", '[service.deploy]\nstrategy = "canary"\ncanary_percent = 20\n').good()
        assert "`orca promote web` to continue" in done.out
        assert node.service("default/web")["rollout"]["state"] == "awaiting"
        assert "awaiting" in node.cli("status").good().out
    assert not failures(responses)
    assert shares(node) == {"module": 80, "second": 20}
    with constant_requests(node, "/web") as responses:
        node.cli("promote", "web").good()
    assert not failures(responses)
    assert shares(node, 20) == {"second": 20}
    assert node.cli("promote", "web").code == 4
    kinds = [one["kind"] for one in node.events(service="default/web")]
    assert kinds.index("rollout.awaiting") < kinds.index("rollout.promoted")


def test_green_gets_no_traffic_until_promoted_and_rollback_is_fast(node: Node) -> None:
    with constant_requests(node, "/web") as responses:
        deploy(node, "second", '[service.deploy]\nstrategy = "blue-green"\nkeep_old = "10m"\n').good()
        assert shares(node, 20) == {"module": 20}
        node.cli("promote", "web").good()
        assert shares(node, 20) == {"second": 20}
        node.cli("rollback", "web").good()
        assert shares(node, 20) == {"module": 20}
    assert not failures(responses)
    node.wait_ready("default/web", REPLICAS)


@pytest.mark.medium
def test_unhealthy_revision_rolls_back_automatically_and_deploy_reports_it(node: Node) -> None:
    with constant_requests(node, "/web") as responses:
        done = deploy(node, "broken", '[service.deploy]\nauto_rollback = true\ndeadline = "4s"\n')
        assert done.code != 0
        assert "back to revision" in done.out + done.err
        view = node.wait_rollout("default/web", "completed")
    assert not failures(responses)
    assert set(responses) == {"module"}
    assert view["rollout"]["is_way_back"]
    assert "automatic rollback" in node.cli("history", "web").good().out


def test_paused_rollout_makes_no_progress(node: Node) -> None:
    deploy(node, "second", '[service.deploy]\nmin_healthy_time = "4s"\n', "--detach").good()
    node.cli("pause", "web").good()
    assert "paused" in node.cli("status").good().out
    assert {one["revision"] for one in node.copies("default/web")} != {node.service("default/web")["revision"]}
    node.cli("resume", "web").good()
    assert shares(node, 20) == {"second": 20}
    rejected = node.cli("pause", "web")
    assert "has no rollout to pause" in rejected.err
