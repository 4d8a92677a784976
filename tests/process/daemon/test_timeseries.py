"""A real node's time series: recording, charts, and threshold alerts that fire and resolve."""

import pytest

from tests.process.daemon import short_timers
from tests.process.daemon.traffic import SPARSE_S, constant_requests
from tests.support.daemon import Node, running_node
from tests.support.images import ensure_image
from tests.support.service_files import HELLO_WAT, module, worker
from tests.support.waiting import until

pytestmark = pytest.mark.long
PATIENCE_S = 90.0
FAILING_WAT = HELLO_WAT.replace("content-type: text/plain\\n\\nmodule\\n", "status: 500\\ncontent-type: a/b\\n\\n")


@pytest.fixture
def wasm_node():
    with running_node(needs_docker=False, program=short_timers.PROGRAM) as made:
        yield made


@pytest.fixture
def node():
    ensure_image()
    with running_node(program=short_timers.PROGRAM) as made:
        yield made


def test_service_errors_raise_an_alert_and_its_metrics_are_charted(wasm_node: Node) -> None:
    node = wasm_node
    node.file("bad.wat", FAILING_WAT)
    scale = "[service.scale]\nmax = 2\nrequests = 1\n"
    node.cli("deploy", node.file("bad.toml", module("bad", path="bad.wat") + scale)).good()
    assert node.through_proxy("/bad").status == 500
    with constant_requests(node, "/bad", pause_s=SPARSE_S):
        until(lambda: "error-surge:default/bad" in node.cli("alerts").out, "the alert fires", PATIENCE_S)
        until(lambda: "100% of responses" in node.cli("events").out, "the error rate is reported", PATIENCE_S)
        until(lambda: "bad was autoscaled from 1 to 2" in node.cli("events").out, "the service scales up", PATIENCE_S)
    assert "(target 1 per replica)" in node.cli("why", "bad").good().out
    shown = node.cli("alerts", "show", "error-surge:default/bad").good().out
    assert "All requests fail, on /bad." in shown, shown
    assert "orca logs bad" in shown
    assert node.get("/v1/alerts?service=default/bad").json()["alerts"][0]["severity"] == "error"

    def drawn() -> bool:
        return "100.0%" in node.cli("stats", "--since", "2m", "--traffic", "bad").good().out

    until(drawn, "errors are charted", PATIENCE_S)
    nodes = node.cli("--json", "stats", "--since", "2m", "--nodes").good().json()
    assert {one["figure"] for one in nodes["series"]} >= {"node_cpu_share", "node_memory_share", "disk_free_share"}
    until(lambda: "bad.1" in node.cli("stats", "--since", "2m").good().out, "its replica is charted", PATIENCE_S)
    node.cli("rm", "bad", "--yes").good()
    until(lambda: "error-surge" not in node.cli("alerts").out, "the alert is resolved with its service", PATIENCE_S)


@pytest.mark.docker
def test_container_near_its_memory_limit_is_an_alert_until_it_is_gone(node):
    holds = "dd if=/dev/zero bs=60M count=1 | sleep 600"  # the unread block stays in memory
    limit = '[service.resources]\nmemory = "64Mi"\n'
    node.cli("deploy", node.file("hog.toml", worker("hog", holds, more=limit))).good()
    until(lambda: "memory-pressure:default/hog" in node.cli("alerts").out, "the alert fires", 2 * PATIENCE_S)
    shown = node.cli("alerts", "show", "memory-pressure:default/hog").good().out
    assert "of its memory limit in use" in shown
    assert "orca stats hog --since 1h" in shown
    found = node.get("/v1/series?figure=memory_bytes&since_s=300&service=default/hog").json()["series"]
    assert max(peak for one in found for _, _, peak in one["points"]) > 0.9 * 64 * 2**20
    asked = node.cli("ask", "how much memory does hog use?").good().out
    assert "Each replica of hog is limited to 64 MiB of memory." in asked
    fixed = node.cli("alerts", "fix", "hog", "raise-memory", "--yes").good()
    assert "memory limit of hog from 64 MiB to 128 MiB" in fixed.err
    assert "memory-pressure" not in node.cli("alerts").out, "the fix resolves the alert"
    assert "memory-pressure:default/hog" in node.cli("history", "hog", "--json").out, "the revision names the alert"
