"""Build the monitoring feature: events, time series, Prometheus metrics, OTLP export and the doctor."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import partial

import trio
from msgspec.structs import replace

from consensus.replica import AppliedCommand
from node.api.routing import routes_of
from node.app_data.drill_findings import drill_findings
from node.cluster.pki.ca_expiry import ca_ends
from node.cluster.setup import ClusterServices
from node.cluster.upgrade_check import upgrade_findings
from node.core.clock.node_clock import is_in_doubt
from node.core.ingress.public_address.views import address_findings
from node.core.ingress.published_ports import public_port_findings
from node.core.tasks.callback_hooks import Hook
from node.feature import Counters, Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.monitoring.clock_watch import ClockWatch
from node.monitoring.doctor.ca_checks import ca_findings
from node.monitoring.doctor.node_report import ReportBuilder, make_doctor
from node.monitoring.doctor.project_checks import project_findings, stray_data_findings, volume_findings
from node.monitoring.endpoints.diagnostics import DiagnosticsEndpoints
from node.monitoring.endpoints.events import EventEndpoints
from node.monitoring.endpoints.timeseries import SeriesEndpoints
from node.monitoring.event_log_reader import LocalEvents
from node.monitoring.event_queries import EventQueries
from node.monitoring.otlp.exporter import make_telemetry
from node.monitoring.prometheus.command_counters import CommandCounters
from node.monitoring.prometheus.snapshot import MetricsSnapshot, Sources, TokenFailureCounts, take_snapshot
from node.monitoring.raft_command_events import events_of
from node.monitoring.timeseries.fault_metrics import FaultMetrics
from node.monitoring.timeseries.metric_sources import HostMetrics, LocalReplicaSource, Measure, NodeMetrics
from node.monitoring.timeseries.queries import SeriesQueries
from node.monitoring.timeseries.reader import SeriesReader
from node.monitoring.timeseries.recorder import MetricsCollector
from node.monitoring.timeseries.silent_failure_metrics import SilentFailures
from node.monitoring.timeseries.store import SeriesStore
from node.monitoring.timeseries.traffic_context import TrafficContext
from node.network.denied_destinations import destination_findings
from node.network.setup import Network
from node.proxy.server import ProxyServer
from node.runtime.gpu.driver import GpuWatch
from orca.model.events import VolumeSize
from orca.model.ids import AllocationId
from orca.model.monitoring.doctor import DoctorReply, Finding, HostReport, ModelReport
from orca.model.nodes.members import GossipReply, NodesReply
from orca.version import VERSION


@dataclass(frozen=True, kw_only=True)
class Monitored:
    """The inputs that monitoring reads from other features."""

    proxy: ProxyServer
    gpus: GpuWatch
    on_log_lines: Hook[[AllocationId, Sequence[int], Sequence[str]]]
    measure_replicas: Measure
    backup_metrics: Callable[[], dict[str, float]]
    pool_metrics: Callable[[], dict[str, float]]
    largest_volumes: Callable[[bool], Awaitable[tuple[str, VolumeSize | None]]]
    backup_findings: Callable[[], Awaitable[list[Finding]]]
    engine_directories: Callable[[], tuple[str, ...]]
    network: Network
    token_guard: TokenFailureCounts
    trusts_all_local_users: bool
    possible_relays: Sequence[str]
    address_problem: Callable[[], str]
    model_report: Callable[[], Awaitable[ModelReport]]
    host_report: Callable[[], Awaitable[HostReport]]
    counters: Callable[[], Counters]


class Monitoring:
    """`events` and `series` query all nodes, and `recent_requests` only this one."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, monitored: Monitored) -> None:
        self._context = context
        self._cluster = cluster
        self._monitored = monitored
        identity, clock, replica, credentials = (
            context.identity,
            context.clock,
            cluster.replica,
            cluster.trust.credentials,
        )
        local_events = LocalEvents(context.events, replica, cluster.reader, cluster.secrets.credentials.mask_text)
        self.events = EventQueries(local_events, cluster.peers, cluster.reader)
        store = SeriesStore(context.environment, trusts_clock=lambda: not is_in_doubt(clock))
        host = _host_metrics(context, cluster, monitored)
        self._clock_watch = ClockWatch(clock, context.environment, cluster.peers, lambda: replica.state)
        silent_failures = SilentFailures(lambda: replica.state, context.observed, clock)
        monitored.on_log_lines.subscribe(silent_failures.add_lines)
        self._recorder = MetricsCollector(
            identity.name,
            clock,
            store,
            context.events,
            NodeMetrics(host, cluster, monitored.backup_metrics, context.record, clock, context.observed.nodes),
            LocalReplicaSource(identity.node, replica, monitored.measure_replicas),
            monitored.proxy,
            traffic=TrafficContext(cluster.membership.tell_traffic, lambda: replica.state),
            silent_failures=silent_failures,
            clock_offset_s=self._clock_watch.offset_s,
            own_rules=lambda: replica.state.own_rules,
            faults=FaultMetrics(cluster, context.observed, monitored.network, clock).sample,
            largest_volumes=monitored.largest_volumes,
        )
        cluster.peer_facts.on_traffic.subscribe(self._recorder.update_peer)
        self.recent_requests = self._recorder.recent_requests
        self.series = SeriesQueries(
            identity.name, SeriesReader(self._recorder.recorder, store), cluster.peers, cluster.reader
        )
        self.telemetry = make_telemetry(
            context.config.telemetry, identity, clock, context.rng(), self._snapshot, replica, monitored.proxy
        )
        network = monitored.network
        report = ReportBuilder(
            context.environment,
            context.data_path,
            credentials,
            cluster.membership,
            facts=lambda: cluster.local_node.facts,
            engine_directories=monitored.engine_directories,
            names_problem=lambda: "" if network.discovery is None else network.discovery.problem,
            trusts_all_local_users=monitored.trusts_all_local_users,
            possible_relays=monitored.possible_relays,
            address_problem=monitored.address_problem,
        )
        self._doctor = make_doctor(
            cluster.mesh,
            clock.host,
            replica,
            cluster.membership,
            report,
            network.diagnose,
            network.engine,
            model=monitored.model_report,
            host=monitored.host_report,
        )
        self._commands = CommandCounters()
        cluster.changes.on_commands.subscribe(self._record_commands)

    def feature(self) -> Feature:
        """Return the routes, mesh handlers, tasks and counters."""
        return Feature(
            routes=routes_of(
                EventEndpoints(self.events),
                SeriesEndpoints(self.series),
                DiagnosticsEndpoints(self._scrape, self._examine, self._context.alerts),
            ),
            mesh_handlers={Purpose.DOCTOR: self._doctor.serve},
            tasks={
                "clock": self._clock_watch.run,
                "time series": self._recorder.run,
                "telemetry": lambda: self.telemetry.run(self._context.log_export),
            },
            counters={
                "events": self._context.events.counts,
                "log_export_lines": self._context.log_export.counts,
                "cluster_commands": self._commands.commands,
                "cluster_scheduled_copies": self._commands.replicas,
                "cluster_lease_changes": self._commands.leases,
                "cluster_alert_notices": self._commands.notices,
                "cluster_cron_runs": self._commands.runs,
            },
        )

    def _record_commands(self, commands: list[AppliedCommand]) -> None:
        for command in commands:
            self._commands.count(command)
            for draft in events_of(self._cluster.replica.state, command):
                self._context.record.add(draft)

    async def _examine(self) -> DoctorReply:
        voters = frozenset(self._cluster.replica.raft.membership.voters)
        backups: list[Finding] = []

        async def check_backups() -> None:
            backups.extend(await self._monitored.backup_findings())

        async with trio.open_nursery() as nursery:
            nursery.start_soon(check_backups)
            reply = await self._doctor.examine(
                self._cluster.reader.observation(), voters, self._cluster.replica.read_barrier
            )
        denied = await destination_findings(self._monitored.network.egress)
        state = self._cluster.replica.state
        findings = (*drill_findings(state), *reply.findings, *denied, *backups, *project_findings(state))
        findings += tuple(upgrade_findings(state))
        findings += tuple(stray_data_findings(state, self._context.observed.statuses))
        findings += tuple(public_port_findings(state))
        findings += tuple(ca_findings(ca_ends(state), self._context.clock.wall()))
        return replace(
            reply, findings=(*findings, *volume_findings(state), *address_findings(state, self._context.observed.nodes))
        )

    async def _scrape(self) -> tuple[bytes, str]:
        return await trio.to_thread.run_sync(_expose, await self._snapshot())

    async def _snapshot(self) -> MetricsSnapshot:
        cluster, monitored = self._cluster, self._monitored
        membership, observe = cluster.membership, cluster.reader.observation
        sources = Sources(
            version=VERSION,
            name=self._context.identity.name,
            replica=cluster.replica,
            beliefs=self._context.observed,
            quorum=lambda: cluster.quorum.describe(observe()),
            members=lambda: NodesReply(
                observation=observe(), members=membership.members(), health_score=membership.health_score
            ),
            gossip=lambda: membership.describe(partial(GossipReply, observation=observe())),
            proxy=monitored.proxy.stats,
            traffic=monitored.proxy.services,
            mesh=cluster.mesh,
            environment=self._context.environment,
            gpus=lambda: monitored.gpus.readings,
            guards={"api": monitored.token_guard, "join": cluster.trust.join_server.attempts},
            counts=monitored.counters(),
        )
        return await take_snapshot(sources)


def _expose(snapshot: MetricsSnapshot) -> tuple[bytes, str]:
    from node.monitoring.prometheus import exposition  # loaded by the first scrape

    return exposition.expose(snapshot), exposition.MEDIA


def _host_metrics(context: NodeContext, cluster: ClusterServices, monitored: Monitored) -> HostMetrics:
    return HostMetrics(
        context.data_path,
        context.environment,
        cluster.trust.credentials,
        context.clock,
        monitored.gpus.metrics,
        monitored.pool_metrics,
        engine_directories=monitored.engine_directories,
    )
