"""Every endpoint and query class of a node, on top of the in-memory fake."""

from types import SimpleNamespace

from node.alerts.alert_details import AlertDetails
from node.alerts.diagnosis.cluster_reader import ClusterReader
from node.alerts.diagnosis.collector import Collector
from node.alerts.diagnosis.driver import Diagnoser
from node.alerts.diagnosis.history import DiagnosisHistory
from node.alerts.endpoints.alerts import AlertEndpoints
from node.alerts.endpoints.causes import CauseEndpoints
from node.alerts.endpoints.channels import ChannelEndpoints
from node.alerts.endpoints.cluster_questions import AskEndpoints
from node.alerts.endpoints.custom_rules import CustomRuleEndpoints
from node.alerts.endpoints.reports import ReportEndpoints
from node.alerts.on_demand_evaluation import AlertQueries
from node.alerts.report.reader import ReportReader
from node.alerts.summaries.summarizer import Summarizer
from node.api.dashboard.endpoints import DashboardEndpoints
from node.api.dashboard.sessions import Sessions
from node.api.meta_endpoints import MetaEndpoints
from node.api.peer_client import PeerClients
from node.api.route_reader import RouteReader
from node.api.routing import routes_of
from node.app_data.endpoints.backup_repository import RepositoryEndpoints
from node.app_data.endpoints.backups import BackupEndpoints
from node.app_data.endpoints.compose_projects import ComposeProjectEndpoints
from node.app_data.endpoints.earlier_files import EarlierFileEndpoints
from node.app_data.endpoints.failover import SwitchoverEndpoints
from node.app_data.endpoints.volume_backups import VolumeEndpoints
from node.app_data.endpoints.volumes import VolumeAdminEndpoints
from node.app_data.failover.switchover import Switchovers
from node.app_data.volumes.api_operations import ProjectFiles, StorageService
from node.app_data.volumes.compose_adoption import ComposeAdoption
from node.cluster.endpoints.api_tokens_and_audit import ApiTokenEndpoints
from node.cluster.endpoints.join_tokens_and_ca import TrustEndpoints
from node.cluster.endpoints.members_and_gossip import GossipEndpoints
from node.cluster.endpoints.node_admin_and_placement import NodeAdminEndpoints
from node.cluster.endpoints.quorum import QuorumEndpoints
from node.cluster.endpoints.secrets import SecretEndpoints
from node.cluster.endpoints.shared_domains import SharedDomainEndpoints
from node.cluster.endpoints.sso import SsoEndpoints
from node.cluster.secrets.project_variables import VariableStore
from node.cluster.sso.operations import SingleSignOn
from node.core.alerts.open_alerts import OpenAlerts
from node.core.state.observed_state import ObservedTable
from node.ingress.endpoints.certificates import CertificateEndpoints
from node.ingress.endpoints.dashboard_domain import DashboardDomainEndpoints
from node.ingress.endpoints.public_address import PublicAddressEndpoints
from node.ingress.endpoints.routes import RouteEndpoints
from node.ingress.public_address_operations import PublicAddressOperations
from node.monitoring.endpoints.diagnostics import DiagnosticsEndpoints
from node.monitoring.endpoints.events import EventEndpoints
from node.monitoring.endpoints.timeseries import SeriesEndpoints
from node.monitoring.event_queries import EventQueries
from node.monitoring.timeseries.queries import SeriesQueries
from node.services.endpoints.deploy_request import DeployRequestReader
from node.services.endpoints.deploys import DeployEndpoints
from node.services.endpoints.drain_plan import DrainPlanEndpoints
from node.services.endpoints.followed_images import FollowedImageEndpoints
from node.services.endpoints.git_receive_pack import GitPushEndpoints
from node.services.endpoints.locks import LockEndpoints
from node.services.endpoints.node_loss import NodeLossEndpoints
from node.services.endpoints.previews_and_runs import PreviewAndRunEndpoints
from node.services.endpoints.projects import ProjectEndpoints
from node.services.endpoints.quotas import QuotaEndpoints
from node.services.endpoints.restores import RestoreEndpoints
from node.services.endpoints.route_readiness import ReadinessEndpoints
from node.services.endpoints.service_blobs import ServiceBlobEndpoints
from node.services.endpoints.services import ServiceEndpoints
from node.services.endpoints.sources import SourceEndpoints
from node.services.endpoints.update_progress import UpdateProgressEndpoints
from node.services.endpoints.watch import WatchEndpoints
from node.services.endpoints.webhooks import WebhookEndpoints
from node.services.previews.cloning import ProjectCloner
from node.services.restores.operations import RestoreOperations
from node.workloads.cluster_logs_exec import ClusterReplicas
from node.workloads.endpoints.disk import DiskEndpoints
from node.workloads.endpoints.exec import ExecEndpoints
from node.workloads.endpoints.files import FileEndpoints
from node.workloads.endpoints.logs_stats import LogsStatsEndpoints
from node.workloads.endpoints.port_forward import PortForwardEndpoints
from node.workloads.endpoints.registries import RegistryEndpoints
from tests.support.node.api.fake_node import FakeControl
from tests.support.node.api.no_repository import no_repository
from tests.support.node.restores import allow_ports


class EmptyArchive:
    """A node that has archived no logs."""

    thread = None

    def check_service(self, service):
        pass

    def removed_nodes(self, since_ms):
        return {}

    def other_nodes(self):
        return []

    async def batches(self, selection, pattern):
        yield []


async def no_files(spec):
    return []


def no_directories(fake):
    async def survey(_paths):
        return {}

    async def sent_to(_project, _directory):
        return {}

    files = ProjectFiles(seed=None, review=None, sent_to=sent_to)
    return StorageService("n-1", None, fake.admitted, survey, files, "/orca-projects")


def service_endpoints(fake, registries, firing):
    services = ServiceEndpoints(fake, fake, fake.membership, firing)
    sources = SourceEndpoints(VariableStore(fake.admitted.proposer, None), fake.secrets, no_directories(fake), fake)
    requests = DeployRequestReader(fake.project_specs, sources.variables_of)
    deploys = DeployEndpoints(fake, fake, registries, lambda: None, fake.secrets, requests, fake)
    cloner = ProjectCloner(fake.admitted.proposer, None, None)
    return (
        services,
        deploys,
        ProjectEndpoints(fake.admitted, services, fake),
        PreviewAndRunEndpoints(deploys, fake, fake, cloner, fake.admitted.proposer, fake),
        WatchEndpoints(fake, fake, fake.membership, firing),
        ReadinessEndpoints(fake, fake, fake.membership, fake, fake.apply_routes),
        NodeLossEndpoints(fake.predict_loss),
        DrainPlanEndpoints(fake.node_admin, fake, fake.predict_loss),
        sources,
        LockEndpoints(fake.locks),
        FollowedImageEndpoints(None, fake.admitted.proposer, fake),
        QuotaEndpoints(fake.quotas),
        GitPushEndpoints(fake.pushes),
        WebhookEndpoints(fake.webhooks, lambda *_: None, fake.secrets, fake, fake),
    )


def storage_endpoints(fake):
    earlier_files = EarlierFileEndpoints(
        node="n-1", state=lambda: fake.admitted.state, snapshots=None, backups=None, repository_reader=lambda: None
    )
    return VolumeEndpoints(fake.volumes, fake), earlier_files, DiskEndpoints(SimpleNamespace(node="n-1"))


class Endpoints:
    """The fake stands in for the state reader, the proposer and the service and replica classes."""

    def __init__(self, fake, connect=None, sessions=None):
        self.peers = PeerClients(fake, lambda: fake.membership.members(), connect)
        self.events = EventQueries(fake, self.peers, fake)
        series = SeriesQueries("test", fake.figures, self.peers, fake)
        replicas = ClusterReplicas(fake, self.peers, fake, fake, EmptyArchive())
        cluster = ClusterReader(lambda: fake.admitted.state, lambda: fake.membership.members(), dict, set, set)
        collector = Collector(fake, cluster, replicas, no_files, series.read)
        diagnoser = Diagnoser(fake, collector, DiagnosisHistory())
        summarizer = Summarizer(fake.writer)
        self.alerts = AlertQueries(
            self.events, fake.alerts, fake.channels, fake, fake.membership, diagnoser, summarizer
        )
        reports = ReportReader(fake, replicas, series, fake.secrets.readable_by, lambda _, text: text)
        details = AlertDetails(self.alerts, reports)
        fake.write_summaries = summarizer.run
        firing = OpenAlerts()
        registries = RegistryEndpoints(fake.registries, fake.secrets, fake, fake)
        reader = RouteReader()
        restores = RestoreOperations(
            replica=fake.admitted,
            proposer=fake.admitted.proposer,
            sources=None,
            check_revisions=lambda *_: None,
            check_ports=allow_ports,
            prerequisites=None,
        )
        self.routes = routes_of(
            FileEndpoints(replicas, None),
            ServiceBlobEndpoints(fake, None),
            GossipEndpoints(fake.membership, fake, dict),
            QuorumEndpoints(fake, fake),
            TrustEndpoints(fake.trust, fake),
            NodeAdminEndpoints(fake.node_admin),
            SecretEndpoints(fake.secrets, fake, fake),
            ApiTokenEndpoints(fake.tokens, fake, fake),
            SsoEndpoints(SingleSignOn(fake.admitted.proposer, fake, None, None), fake.secrets, fake.tokens),
            BackupEndpoints(fake.backups, fake.secrets),
            RepositoryEndpoints(no_repository(fake)),
            VolumeAdminEndpoints(fake.admitted.volume_operations),
            SwitchoverEndpoints(Switchovers(fake.admitted.proposer, ObservedTable(), fake.admitted.situation)),
            UpdateProgressEndpoints(lambda: fake.admitted.state),
            RestoreEndpoints(restores, lambda: None),
            *storage_endpoints(fake),
            DashboardEndpoints(sessions or Sessions(lambda: 0.0)),
            PublicAddressEndpoints(PublicAddressOperations(fake.admitted.proposer, fake, None, {}), fake.secrets),
            RouteEndpoints(fake, fake),
            DashboardDomainEndpoints(fake.admitted.proposer, fake),
            SharedDomainEndpoints(fake.admitted.proposer, fake),
            CertificateEndpoints(fake.certificates),
            LogsStatsEndpoints(replicas, fake),
            ExecEndpoints(replicas),
            PortForwardEndpoints(replicas, fake.connect_copy),
            registries,
            ComposeProjectEndpoints(ComposeAdoption("n-1", "test", None, fake, None, None)),
            EventEndpoints(self.events),
            SeriesEndpoints(series),
            DiagnosticsEndpoints(fake.metrics.scrape, fake.examine, firing),
            *service_endpoints(fake, registries, firing),
            AlertEndpoints(self.alerts, fake.alerts, fake),
            CauseEndpoints(details),
            ReportEndpoints(details),
            AskEndpoints(
                self.alerts, fake, series, fake.node_admin, fake, fake.membership, replicas, fake.model, reader
            ),
            CustomRuleEndpoints(fake.alerts),
            ChannelEndpoints(fake.channels, fake.secrets, fake),
        )
        reader.add(self.routes)


ROUTES = MetaEndpoints(Endpoints(FakeControl()).routes).routes
"""The same routes as a real node serves; `tests/process/daemon/test_startup.py` compares them."""
