"""Convert spans, metrics and logs to OpenTelemetry's types. Importing this module loads its SDK."""

from collections.abc import Iterable, Sequence
from typing import Any

from opentelemetry.exporter.otlp.proto.http.log_exporter import OTLPLogExporter
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.logs import LogRecord
from opentelemetry.sdk.logs import ReadableLogRecord
from opentelemetry.sdk.logs.export import LogRecordExportResult
from opentelemetry.sdk.metrics.export import (
    AggregationTemporality,
    Gauge,
    Histogram,
    HistogramDataPoint,
    MetricExportResult,
    MetricsData,
    NumberDataPoint,
    ResourceMetrics,
    ScopeMetrics,
    Sum,
)
from opentelemetry.sdk.metrics.export import Metric as OtlpMetric
from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.trace import ReadableSpan
from opentelemetry.sdk.trace.export import SpanExportResult
from opentelemetry.sdk.util.instrumentation import InstrumentationScope
from opentelemetry.trace import SpanContext, SpanKind, Status, StatusCode, TraceFlags
from prometheus_client.core import Metric

from node.core.monitoring.log_export_queue import ExportBatch
from node.core.monitoring.trace_spans import Span
from orca.host.requests_session import requests_session
from orca.model.ids import split_service_id
from orca.model.services.run_names import owner_of
from orca.version import VERSION

_SCOPE = InstrumentationScope("orca", VERSION)
_FLAGS = TraceFlags(TraceFlags.SAMPLED)
_STREAMS = ({"log.iostream": "stdout"}, {"log.iostream": "stderr"})


class Collector:
    """A client for the collector at `url`, such as http://host:4318. Every call blocks for up to `timeout_s`."""

    def __init__(self, url: str, headers: dict[str, str], node: str, node_id: str, *, timeout_s: float) -> None:
        names = {"service.name": "orca", "service.version": VERSION, "host.name": node, "service.instance.id": node_id}
        self._resource = Resource(names)
        base = url.rstrip("/")
        settings: dict[str, Any] = {"headers": headers, "timeout": timeout_s}
        self._spans = OTLPSpanExporter(endpoint=f"{base}/v1/traces", session=requests_session(), **settings)
        self._metrics = OTLPMetricExporter(endpoint=f"{base}/v1/metrics", session=requests_session(), **settings)
        self._logs = OTLPLogExporter(endpoint=f"{base}/v1/logs", session=requests_session(), **settings)
        self._node = node

    def send_spans(self, spans: Sequence[Span]) -> bool:
        """Export spans; return whether the collector accepted them."""
        return self._spans.export([self._span(one) for one in spans]) is SpanExportResult.SUCCESS

    def send_metrics(self, families: Iterable[Metric], since_ns: int, now_ns: int) -> bool:
        """Export metrics; return whether the collector accepted them."""
        metrics = [found for family in families if (found := _metric(family, since_ns, now_ns)) is not None]
        scope = ScopeMetrics(scope=_SCOPE, metrics=metrics, schema_url="")
        resource = ResourceMetrics(resource=self._resource, scope_metrics=[scope], schema_url="")
        return self._metrics.export(MetricsData(resource_metrics=[resource])) is MetricExportResult.SUCCESS

    def send_logs(self, batches: Sequence[ExportBatch]) -> bool:
        """Export log lines; return whether the collector accepted them."""
        records = [record for one in batches for record in self._log_records(one)]
        return self._logs.export(records) is LogRecordExportResult.SUCCESS

    def _log_records(self, batch: ExportBatch) -> Iterable[ReadableLogRecord]:
        project, name = split_service_id(owner_of(batch.service))
        names = {"service.namespace": project, "service.name": name, "service.instance.id": batch.allocation}
        resource = Resource({**names, "host.name": self._node, "orca.revision": batch.revision})
        for at_ms, stream, text in zip(batch.times_ms, batch.stderr, batch.texts, strict=True):
            record = LogRecord(timestamp=at_ms * 1_000_000, body=text, attributes=_STREAMS[stream])
            yield ReadableLogRecord(record, resource, _SCOPE)

    def _span(self, one: Span) -> ReadableSpan:
        parent = SpanContext(one.trace, one.parent, is_remote=True, trace_flags=_FLAGS) if one.parent else None
        return ReadableSpan(
            one.name,
            context=SpanContext(one.trace, one.id, is_remote=False, trace_flags=_FLAGS),
            parent=parent,
            resource=self._resource,
            attributes=one.attributes,
            kind=SpanKind.SERVER if one.is_server else SpanKind.INTERNAL,
            status=Status(StatusCode.ERROR if one.is_error else StatusCode.UNSET),
            start_time=one.start_ns,
            end_time=one.end_ns,
            instrumentation_scope=_SCOPE,
        )


def _metric(family: Metric, since_ns: int, now_ns: int) -> OtlpMetric | None:
    """Convert a Prometheus metric family, keeping its name; return None if it has no samples."""
    data: Gauge | Sum | Histogram
    if family.type == "histogram":
        data = Histogram(_histograms(family, since_ns, now_ns), AggregationTemporality.CUMULATIVE)
    else:
        is_sum = family.type == "counter"
        wanted = f"{family.name}_total" if is_sum else family.name
        points = [
            NumberDataPoint(dict(one.labels), since_ns, now_ns, one.value)
            for one in family.samples
            if one.name == wanted
        ]
        data = Sum(points, AggregationTemporality.CUMULATIVE, is_monotonic=True) if is_sum else Gauge(points)
    return OtlpMetric(family.name, family.documentation, family.unit or "", data) if data.data_points else None


def _histograms(family: Metric, since_ns: int, now_ns: int) -> list[HistogramDataPoint]:
    """Convert Prometheus's cumulative buckets to OpenTelemetry's per-bucket counts."""
    below: dict[tuple[tuple[str, str], ...], list[tuple[float, float]]] = {}
    sums: dict[tuple[tuple[str, str], ...], float] = {}
    for one in family.samples:
        labels = tuple(sorted((key, value) for key, value in one.labels.items() if key != "le"))
        if one.name.endswith("_bucket"):
            below.setdefault(labels, []).append((float(one.labels["le"]), one.value))
        elif one.name.endswith("_sum"):
            sums[labels] = one.value
    points = []
    for labels, found in below.items():
        bounds, counts = zip(*sorted(found), strict=True)
        between = [int(late - early) for early, late in zip((0, *counts), counts, strict=False)]
        points.append(
            HistogramDataPoint(
                attributes=dict(labels),
                start_time_unix_nano=since_ns,
                time_unix_nano=now_ns,
                count=int(counts[-1]),
                sum=sums.get(labels, 0.0),
                bucket_counts=between,
                explicit_bounds=bounds[:-1],
                min=None,
                max=None,
            )
        )
    return points
