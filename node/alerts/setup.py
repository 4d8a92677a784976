"""Build the alerts feature: evaluation, diagnosis, notifications, remediation and `orca ask`."""

from collections.abc import Callable, Iterable
from functools import partial

from node.alerts.alert_details import AlertDetails
from node.alerts.alert_snapshot import AlertSnapshot
from node.alerts.auto_remediation import AutoRemediator
from node.alerts.background_evaluation import evaluate_after_failures
from node.alerts.diagnosis.cluster_reader import ClusterReader
from node.alerts.diagnosis.collector import Collector
from node.alerts.diagnosis.config_files import ConfigFiles
from node.alerts.diagnosis.driver import Diagnoser
from node.alerts.diagnosis.history import FILE_NAME, DiagnosisHistory
from node.alerts.diagnosis.impact.traffic_reader import TrafficReader
from node.alerts.diagnosis.replica_logs import INTERNAL_VIEWER
from node.alerts.endpoints.alerts import AlertEndpoints
from node.alerts.endpoints.causes import CauseEndpoints
from node.alerts.endpoints.channels import ChannelEndpoints
from node.alerts.endpoints.cluster_questions import AskEndpoints
from node.alerts.endpoints.custom_rules import CustomRuleEndpoints
from node.alerts.endpoints.reports import ReportEndpoints
from node.alerts.event_retention import RetainedEvents
from node.alerts.local_model.driver import LocalModel
from node.alerts.notifications.channel_management import ChannelService
from node.alerts.notifications.daily_summaries import DailySummaries
from node.alerts.notifications.driver import Notifier
from node.alerts.notifier_data_access import NodeAdapter
from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.operator_actions import AlertService
from node.alerts.report.reader import ReportReader
from node.alerts.service_interfaces import ServiceChanges, ServiceReads
from node.alerts.summaries.endpoint_writer import EndpointWriter
from node.alerts.summaries.local_writer import LocalWriter
from node.alerts.summaries.summarizer import Summarizer, Writer
from node.api.routing import routes_of
from node.cluster.setup import ClusterServices
from node.core.alerts.announcement import Announcement
from node.feature import Feature, NodeContext
from node.mesh.stream_purpose import Purpose
from node.monitoring.event_feed import EventFeed
from node.monitoring.setup import Monitoring
from node.network.tunnel.controller import Tunnels
from node.workloads.setup import Workloads
from orca.config import AiSection
from orca.model.alerts.views import AlertState


def alerts_feature(  # noqa: PLR0913 - injected dependencies
    context: NodeContext,
    cluster: ClusterServices,
    workloads: Workloads,
    monitoring: Monitoring,
    services: ServiceReads,
    changes: ServiceChanges,
    tunnels: Tunnels,
    *,
    model: LocalModel,
    announcements: Callable[[], Iterable[Announcement]],
) -> Feature:
    """Return the routes, tasks and counters."""
    identity, clock, config = context.identity, context.clock, context.config.ai
    proposer, reader, membership, secrets = cluster.proposer, cluster.reader, cluster.membership, cluster.secrets
    admin = AlertService(proposer, reader)
    cluster_name = context.config.cluster.name
    channels = ChannelService(identity.node, identity.cluster, proposer, reader, secrets.values.open, cluster_name)
    summarizer = Summarizer(_writer(config, model))
    state = _cluster_reader(context, cluster, tunnels)
    series, replicas, routes = monitoring.series, workloads.replicas, context.routes
    collector = Collector(services, state, replicas, ConfigFiles(cluster.blob_sharing, context.blobs).read, series.read)
    traffic = TrafficReader(cluster.mesh, monitoring.recent_requests, secrets.values.readable_by)
    diagnoser = Diagnoser(services, collector, DiagnosisHistory(), traffic)
    queries = AlertQueries(monitoring.events, admin, channels, services, membership, diagnoser, summarizer)
    snapshot = context.alerts.source = AlertSnapshot(partial(queries.alerts, INTERNAL_VIEWER), context.alerts.changed)
    queries.evaluated.subscribe(snapshot.update)
    reports = ReportReader(services, replicas, series, secrets.values.readable_by, secrets.credentials.mask_text)
    details = AlertDetails(queries, reports)
    daily = DailySummaries(cluster.replica, clock, routes.get_as)
    adapter = NodeAdapter(
        partial(EventFeed, monitoring.events, RetainedEvents),
        membership,
        cluster.quorum,
        reader,
        channels,
        queries,
        secrets.values,
        context.record,
        has_leader=lambda: cluster.replica.leader is not None,
        sends_summaries=config.prose.notify,
        announcements=lambda: (*announcements(), *daily.written.values()),
    )
    notifier = Notifier(
        identity.node, clock, context.rng(), cluster.replica, admin, adapter, changed=cluster.changes.decided
    )
    remediation = AutoRemediator(config.auto_remediate, cluster.replica, clock, queries, changes, cluster.audit)
    ask = AskEndpoints(queries, services, series, cluster.admin, cluster.quorum, membership, replicas, model, routes)
    return Feature(
        routes=routes_of(
            AlertEndpoints(queries, admin, reader),
            CauseEndpoints(details),
            ReportEndpoints(details),
            ask,
            CustomRuleEndpoints(admin),
            ChannelEndpoints(channels, secrets.control, proposer),
        ),
        mesh_handlers={Purpose.TRAFFIC: traffic.serve},
        tasks={
            "notifications": notifier.run,
            "automatic remediation": remediation.run,
            "language model": model.run,
            "alert summaries": summarizer.run,
            "daily summaries": daily.run,
            "alert snapshot": snapshot.run,
            "diagnosis history": partial(diagnoser.history.persist, context.data_path / FILE_NAME),
            "alert evaluation": partial(_evaluate_in_background, context, cluster, state, queries),
        },
        counters={"model_questions": model.counts},
    )


async def _evaluate_in_background(
    context: NodeContext, cluster: ClusterServices, state: ClusterReader, queries: AlertQueries
) -> None:
    node = context.identity.node

    def is_voter() -> bool:
        return node in state.voters()

    async def evaluate() -> None:
        """Keep the diagnoses. Many nodes may see one failure, but at most two of them start their models."""
        alerts = (await queries.alerts(INTERNAL_VIEWER)).alerts
        own = [alert for alert in alerts if cluster.replica.is_leader or alert.nodes[:1] == (node,)]
        await queries.with_summaries(INTERNAL_VIEWER, [alert for alert in own if alert.state is AlertState.FIRING])
        if cluster.replica.is_leader:
            queries.overview(alerts)

    await evaluate_after_failures(context.events, is_voter, evaluate)


def _writer(config: AiSection, model: LocalModel) -> Writer | None:
    if not config.enabled:
        return None
    return EndpointWriter(config.prose) if config.prose.url else LocalWriter(model)


def _cluster_reader(context: NodeContext, cluster: ClusterServices, tunnels: Tunnels) -> ClusterReader:
    return ClusterReader(
        state=lambda: cluster.replica.state,
        members=cluster.membership.members,
        facts=lambda: context.observed.nodes,
        tunnels=lambda: tunnels.reachable,
        voters=lambda: cluster.replica.raft.membership.voters,
    )
