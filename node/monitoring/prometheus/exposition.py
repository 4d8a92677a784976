"""Format a snapshot as Prometheus metrics. Never blocks, except for reading the process metrics."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from prometheus_client.process_collector import ProcessCollector
from prometheus_client.registry import Collector

from node.monitoring.prometheus.snapshot import MetricsSnapshot
from node.proxy.request_metrics import BOUNDS_S
from node.runtime.gpu.nvml import GpuReading

MEDIA: Final = CONTENT_TYPE_LATEST
_COUNTED: Final[Mapping[str, tuple[str, Sequence[str]]]] = {
    "events": ("Events recorded by this node.", ("kind", "severity")),
    "probes": ("Health checks run on this node's replicas.", ("kind", "result")),
    "runtime_actions": ("Runtime operations on this node's replicas.", ("runtime", "action", "end")),
    "log_lines": ("Lines of this node's replicas stored in its log archive, or dropped in a flood.", ("end",)),
    "log_export_lines": ("Log lines sent to the OpenTelemetry collector, or dropped.", ("end",)),
    "api_requests": ("API requests handled, including those forwarded by other nodes.", ("route", "code")),
    "model_questions": ("Requests to this node's local language model.", ("end",)),
    "cluster_commands": ("Raft commands applied or rejected; plans are commit_plan.", ("kind", "end")),
    "cluster_scheduled_copies": ("Replicas placed, stopped, evicted or moved by the scheduler.", ("action",)),
    "cluster_lease_changes": ("Commands that acquire, renew, release or expire leases.", ("action",)),
    "cluster_alert_notices": ("Alert notifications claimed for a channel (claimed) and delivered (told).", ("stage",)),
    "cluster_cron_runs": ("Job runs started by a schedule or an event.", ()),
}
"""The help text and label names of each family in `Snapshot.counts`."""


def expose(snapshot: MetricsSnapshot) -> bytes:
    """Return the body of a scrape response."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Once(families(snapshot)))
    ProcessCollector(registry=registry)
    return generate_latest(registry)


def all_families(snapshot: MetricsSnapshot) -> list[Metric]:
    """Return all metric families, including the process metrics."""
    return [*families(snapshot), *ProcessCollector(registry=None).collect()]


class _Once(Collector):
    def __init__(self, found: Iterable[Metric]) -> None:
        self._found = found

    def collect(self) -> Iterable[Metric]:
        """Return the metric families."""
        return self._found


def families(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    """Yield the metric families of `snapshot`."""
    info = GaugeMetricFamily(
        "orca_build_info", "Constant 1, labeled with the Orca version and node name.", labels=["version", "node"]
    )
    info.add_metric([snapshot.version, snapshot.node], 1)
    yield info
    yield from _services(snapshot)
    yield from _group(snapshot)
    yield from _gossip(snapshot)
    yield from _proxy(snapshot)
    yield from _mesh(snapshot)
    yield from _gpus(snapshot.gpus)
    yield from _counted(snapshot)
    wrong = CounterMetricFamily(
        "orca_wrong_tokens",
        "Invalid tokens presented, either rejected (refused) or over the rate limit (limited).",
        labels=["door", "end"],
    )
    for labels, count in snapshot.wrong_tokens.items():
        wrong.add_metric(labels, count)
    yield wrong
    yield _gauge("orca_store_used_bytes", "Bytes used by the store.", snapshot.store_used_bytes)
    yield _gauge("orca_store_limit_bytes", "Size limit of the store in bytes.", snapshot.store_limit_bytes)


def _counted(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    for name, counts in snapshot.counts.items():
        text, labels = _COUNTED[name]
        family = CounterMetricFamily(f"orca_{name}", text, labels=labels)
        for values, count in sorted(counts.items()):
            family.add_metric(values, count)
        yield family


def _services(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    wanted = GaugeMetricFamily("orca_service_copies_wanted", "Number of desired replicas.", labels=["service"])
    ready = GaugeMetricFamily("orca_service_copies_ready", "Number of ready replicas.", labels=["service"])
    restarts = GaugeMetricFamily(
        "orca_service_restarts", "Number of restarts of the service's current replicas.", labels=["service"]
    )
    rollout = GaugeMetricFamily(
        "orca_service_rollout",
        "Constant 1, labeled with the rollout state of the newest revision.",
        labels=["service", "state"],
    )
    for one in snapshot.services:
        wanted.add_metric([one.name], one.wanted)
        ready.add_metric([one.name], one.ready)
        restarts.add_metric([one.name], one.restarts)
        rollout.add_metric([one.name, one.rollout], 1)
    yield from (wanted, ready, restarts, rollout)


def _group(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    quorum = snapshot.quorum
    yield _gauge("orca_raft_leader", "Whether this node is the Raft leader (1 or 0).", snapshot.is_leader)
    yield _gauge("orca_raft_term", "Current Raft term.", quorum.term)
    yield _gauge("orca_raft_last_index", "Index of the last entry in this node's Raft log.", snapshot.last_index)
    yield _gauge("orca_raft_commit_index", "Index of the last committed Raft entry.", quorum.commit_index)
    yield _gauge("orca_raft_applied_index", "Index of the last Raft entry applied on this node.", quorum.applied_index)
    yield _gauge("orca_raft_voters", "Raft voters.", sum(one.role.value != "learner" for one in quorum.members))
    yield _gauge("orca_raft_voters_alive", "Number of voters that this node considers alive.", quorum.voters_alive)
    yield _gauge("orca_raft_has_quorum", "Whether a majority of voters is alive (1 or 0).", quorum.has_quorum)
    yield _counter("orca_raft_messages_dropped", "Raft messages dropped as too old.", snapshot.dropped_messages)


def _gossip(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    gossip = snapshot.gossip
    members = GaugeMetricFamily("orca_members", "Number of gossip members by state.", labels=["state"])
    for state, count in sorted(Counter(one.state.value for one in snapshot.members.members).items()):
        members.add_metric([state], count)
    yield members
    yield _labelled("orca_gossip_events", "Gossip protocol events by kind.", "kind", gossip.counts)
    yield _labelled("orca_gossip_drops", "Incoming gossip messages dropped, by cause.", "cause", gossip.drops)
    queues = GaugeMetricFamily("orca_gossip_queue_length", "Messages waiting in each gossip queue.", labels=["queue"])
    for name, length in sorted(gossip.queues.items()):
        queues.add_metric([name], length)
    yield queues
    yield _gauge("orca_gossip_health_score", "Local health score of this node; 0 is healthy.", gossip.health_score)
    yield _gauge("orca_gossip_facts_bytes", "Bytes of gossip facts held by this node.", gossip.fact_bytes)


def _proxy(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    proxy = snapshot.proxy
    yield _counter("orca_proxy_requests", "Requests received by the proxy.", proxy.requests)
    classes = {f"{number}xx": count for number, count in enumerate(proxy.responses) if number}
    yield _labelled("orca_proxy_responses", "Final responses by status class.", "code", classes)
    yield _gauge("orca_proxy_requests_in_flight", "Requests currently being served.", proxy.in_flight)
    yield _gauge("orca_proxy_requests_waiting", "Requests currently waiting for a replica.", proxy.waiting)
    yield _gauge("orca_proxy_connections", "Open client connections.", proxy.connections)
    yield _gauge("orca_proxy_upstream_connections_idle", "Idle connections to replicas.", proxy.upstream_idle)
    for name, text, count in (
        ("connections", "Client connections accepted.", proxy.connections_total),
        ("requests_waited", "Requests that arrived while no replica was ready.", proxy.waited),
        ("upstream_errors", "Failed attempts to reach a replica.", proxy.upstream_errors),
        ("requests_shut_out", "Requests rejected because every replica of the service had failed.", proxy.shut_out),
        ("retries", "Requests retried on another replica.", proxy.retries),
        ("requests_cut_off", "Requests aborted by a drain.", proxy.cut_off),
        ("answers_broken", "Responses that ended prematurely.", proxy.broken),
        ("connections_evicted", "Idle connections closed to free capacity.", proxy.evicted),
        ("tls_handshakes", "Successful TLS handshakes.", proxy.handshakes),
        (
            "tls_handshakes_failed",
            "TLS handshakes that timed out, were malformed, or named a host without a certificate.",
            proxy.handshakes_failed,
        ),
        ("connections_turned_away", "Connections rejected by the per-client limit.", proxy.turned_away),
        ("datagrams", "Client datagrams forwarded.", proxy.datagrams),
        ("datagrams_dropped", "Datagrams dropped for lack of a replica or of capacity.", proxy.datagrams_dropped),
        ("access_log_dropped", "Access log lines dropped because the disk was too slow.", proxy.unlogged),
        ("bugs", "Connections closed by an internal error.", proxy.bugs),
    ):
        yield _counter(f"orca_proxy_{name}" if name != "connections" else "orca_proxy_connections_made", text, count)
    answers = CounterMetricFamily(
        "orca_service_answers",
        "Responses sent by this node, including the proxy's own 5xx, by service, route and status class.",
        labels=["service", "route", "code"],
    )
    seconds = HistogramMetricFamily(
        "orca_service_answer_seconds", "Time from request to response headers.", labels=["service", "route"]
    )
    routes = {(service, name): one for service, whole in snapshot.traffic.items() for name, one in whole.routes.items()}
    for labels, traffic in sorted(routes.items()):
        for number, count in enumerate((*traffic.answers[:5], traffic.errors)):
            if count:
                answers.add_metric([*labels, f"{number}xx"], count)
        below, sums = 0, []
        for bound, count in zip((*map(str, BOUNDS_S), "+Inf"), traffic.buckets, strict=True):
            below += count
            sums.append((bound, below))
        seconds.add_metric(labels, buckets=sums, sum_value=traffic.seconds)
    yield from (answers, seconds)


def _mesh(snapshot: MetricsSnapshot) -> Iterator[Metric]:
    mesh = snapshot.mesh
    counts = {
        "accepted": mesh.accepted,
        "too_many": mesh.too_many,
        "handshake_failed": mesh.handshakes_failed,
        "handshake_evicted": mesh.handshakes_evicted,
        "forbidden": mesh.forbidden,
        "join": mesh.joins,
    }
    yield _labelled("orca_mesh_connections", "Incoming mesh connections by outcome.", "end", counts)
    connected = [one for one in snapshot.peers if one.is_connected]
    yield _gauge("orca_mesh_peers_connected", "Number of connected mesh peers.", len(connected))
    sent = GaugeMetricFamily("orca_mesh_sent_bytes", "Bytes sent on a peer connection.", labels=["peer"])
    received = GaugeMetricFamily("orca_mesh_received_bytes", "Bytes received on a peer connection.", labels=["peer"])
    trip = GaugeMetricFamily("orca_mesh_round_trip_seconds", "Latest round-trip time to a peer.", labels=["peer"])
    for one in connected:
        sent.add_metric([str(one.node)], one.sent_bytes)
        received.add_metric([str(one.node)], one.received_bytes)
        if one.round_trip_s is not None:
            trip.add_metric([str(one.node)], one.round_trip_s)
    yield from (sent, received, trip)


def _gpus(gpus: Sequence[GpuReading]) -> Iterator[Metric]:
    yield _gauge("orca_gpus", "Number of GPUs on this host.", len(gpus))
    figures: tuple[tuple[str, str, Callable[[GpuReading], float | None]], ...] = (
        ("busy_ratio", "Fraction of the last second in which the GPU was busy.", lambda one: one.share),
        ("memory_used_bytes", "GPU memory in use.", lambda one: one.used_bytes),
        ("memory_limit_bytes", "Total GPU memory.", lambda one: one.facts.memory_bytes),
        ("temperature_celsius", "GPU temperature.", lambda one: one.celsius),
        ("power_watts", "GPU power draw.", lambda one: one.watts),
        (
            "memory_errors_uncorrected",
            "Uncorrected memory errors since the driver loaded.",
            lambda one: one.uncorrected,
        ),
    )
    for name, text, read in figures:
        family = GaugeMetricFamily(f"orca_gpu_{name}", text, labels=["gpu", "model", "uuid"])
        for one in gpus:
            if (value := read(one)) is not None:
                family.add_metric([str(one.index), one.facts.model, one.facts.id], value)
        if family.samples:
            yield family


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(name, text, value=float(value))


def _counter(name: str, text: str, value: float) -> Metric:
    return CounterMetricFamily(name, text, value=float(value))


def _labelled(name: str, text: str, label: str, counts: Mapping[str, int]) -> Metric:
    family = CounterMetricFamily(name, text, labels=[label])
    for key, count in sorted(counts.items()):
        family.add_metric([key], count)
    return family
