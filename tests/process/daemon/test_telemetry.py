"""Export to an OpenTelemetry collector."""

from tests.process.node.monitoring.otlp.collector import attributes, collecting
from tests.support.daemon import running_node
from tests.support.service_files import HELLO_WAT, module
from tests.support.waiting import until

TRACE, SPAN = "4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"


def test_collector_receives_requests_calls_deploys_and_all_metrics() -> None:
    with collecting() as collector:
        config = f'[telemetry]\notlp = "{collector.url}"\nsample = 0.0\nmetrics_every_s = 1\n'
        with running_node(needs_docker=False, config=config) as node:
            node.file("hello.wat", HELLO_WAT)
            node.cli("deploy", node.file("hello.toml", module("hello"))).good()
            headers = {"host": "localhost", "traceparent": f"00-{TRACE}-{SPAN}-01"}
            assert node.through_proxy("/hello", headers=headers).status == 200
            wanted = {"GET hello", "POST /v1/deploys", "deploy hello"}
            until(lambda: wanted <= collector.spans.keys(), f"{wanted} are exported")
            until(lambda: "orca_service_answer_seconds" in collector.metrics, "metrics are exported")
    request = collector.spans["GET hello"]
    assert (request.trace_id.hex(), request.parent_span_id.hex()) == (TRACE, SPAN)
    assert attributes(collector.spans["POST /v1/deploys"])["http.response.status_code"] == 202
    assert attributes(collector.spans["deploy hello"])["orca.rollout"] == "completed"
    assert collector.resource["service.name"] == "orca"
    (responses,) = collector.metrics["orca_service_answer_seconds"].histogram.data_points
    assert responses.count == sum(responses.bucket_counts) == 1
    assert len(responses.bucket_counts) == len(responses.explicit_bounds) + 1
    assert {"orca_build_info", "orca_proxy_requests", "process_resident_memory_bytes"} <= collector.metrics.keys()
