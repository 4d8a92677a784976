"""Periodically export spans, metrics and logs to a collector."""

import logging
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Final

import structlog
import trio

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ServiceRecord
from node.core.monitoring.log_export_queue import LogExportQueue
from node.core.monitoring.trace_spans import Attributes, Tracer
from node.monitoring.otlp.log_exporter import export_logs
from node.monitoring.prometheus.snapshot import MetricsSnapshot
from node.proxy.server import ProxyServer
from node.store.node_identity import Identity
from orca.config import TelemetrySection
from orca.model.ids import ServiceId, display_name
from orca.model.services.views import RolloutState
from orca.model.units import WallMs
from orca.timing.clock_rng_ids import Clock, Rng

if TYPE_CHECKING:
    from node.monitoring.otlp.sdk_adapter import Collector

SEND_S: Final = 5.0
EXPORT_TIMEOUT_S: Final = 5.0
WARNING_INTERVAL_S: Final = 300.0
_log = structlog.get_logger("orca.telemetry")


class Telemetry:
    """The OTLP exporter. `tracer` is None if no collector is configured.

    Rollouts of `services` are reported only while `leads` returns True.
    """

    def __init__(
        self,
        config: TelemetrySection,
        identity: Identity,
        clock: Clock,
        rng: Rng,
        measure: Callable[[], Awaitable[MetricsSnapshot]],
        services: Callable[[], Iterable[ServiceRecord]],
        *,
        leads: Callable[[], bool],
    ) -> None:
        self.tracer = Tracer(clock, rng, config.sample) if config.otlp else None
        self._config = config
        self._identity = identity
        self._clock = clock
        self._measure = measure
        self._services = services
        self._leads = leads
        self._since_ms = clock.wall()
        self._ended: dict[ServiceId, WallMs | None] = {}
        self._complained_at = float("-inf")

    async def run(self, logs: LogExportQueue, *, every_s: float = SEND_S) -> None:
        """Export until cancelled. Returns immediately if there is no collector or the SDK is not installed."""
        if self.tracer is None:
            return
        try:
            collector = await trio.to_thread.run_sync(self._open)
        except ImportError as error:
            _log.error(
                "telemetry.otlp is set but opentelemetry-sdk or opentelemetry-exporter-otlp-proto-http is missing",
                reason=str(error),
            )
            return
        async with trio.open_nursery() as nursery:
            if self._config.logs:
                nursery.start_soon(export_logs, logs, collector)
            await self._export(collector, self.tracer, every_s)

    async def _export(self, collector: Collector, tracer: Tracer, every_s: float) -> None:
        next_metrics = trio.current_time()
        while True:
            await trio.sleep(every_s)
            self._trace_rollouts(tracer)
            snapshot = None
            if trio.current_time() >= next_metrics:
                next_metrics = trio.current_time() + self._config.metrics_every_s
                snapshot = await self._measure()
            await trio.to_thread.run_sync(self._send, collector, tracer, snapshot, abandon_on_cancel=True)

    def _open(self) -> Collector:
        """Create the collector client. Call it in a thread: the import takes a third of a second."""
        from node.monitoring.otlp.sdk_adapter import Collector

        # Silence the SDK's per-attempt errors; `_send` logs losses at a limited rate.
        logging.getLogger("opentelemetry").addHandler(logging.NullHandler())
        logging.getLogger("opentelemetry").propagate = False
        config, identity = self._config, self._identity
        return Collector(config.otlp, config.headers, identity.name, str(identity.node), timeout_s=EXPORT_TIMEOUT_S)

    def _send(self, collector: Collector, tracer: Tracer, snapshot: MetricsSnapshot | None) -> None:
        spans = tracer.take()
        has_failed = False
        if spans and not collector.send_spans(spans):
            tracer.dropped += len(spans)
            has_failed = True
        if snapshot is not None:
            from node.monitoring.prometheus.exposition import all_families

            since_ns, now_ns = self._since_ms * 1_000_000, self._clock.wall() * 1_000_000
            has_failed |= not collector.send_metrics(all_families(snapshot), since_ns, now_ns)
        if has_failed and self._clock.now() - self._complained_at >= WARNING_INTERVAL_S:
            self._complained_at = self._clock.now()
            _log.warning("failed to export telemetry", otlp=self._config.otlp, spans_dropped=tracer.dropped)

    def _trace_rollouts(self, tracer: Tracer) -> None:
        """Add a span for each rollout that has ended since the last call."""
        before, self._ended = self._ended, {one.id: one.rollout.ended_at_ms for one in self._services()}
        if not self._leads():
            return
        for record in self._services():
            rollout = record.rollout
            ended_ms = rollout.ended_at_ms
            if ended_ms is None or ended_ms < self._since_ms or before.get(record.id) == ended_ms:
                continue
            attributes: Attributes = {
                "orca.service": str(record.id),
                "orca.revision": int(rollout.revision),
                "orca.rollout": rollout.state.value,
            }
            name, has_failed = f"deploy {display_name(record.id)}", rollout.state is RolloutState.FAILED
            times = (rollout.started_at_ms, ended_ms)
            tracer.add(tracer.root_span(name, *times, attributes, is_error=has_failed))


def make_telemetry(
    config: TelemetrySection,
    identity: Identity,
    clock: Clock,
    rng: Rng,
    measure: Callable[[], Awaitable[MetricsSnapshot]],
    replica: ReplicaDriver,
    proxy: ProxyServer,
) -> Telemetry:
    """Create the exporter, and enable tracing in the proxy if a collector is configured."""

    def services() -> Iterable[ServiceRecord]:
        return replica.state.services.values()

    made = Telemetry(
        config,
        identity,
        clock,
        rng,
        measure,
        services,
        leads=lambda: replica.is_leader,
    )
    if made.tracer is not None:
        proxy.set_tracer(made.tracer)
    return made
