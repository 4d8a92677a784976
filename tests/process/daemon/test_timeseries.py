"""Figures of a real node: noted, drawn, and an alert with an end when they go too far."""

import time

import pytest

from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT, module, worker
from tests.support.waiting import pause, until

PATIENCE_S = 90.0
FAILING_WAT = HELLO_WAT.replace("content-type: text/plain\\n\\nmodule\\n", "status: 500\\ncontent-type: a/b\\n\\n")


def test_service_errors_raise_an_alert_and_its_metrics_are_charted(wasm_node: Node) -> None:
    node = wasm_node
    node.file("bad.wat", FAILING_WAT)
    scale = "[service.scale]\nmax = 2\nrequests = 1\n"
    node.cli("deploy", node.file("bad.toml", module("bad", path="bad.wat") + scale)).good()
    assert node.through_proxy("/bad").status == 500
    give_up_at = time.monotonic() + PATIENCE_S
    while "error-surge:default/bad" not in node.cli("alerts").out:
        assert time.monotonic() < give_up_at, node.cli("alerts").out
        for _ in range(10):
            node.through_proxy("/bad")
        pause(0.2)
    while "bad was autoscaled from 1 to 2" not in node.cli("events").out:
        assert time.monotonic() < give_up_at, node.cli("why", "bad").out
        for _ in range(10):
            node.through_proxy("/bad")
        pause(0.2)
    assert "(target 1 per replica)" in node.cli("why", "bad").good().out
    shown = node.cli("alerts", "show", "error-surge:default/bad").good().out
    assert "100% of responses were 5xx errors" in shown
    assert "orca logs bad" in shown
    assert node.get("/v1/alerts?service=default/bad").json()["alerts"][0]["severity"] == "error"

    def drawn() -> bool:
        return "100.0%" in node.cli("stats", "--since", "2m", "--traffic", "bad").good().out

    until(drawn, "errors are drawn", PATIENCE_S)
    nodes = node.cli("--json", "stats", "--since", "2m", "--nodes").good().json()
    assert {one["figure"] for one in nodes["series"]} >= {"node_cpu_share", "node_memory_share", "disk_free_share"}
    until(lambda: "bad.1" in node.cli("stats", "--since", "2m").good().out, "its copy is drawn, too", PATIENCE_S)
    node.cli("rm", "bad", "--yes").good()
    until(lambda: "error-surge" not in node.cli("alerts").out, "it is over with its service", PATIENCE_S)


@pytest.mark.docker
@pytest.mark.nightly
def test_container_near_its_memory_limit_is_an_alert_until_it_is_gone(node: Node) -> None:
    holds = "dd if=/dev/zero bs=60M count=1 | sleep 600"  # what nobody reads stays in its memory
    limit = '[service.resources]\nmemory = "64Mi"\n'
    node.cli("deploy", node.file("hog.toml", worker("hog", holds, more=limit))).good()
    until(lambda: "memory-pressure:default/hog" in node.cli("alerts").out, "it is an alert", 2 * PATIENCE_S)
    shown = node.cli("alerts", "show", "memory-pressure:default/hog").good().out
    assert "of its memory limit in use" in shown
    assert "orca stats hog --since 1h" in shown
    found = node.get("/v1/series?figure=memory_bytes&since_s=300&service=default/hog").json()["series"]
    assert max(peak for one in found for _, _, peak in one["points"]) > 0.9 * 64 * 2**20
    asked = node.cli("ask", "how much memory does hog use?").good().out
    assert "Each replica of hog is limited to 64 MiB of memory." in asked
    fixed = node.cli("alerts", "fix", "hog", "raise-memory", "--yes").good()
    assert "memory limit of hog from 64 MiB to 128 MiB" in fixed.err
    assert "memory-pressure" not in node.cli("alerts").out, "it is over, or the command had failed"
    assert "memory-pressure:default/hog" in node.cli("audit").out, "who did it has said why"
