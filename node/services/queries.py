"""Read services and allocations from this node's desired and observed state."""

from collections.abc import Callable

from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.scheduler.failover.status import uses_failover
from consensus.state.cluster import ServiceRecord
from node.app_data.replication.waits.collector import WaitCollector
from node.cluster.secrets.spec_credentials import SpecCredentials
from node.core.services.lookup import require_service
from node.core.state.freshness import StateReader
from node.core.state.observed_state_watch import WatchedObservedTable
from node.services.batched_views import StateSnapshot
from node.services.deploy_locks import Locks
from node.services.previews.status import preview_views
from node.services.spec_diff import mask_changes
from node.services.views import node_views, revision_views, service_view
from orca.model.deploys.requests import HistoryReply
from orca.model.failover.views import FailoverView
from orca.model.ids import ClusterId, ProjectName, ServiceId, SpecRevision, split_service_id
from orca.model.images.pins import without_pin
from orca.model.services.views import AllocationsReply, NodeView, ServiceReply, ServicesReply, ServiceView, StatusReply
from orca.model.spec.service import ServiceSpec


class ServiceQueries:
    """Local reads; every response carries its age. `describe_node` returns this node's own view.

    Credentials are masked in every result but that of `deployable_spec`.
    """

    def __init__(  # noqa: PLR0913, PLR0917 - its dependencies
        self,
        cluster: ClusterId,
        replica: ReplicaDriver,
        beliefs: WatchedObservedTable,
        reader: StateReader,
        locks: Locks,
        describe_node: Callable[[], NodeView],
        credentials: SpecCredentials,
        waits: WaitCollector,
    ) -> None:
        self._waits = waits
        self._credentials = credentials
        self._cluster = cluster
        self._replica = replica
        self._observed = beliefs
        self._reader = reader
        self._locks = locks
        self._describe_node = describe_node

    async def status(self) -> StatusReply:
        """Return an overview of the cluster."""
        leader = self._replica.leader
        nodes = node_views(self._replica.state, self._describe_node(), self._observed.nodes, leader)
        found = await self.services()
        return StatusReply(
            observation=found.observation,
            cluster=self._cluster,
            leader=leader,
            nodes=nodes,
            services=found.services,
            locks=self._locks.list().locks,
            is_drill=self._replica.state.settings.is_drill,
            failover=found.failover,
            project_copies=preview_views(self._replica.state, self._replica.state.project_copies),
        )

    def node(self) -> NodeView:
        """Return this node's view of itself."""
        return self._describe_node()

    async def services(self, project: ProjectName | None = None, only: tuple[ServiceId, ...] = ()) -> ServicesReply:
        """Return services sorted by ID: all, those of `project`, or those in `only` that exist."""
        observation = self._reader.observation()
        failover: tuple[FailoverView, ...] = ()
        if uses_failover(self._replica.state):
            projects = {project} if project is not None else {split_service_id(service)[0] for service in only}
            # A deploy asks for its services after every change, and must not wait for new forecasts each time.
            failover = await self._replica.verdicts.views(projects, may_lag=bool(only))
            if not only:
                failover = await self._waits.with_waits(failover)

        known = self._replica.state.services
        chosen = [known[name] for name in sorted(set(only) or known) if name in known]
        if project is not None:
            chosen = [record for record in chosen if record.spec.project == project]
        services = await self._snapshot(len(chosen)).services(chosen)
        expired_at_ms = None if project is None else self._replica.state.expired_copies.get(project)
        return ServicesReply(observation=observation, services=services, failover=failover, expired_at_ms=expired_at_ms)

    def service(self, service: ServiceId) -> ServiceReply:
        """Return one service. Raises NotFoundError."""
        record = require_service(self._replica.state, service)
        return ServiceReply(
            observation=self._reader.observation(),
            service=self._view(record),
            spec=self._masked(without_pin(record.spec)),
        )

    async def deployable_spec(self, service: ServiceId) -> ServiceSpec:
        """Return the current spec with its credentials. Raises NotFoundError or NotAvailableError."""
        record = require_service(self._replica.state, service)
        return await self._credentials.reveal(without_pin(record.spec))

    def _masked(self, spec: ServiceSpec) -> ServiceSpec:
        return self._credentials.masker(spec.project).mask_spec(spec)

    def history(self, service: ServiceId) -> HistoryReply:
        """Return the revisions of a service, newest first. Raises NotFoundError."""
        record = require_service(self._replica.state, service)
        known = self._credentials.masker(record.spec.project)
        views = tuple(replace(view, fields=mask_changes(view.fields, known, known)) for view in revision_views(record))
        return HistoryReply(observation=self._reader.observation(), service=service, revisions=views)

    def project_specs(self, project: ProjectName) -> tuple[ServiceSpec, ...]:
        """Return the current specs of a project."""
        return tuple(self._masked(one.spec) for one in self._replica.state.service_table.of_projects(project))

    def spec_at(self, service: ServiceId, revision: SpecRevision | None) -> ServiceSpec | None:
        """Return the spec of a revision, if it is retained."""
        record = self._replica.state.services.get(service)
        found = None if record is None or revision is None else record.find(revision)
        return None if found is None else self._masked(found.spec)

    async def allocations(self, service: ServiceId | None = None) -> AllocationsReply:
        """Return allocations by service and slot, including those of removed services that are still stopping."""
        state = self._replica.state
        chosen = list(state.allocations.values()) if service is None else state.allocations_of(service)
        if service is not None and not chosen:
            require_service(state, service)
        observation = self._reader.observation()
        return AllocationsReply(
            observation=observation, allocations=await self._snapshot(len(chosen)).allocations(chosen)
        )

    def _view(self, record: ServiceRecord) -> ServiceView:
        blocked = self._replica.blocked.get(record.id, "")
        return service_view(self._replica.state, record, self._observed.statuses, blocked, alive=self._observed.nodes)

    def _snapshot(self, count: int) -> StateSnapshot:
        return StateSnapshot(
            self._replica.state, self._observed.statuses, self._replica.blocked, self._observed.nodes, count
        )
