"""Build the services feature: deploys, locks, quotas, git push, cron and autoscaling."""

from collections.abc import Awaitable, Callable
from functools import partial

from node.api.routing import routes_of
from node.app_data.restores.sources import SourceFinder
from node.cluster.replication.blob_replication import BlobReplication
from node.cluster.setup import ClusterServices
from node.core.alerts.event_retention_interface import NewRetention
from node.feature import Feature, NodeContext
from node.monitoring.event_feed import EventFeed
from node.monitoring.setup import Monitoring
from node.services.autoscaling.driver import Autoscaler, measure_with
from node.services.autoscaling.scale_from_zero import ServiceWaker
from node.services.cron.event_triggered_runs import EventListener
from node.services.cron.scheduler import CronScheduler
from node.services.deploy_locks import Locks
from node.services.deploys.executor import Deploys
from node.services.deploys.planner import CheckPorts, DeployPlanner
from node.services.deploys.reach import Reach
from node.services.deploys.uploads import Uploads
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
from node.services.git.push_receiver import PushReceiver, ServeAs
from node.services.git.webhook_deployer import WebhookDeployer
from node.services.git.webhook_listener import WebhookListener
from node.services.git.webhook_management import WebhookService
from node.services.node_claims import claims_of
from node.services.node_loss.driver import LossPredictor
from node.services.operations import ServiceOperations
from node.services.previews.cloning import ProjectCloner
from node.services.previews.controller import PreviewController
from node.services.queries import ServiceQueries
from node.services.quotas import Quotas
from node.services.restores.operations import RestoreOperations
from node.services.restores.prerequisites import Prerequisites
from node.services.updates.checks import Checks
from node.services.updates.driver import UpdateDriver
from node.services.updates.events import record_update_events
from node.services.updates.following.checker import TagChecker
from node.services.updates.following.driver import Follower
from node.services.updates.rehearsal import Rehearsal
from node.workloads.setup import Workloads
from orca.model.ids import ProjectName
from orca.model.services.views import NodeView


class Services:
    """`serve_as` gives a git hook access to the API with the pusher's rights.

    `apply_routes` returns once this node's proxy and kernel follow its state. `check_ports` raises an error for specs
    that would open a restricted port. `confirm_shut` returns once every node makes a project's clients wait.
    """

    def __init__(  # noqa: PLR0913 - injected dependencies
        self,
        context: NodeContext,
        cluster: ClusterServices,
        workloads: Workloads,
        monitoring: Monitoring,
        *,
        retention: NewRetention,
        describe_node: Callable[[], NodeView],
        serve_as: ServeAs,
        apply_routes: Callable[[], Awaitable[None]],
        confirm_shut: Callable[[ProjectName], Awaitable[None]],
        check_ports: CheckPorts,
        engine_networks: Callable[[], Awaitable[set[str]]],
        sources: SourceFinder,
    ) -> None:
        self._apply_routes = apply_routes
        self._context, self._cluster = context, cluster
        self._images = workloads.images.lookup
        self._storage = workloads.storage
        self._registries, self._egress = workloads.registries, workloads.egress
        self._losses = LossPredictor(context, cluster, workloads.images.peers)
        clock, replica, observed = context.clock, cluster.replica, context.observed
        self._locks = Locks(cluster.proposer, cluster.reader)
        credentials = cluster.secrets.credentials
        self.queries = ServiceQueries(
            context.identity.cluster,
            replica,
            observed,
            cluster.reader,
            self._locks,
            describe_node,
            credentials,
            workloads.failover.waits,
        )
        self._blob_replication = BlobReplication(
            context.identity.node, lambda: replica.state, cluster.blob_sharing, cluster.other_nodes
        )
        self._uploads = Uploads(context.blobs, cluster.blob_sharing, workloads.images)
        self._build_operations(workloads, check_ports, engine_networks, sources)
        self._restores = self._build_restores(workloads, sources)
        self._updates = self._build_updates(workloads, confirm_shut)
        self._build_git(serve_as)
        self._previews = PreviewController(cluster.proposer, context.ids, replica.situation, lambda: replica.is_leader)
        self.scale_from_zero = ServiceWaker(replica, clock)
        self._autoscaler = Autoscaler(
            replica, clock, measure_with(monitoring.series), lambda: observed.statuses, cluster.other_nodes
        )
        self._build_job_triggers(monitoring, retention)

    def _build_operations(
        self,
        workloads: Workloads,
        check_ports: CheckPorts,
        engine_networks: Callable[[], Awaitable[set[str]]],
        sources: SourceFinder,
    ) -> None:
        cluster, secrets = self._cluster, self._cluster.secrets
        reach = Reach(claims_of(self._context.config, self._egress))
        planner = DeployPlanner(
            replica=cluster.replica,
            proposer=cluster.proposer,
            reader=cluster.reader,
            observed=self._context.observed,
            uploads=self._uploads,
            secrets=secrets.control,
            images=workloads.images,
            storage=workloads.storage,
            sources=sources,
            egress=self._egress,
            reach=reach,
            check_ports=check_ports,
            engine_networks=engine_networks,
        )
        self._deploys = Deploys(planner, secrets.spec_encryption, secrets.variables, self._blob_replication)
        self.operations = ServiceOperations(
            cluster.replica,
            cluster.proposer,
            cluster.reader,
            deploys=self._deploys,
            storage=workloads.storage,
            reach=reach,
            check_ports=check_ports,
            sources=sources,
        )

    def _build_restores(self, workloads: Workloads, sources: SourceFinder) -> RestoreOperations:
        cluster = self._cluster
        return RestoreOperations(
            replica=cluster.replica,
            proposer=cluster.proposer,
            sources=sources,
            check_revisions=self.operations.check_revisions,
            check_ports=self.operations.check_ports,
            prerequisites=Prerequisites(
                image_problem=workloads.images.find_problem,
                fetch_blobs=cluster.blob_sharing.ensure,
                missing_paths=workloads.storage.missing_paths,
            ),
        )

    def _build_updates(
        self, workloads: Workloads, confirm_shut: Callable[[ProjectName], Awaitable[None]]
    ) -> UpdateDriver:
        cluster = self._cluster
        return UpdateDriver(
            replica=cluster.replica,
            proposer=cluster.proposer,
            changed=cluster.changes.decided,
            checks=Checks(cluster.replica, workloads.inspector.rpc),
            rehearsal=Rehearsal(self._deploys.deploy, self._uploads.fetch_blob, cluster.secrets),
            confirm_shut=confirm_shut,
            confirm=workloads.failover.confirm,
        )

    def _build_git(self, serve_as: ServeAs) -> None:
        context = self._context
        self._pushes = PushReceiver(
            context.data_path / "git",
            context.ids,
            serve_as,
            self._deploys.begin_deploy,
            pack_bytes_max=context.config.api.push_bytes_max,
        )
        decrypt = self._cluster.secrets.values.of_own
        deployer = WebhookDeployer(self._cluster.proposer, self._pushes, decrypt, context.record, self._egress)
        self.webhook_listener = WebhookListener(deployer)

    def _polls_webhooks(self) -> bool:
        """Return whether this node polls. A witness, which leads only for a moment, would fail to build the commit."""
        replica = self._cluster.replica
        own = replica.state.nodes.get(self._context.identity.node)
        return replica.is_leader and own is not None and not own.is_witness

    def _build_job_triggers(self, monitoring: Monitoring, retention: NewRetention) -> None:
        context, cluster = self._context, self._cluster
        clock, replica, observed, decided = context.clock, cluster.replica, context.observed, cluster.changes.decided
        self._cron = CronScheduler(clock, replica, lambda: observed.statuses, changed=decided, events=context.events)
        new_feed = partial(EventFeed, monitoring.events, retention)
        self._event_jobs = EventListener(
            clock, replica, lambda: observed.statuses, new_feed, changed=decided, events=context.events
        )

    def feature(self) -> Feature:
        """Return the routes and tasks."""
        cluster, observed = self._cluster, self._context.observed
        proposer, reader, membership = cluster.proposer, cluster.reader, cluster.membership
        webhooks, repository_reader = WebhookService(proposer, reader), self._restores.sources.repository.reader
        services = ServiceEndpoints(self.queries, self.operations, membership, self._context.alerts)
        secrets = cluster.secrets.control
        sources = SourceEndpoints(cluster.secrets.variables, secrets, self._storage, reader)
        requests = DeployRequestReader(self.queries.project_specs, sources.variables_of)
        deploys = DeployEndpoints(
            self._deploys, self._uploads, self._registries, repository_reader, secrets, requests, self.queries
        )
        cloner = ProjectCloner(proposer, cluster.secrets.credentials, secrets.value)
        checker = TagChecker(proposer, self._images, lambda: observed.nodes)
        follower = Follower(
            proposer,
            checker,
            self._deploys.begin_deploy,
            self._deploys.deploy,
            cloner.credentials,
            cluster.replica.situation,
        )
        return Feature(
            routes=routes_of(
                services,
                deploys,
                ProjectEndpoints(cluster.replica, services, self.operations),
                PreviewAndRunEndpoints(deploys, self.operations, self.queries, cloner, proposer, reader),
                ServiceBlobEndpoints(self.queries, self._uploads.fetch_blob),
                WatchEndpoints(self.queries, observed, membership, self._context.alerts),
                ReadinessEndpoints(self.queries, observed, membership, reader, self._apply_routes),
                NodeLossEndpoints(self._losses.predict),
                DrainPlanEndpoints(cluster.admin, self.queries, self._losses.predict),
                RestoreEndpoints(self._restores, repository_reader),
                UpdateProgressEndpoints(lambda: proposer.state),
                FollowedImageEndpoints(follower, proposer, reader),
                sources,
                LockEndpoints(self._locks),
                QuotaEndpoints(Quotas(proposer, reader)),
                GitPushEndpoints(self._pushes),
                WebhookEndpoints(
                    webhooks, self.webhook_listener.trigger, cluster.secrets.control, proposer, reader, self._egress
                ),
            ),
            early_tasks={"cron": self._cron.run},
            tasks={
                "event-triggered jobs": self._event_jobs.run,
                "updates": self._updates.run,
                "copies": partial(self._previews.run, cluster.changes.decided),
                "followed tags": partial(follower.run, cluster.changes.decided, lambda: cluster.replica.is_leader),
                "webhook polls": partial(self.webhook_listener.poll, cluster.changes.decided, self._polls_webhooks),
                "autoscaling": self._autoscaler.run,
                "scale from zero": self.scale_from_zero.run,
                "update events": partial(record_update_events, self._context, cluster),
                "blob replication": partial(self._blob_replication.run, cluster.changes.decided),
            },
        )
