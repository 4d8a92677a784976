"""A node's metrics, read with the parser of the Prometheus client library."""

import http.client

import pytest
from prometheus_client import Metric
from prometheus_client.parser import text_string_to_metric_families

from tests.support.daemon import Node
from tests.support.service_files import HELLO_WAT, module

REQUESTS = 25


@pytest.fixture(scope="module")
def node(wasm_node: Node) -> Node:
    wasm_node.file("hello.wat", HELLO_WAT)
    wasm_node.cli("deploy", wasm_node.file("hello.toml", module("hello", replicas=2, more='health = "/hello"'))).good()
    for _ in range(REQUESTS):
        assert wasm_node.through_proxy("/hello").text == "module\n"
    assert wasm_node.through_proxy("/nothing").status == 404
    return wasm_node


def scrape(node: Node) -> dict[str, Metric]:
    reply = node.get("/metrics")
    assert reply.status == 200
    return {family.name: family for family in text_string_to_metric_families(reply.text)}


def value(found: dict[str, Metric], name: str, sample: str = "", **labels: str) -> float:
    (match,) = [
        one.value
        for one in found[name].samples
        if one.name == (sample or name) and {**one.labels, **labels} == one.labels
    ]
    return float(match)


def test_component_metrics_are_exported_by_name_and_label(node: Node) -> None:
    found = scrape(node)
    assert value(found, "orca_service_copies_wanted", service="hello") == 2
    assert value(found, "orca_service_copies_ready", service="hello") == 2
    assert value(found, "orca_service_rollout", service="hello", state="completed") == 1
    assert value(found, "orca_service_answers", "orca_service_answers_total", service="hello", code="2xx") == REQUESTS
    assert value(found, "orca_service_answer_seconds", "orca_service_answer_seconds_count", route="*/hello") == REQUESTS
    assert value(found, "orca_service_answer_seconds", "orca_service_answer_seconds_bucket", le="+Inf") == REQUESTS
    assert value(found, "orca_proxy_responses", "orca_proxy_responses_total", code="4xx") >= 1
    assert value(found, "orca_wrong_tokens", "orca_wrong_tokens_total", door="api", end="limited") == 0
    assert value(found, "orca_raft_leader") == 1
    assert value(found, "orca_raft_has_quorum") == 1
    assert value(found, "orca_members", state="alive") == 1
    assert value(found, "process_resident_memory_bytes") > 2**20


def test_scheduler_probes_runtimes_events_and_the_api_are_counted(node: Node) -> None:
    for path in ("/v1/services/default/nobody", "/made-up", "/made-up-too"):
        assert node.get(path).status == 404
    found = scrape(node)

    def total(name: str, **labels: str) -> float:
        return value(found, f"orca_{name}", f"orca_{name}_total", **labels)

    assert total("cluster_commands", kind="commit_plan", end="done") >= 1
    assert total("cluster_scheduled_copies", action="placed") == 2
    assert total("probes", kind="readiness", result="passed") >= 2
    assert total("runtime_actions", runtime="wasm", action="launch", end="done") == 2
    assert total("events", kind="service.deployed") == 1
    assert total("api_requests", route="GET /v1/services/{project}/{name}", code="404") >= 1
    assert total("api_requests", route="none", code="404") >= 2
    assert total("cluster_cron_runs") == 0
    assert {"orca_model_questions", "orca_cluster_lease_changes", "orca_cluster_alert_notices"} <= found.keys()


def test_metric_names_and_units_follow_conventions_and_have_help_text(node: Node) -> None:
    for name, family in scrape(node).items():
        assert name.startswith(("orca_", "process_")), name
        assert family.documentation, name
        assert family.type in {"gauge", "counter", "histogram"}, name
        assert not name.endswith(("_ms", "_mb", "_kb", "_total")), name
        assert (family.type == "counter") == any(
            one.name.endswith("_total") for one in family.samples
        ) or not family.samples


def test_counters_are_monotonic(node: Node) -> None:
    before = scrape(node)
    node.through_proxy("/hello")
    after = scrape(node)
    name, total = "orca_proxy_requests", "orca_proxy_requests_total"
    assert value(after, name, total) == value(before, name, total) + 1


def test_content_type_matches_the_exposition_format(node: Node) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", node.api, timeout=10)
    connection.request("GET", "/metrics")
    response = connection.getresponse()
    assert (response.getheader("content-type") or "").startswith("text/plain; version=")
    response.read()
    connection.close()
