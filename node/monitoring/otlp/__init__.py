"""Export metrics, traces and logs to an OpenTelemetry collector, if one is configured.

`node.core.monitoring.trace_spans` parses and propagates `traceparent` (W3C Trace Context), samples requests, and keeps
finished spans in a bounded buffer. A request with a sampled trace context is always traced; a share of the others
starts a new trace. The upstream sees the proxy's span as its parent. The proxy's fast path hands traced requests to the
slow path; without a collector, tracing costs one check.

`exporter.py` sends the buffered data every few seconds from a worker thread. API requests are spans too, as are
rollouts, which the leader reports when they end. Data that the collector does not accept in time is dropped and
counted; nothing waits for it. `sdk_adapter.py` converts to OpenTelemetry's types and is imported only when a collector
is configured.

`log_exporter.py` sends the lines that the log archive has queued, if `telemetry.logs` is set.
"""
