"""A collector of OpenTelemetry on loopback: takes OTLP over HTTP, and keeps what it decodes."""

import contextlib
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import ExportMetricsServiceRequest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest


class FakeCollector:
    """`spans` by their names, `metrics` by theirs; the newest of each."""

    def __init__(self) -> None:
        self.spans: dict[str, Any] = {}
        self.metrics: dict[str, Any] = {}
        self.resource: dict[str, str] = {}
        self.logs: list[dict[str, Any]] = []
        self.url = ""

    def take(self, path: str, body: bytes) -> None:
        if path == "/v1/traces":
            for resource in ExportTraceServiceRequest.FromString(body).resource_spans:
                self.spans.update({span.name: span for scope in resource.scope_spans for span in scope.spans})
        elif path == "/v1/logs":
            self.logs += [
                {**attributes(one.resource), **attributes(record), "text": record.body.string_value}
                for one in ExportLogsServiceRequest.FromString(body).resource_logs
                for scope in one.scope_logs
                for record in scope.log_records
            ]
        else:
            assert path == "/v1/metrics"
            for one in ExportMetricsServiceRequest.FromString(body).resource_metrics:
                self.resource = {entry.key: entry.value.string_value for entry in one.resource.attributes}
                self.metrics.update({metric.name: metric for scope in one.scope_metrics for metric in scope.metrics})


def attributes(span: Any) -> dict[str, str | int]:
    """Those of a span, as Python has them."""
    found = {}
    for one in span.attributes:
        kind = one.value.WhichOneof("value")
        found[one.key] = getattr(one.value, kind)
    return found


@contextlib.contextmanager
def collecting() -> Iterator[FakeCollector]:
    """A collector that runs in a thread."""
    made = FakeCollector()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            made.take(self.path, self.rfile.read(int(self.headers["content-length"])))
            self.send_response(200)
            self.send_header("content-length", "0")
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Say nothing."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        made.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, daemon=True)
        thread.start()
        try:
            yield made
        finally:
            server.shutdown()
            thread.join(10)
