"""A snapshot in the text format of Prometheus. Pure, but for what the process says of itself."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from prometheus_client.process_collector import ProcessCollector
from prometheus_client.registry import Collector

from node.gpu.session import GpuReading
from node.metrics.snapshot import Snapshot
from node.proxy.latency import BOUNDS_S

MEDIA: Final = CONTENT_TYPE_LATEST
_COUNTED: Final[Mapping[str, tuple[str, Sequence[str]]]] = {
    "events": ("Events in this node's history, of which alerts are made.", ("kind", "severity")),
    "probes": ("Health probes of copies on this node.", ("kind", "result")),
    "runtime_actions": ("What was done to copies on this node.", ("runtime", "action", "end")),
    "api_requests": ("Calls of the API, those of other nodes too.", ("route", "code")),
    "model_questions": ("Questions to the language model on this node.", ("end",)),
    "cluster_commands": ("Commands of the log, done or refused; plans are commit_plan.", ("kind", "end")),
    "cluster_scheduled_copies": ("Copies that the scheduler placed, stopped, evicted or moved.", ("action",)),
    "cluster_lease_changes": ("Commands that acquire, renew, release or expire leases.", ("action",)),
    "cluster_alert_notices": ("Changes of alerts that were claimed for a channel, and told to it.", ("stage",)),
    "cluster_cron_runs": ("Runs that a schedule or an event started.", ()),
}
"""What each of `Snapshot.counts` is, and its labels."""


def expose(snapshot: Snapshot) -> bytes:
    """The answer to a scrape."""
    registry = CollectorRegistry(auto_describe=False)
    registry.register(_Once(families(snapshot)))
    ProcessCollector(registry=registry)
    return generate_latest(registry)


def all_families(snapshot: Snapshot) -> list[Metric]:
    """What a scrape gets, as values."""
    return [*families(snapshot), *ProcessCollector(registry=None).collect()]


class _Once(Collector):
    def __init__(self, found: Iterable[Metric]) -> None:
        self._found = found

    def collect(self) -> Iterable[Metric]:
        """The families."""
        return self._found


def families(snapshot: Snapshot) -> Iterator[Metric]:
    """Every family of one snapshot."""
    info = GaugeMetricFamily(
        "orca_build_info", "1, labelled with the release and the node's name.", labels=["version", "node"]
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
        "Tokens without a right: refused, or over the limit of their address and not looked at.",
        labels=["door", "end"],
    )
    for labels, count in snapshot.wrong_tokens.items():
        wrong.add_metric(labels, count)
    yield wrong
    yield _gauge("orca_store_used_bytes", "Bytes that the pages of the store take.", snapshot.store_used_bytes)
    yield _gauge("orca_store_limit_bytes", "Bytes from which on it refuses to grow.", snapshot.store_limit_bytes)


def _counted(snapshot: Snapshot) -> Iterator[Metric]:
    for name, counts in snapshot.counts.items():
        text, labels = _COUNTED[name]
        family = CounterMetricFamily(f"orca_{name}", text, labels=labels)
        for values, count in sorted(counts.items()):
            family.add_metric(values, count)
        yield family


def _services(snapshot: Snapshot) -> Iterator[Metric]:
    wanted = GaugeMetricFamily("orca_service_copies_wanted", "Copies that are wanted.", labels=["service"])
    ready = GaugeMetricFamily("orca_service_copies_ready", "Copies that are ready.", labels=["service"])
    restarts = GaugeMetricFamily(
        "orca_service_restarts", "How often the copies that there are were started again.", labels=["service"]
    )
    rollout = GaugeMetricFamily(
        "orca_service_rollout",
        "1, labelled with the state of its newest revision's rollout.",
        labels=["service", "state"],
    )
    for one in snapshot.services:
        wanted.add_metric([one.name], one.wanted)
        ready.add_metric([one.name], one.ready)
        restarts.add_metric([one.name], one.restarts)
        rollout.add_metric([one.name, one.rollout], 1)
    yield from (wanted, ready, restarts, rollout)


def _group(snapshot: Snapshot) -> Iterator[Metric]:
    quorum = snapshot.quorum
    yield _gauge("orca_raft_leader", "1 when this node leads.", snapshot.is_leader)
    yield _gauge("orca_raft_term", "The present term.", quorum.term)
    yield _gauge("orca_raft_last_index", "The last index of this node's log.", snapshot.last_index)
    yield _gauge("orca_raft_commit_index", "How far the log is committed.", quorum.commit_index)
    yield _gauge("orca_raft_applied_index", "How far it is applied here.", quorum.applied_index)
    yield _gauge("orca_raft_voters", "Voters of the group.", sum(one.role.value != "learner" for one in quorum.members))
    yield _gauge("orca_raft_voters_alive", "Those that live, as this node knows.", quorum.voters_alive)
    yield _gauge("orca_raft_has_quorum", "1 while enough of them live to decide.", quorum.has_quorum)
    yield _counter("orca_raft_messages_dropped", "Messages of peers that waited too long.", snapshot.dropped_messages)


def _gossip(snapshot: Snapshot) -> Iterator[Metric]:
    gossip = snapshot.gossip
    members = GaugeMetricFamily("orca_members", "Members of the gossip by state.", labels=["state"])
    for state, count in sorted(Counter(one.state.value for one in snapshot.members.members).items()):
        members.add_metric([state], count)
    yield members
    yield _labelled("orca_gossip_events", "What gossip has counted, by kind.", "kind", gossip.counts)
    yield _labelled("orca_gossip_drops", "What came in and was not taken in, by cause.", "cause", gossip.drops)
    queues = GaugeMetricFamily("orca_gossip_queue_length", "What waits for a packet, by queue.", labels=["queue"])
    for name, length in sorted(gossip.queues.items()):
        queues.add_metric([name], length)
    yield queues
    yield _gauge("orca_gossip_health_score", "How late this node is itself; 0 is in time.", gossip.health_score)
    yield _gauge("orca_gossip_facts_bytes", "Bytes of facts that it holds.", gossip.fact_bytes)


def _proxy(snapshot: Snapshot) -> Iterator[Metric]:
    proxy = snapshot.proxy
    yield _counter("orca_proxy_requests", "Requests to the proxy.", proxy.requests)
    classes = {f"{number}xx": count for number, count in enumerate(proxy.responses) if number}
    yield _labelled("orca_proxy_responses", "Final answers, by class of status.", "code", classes)
    yield _gauge("orca_proxy_requests_in_flight", "Requests that are being answered.", proxy.in_flight)
    yield _gauge("orca_proxy_requests_waiting", "Requests that wait for a copy.", proxy.waiting)
    yield _gauge("orca_proxy_connections", "Connections of clients.", proxy.connections)
    yield _gauge("orca_proxy_upstream_connections_idle", "Kept connections to copies.", proxy.upstream_idle)
    for name, text, count in (
        ("connections", "Connections of clients that were made.", proxy.connections_total),
        ("requests_waited", "Requests that came while no copy was ready.", proxy.waited),
        ("upstream_errors", "Tries at a copy that failed.", proxy.upstream_errors),
        ("requests_shut_out", "Requests refused because every copy of their service had failed.", proxy.shut_out),
        ("retries", "Requests that were tried at another copy.", proxy.retries),
        ("requests_cut_off", "Requests that a drain ended.", proxy.cut_off),
        ("answers_broken", "Answers that broke off.", proxy.broken),
        ("connections_evicted", "Idle connections that were closed to make room.", proxy.evicted),
        ("tls_handshakes", "Handshakes of TLS that succeeded.", proxy.handshakes),
        (
            "tls_handshakes_failed",
            "Handshakes of TLS that did not: slow, garbage, or a name without a certificate.",
            proxy.handshakes_failed,
        ),
        ("connections_turned_away", "Connections of clients that had too many.", proxy.turned_away),
        ("datagrams", "Datagrams of clients that were passed on.", proxy.datagrams),
        ("datagrams_dropped", "Datagrams that found no copy, or no room.", proxy.datagrams_dropped),
        ("access_log_dropped", "Requests that the access log has no line for: the disk was too slow.", proxy.unlogged),
        ("bugs", "Connections that an unexpected error ended.", proxy.bugs),
    ):
        yield _counter(f"orca_proxy_{name}" if name != "connections" else "orca_proxy_connections_made", text, count)
    answers = CounterMetricFamily(
        "orca_service_answers",
        "Answers of a service through this node, by route and class of status.",
        labels=["service", "route", "code"],
    )
    seconds = HistogramMetricFamily(
        "orca_service_answer_seconds", "From a request to the head of its answer.", labels=["service", "route"]
    )
    routes = {(service, name): one for service, whole in snapshot.traffic.items() for name, one in whole.routes.items()}
    for labels, traffic in sorted(routes.items()):
        for number, count in enumerate(traffic.answers):
            if count:
                answers.add_metric([*labels, f"{number}xx"], count)
        below, sums = 0, []
        for bound, count in zip((*map(str, BOUNDS_S), "+Inf"), traffic.buckets, strict=True):
            below += count
            sums.append((bound, below))
        seconds.add_metric(labels, buckets=sums, sum_value=traffic.seconds)
    yield from (answers, seconds)


def _mesh(snapshot: Snapshot) -> Iterator[Metric]:
    mesh = snapshot.mesh
    counts = {
        "accepted": mesh.accepted,
        "too_many": mesh.too_many,
        "handshake_failed": mesh.handshakes_failed,
        "handshake_evicted": mesh.handshakes_evicted,
        "forbidden": mesh.forbidden,
        "join": mesh.joins,
    }
    yield _labelled(
        "orca_mesh_connections", "Connections that came to the mesh, by what became of them.", "end", counts
    )
    connected = [one for one in snapshot.peers if one.is_connected]
    yield _gauge("orca_mesh_peers_connected", "Peers that it is connected with.", len(connected))
    sent = GaugeMetricFamily("orca_mesh_sent_bytes", "Bytes sent on the present connection to a peer.", labels=["peer"])
    received = GaugeMetricFamily("orca_mesh_received_bytes", "Bytes that came on it.", labels=["peer"])
    trip = GaugeMetricFamily("orca_mesh_round_trip_seconds", "The last round trip to a peer.", labels=["peer"])
    for one in connected:
        sent.add_metric([str(one.node)], one.sent_bytes)
        received.add_metric([str(one.node)], one.received_bytes)
        if one.round_trip_s is not None:
            trip.add_metric([str(one.node)], one.round_trip_s)
    yield from (sent, received, trip)


def _gpus(gpus: Sequence[GpuReading]) -> Iterator[Metric]:
    yield _gauge("orca_gpus", "GPUs of this computer; 0 where there are none.", len(gpus))
    figures: tuple[tuple[str, str, Callable[[GpuReading], float | None]], ...] = (
        ("busy_ratio", "Share of the last second in which anything ran on it.", lambda one: one.share),
        ("memory_used_bytes", "Memory that is in use.", lambda one: one.used_bytes),
        ("memory_limit_bytes", "Memory that it has.", lambda one: one.facts.memory_bytes),
        ("temperature_celsius", "How hot it is.", lambda one: one.celsius),
        ("power_watts", "What it draws.", lambda one: one.watts),
        ("memory_errors_uncorrected", "Errors of its memory since its driver was loaded.", lambda one: one.uncorrected),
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
