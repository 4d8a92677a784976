"""Gather the findings about a project from the nodes that have its replicas and its data."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.scheduler.failover.obstacles import node_names
from consensus.scheduler.reconciliation.allocation_health import is_ready
from consensus.state.handlers.deploys.jobs import BEFORE, job_id
from consensus.state.records.updates import UpdateRecord
from node.mesh.rpc import Rpc
from node.services.updates.comparison import pages_of
from node.services.updates.policy import wanted_replicas
from node.workloads.inspection.messages import (
    CompareFiles,
    FetchPages,
    Inspection,
    Prepare,
    ReadCpuTime,
    ReadDatabases,
    ReadLog,
    Request,
    WatchFiles,
)
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, service_id
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import RolloutState
from orca.model.spec.service import RuntimeKind, ServiceSpec
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding
from orca.model.updates.progress import UpdatePhase
from orca.model.volumes.storage import written_volumes

LOG_TIMEOUT_S: Final = 3.0
LOG_LINES: Final = 15


@dataclass(frozen=True)
class Checks:
    """Methods raise OrcaError. `specs` are always those of production, because a rehearsal's have no routes."""

    replica: ReplicaDriver
    rpc: Rpc[Request, Inspection]

    async def inspect(self, update: UpdateRecord, project: ProjectName, specs: Sequence[ServiceSpec]) -> Findings:
        """Return the pages and databases of `project`, which is the update's or its preview."""
        databases = await self.read_databases(project, specs)
        servers = {database.service for database in databases.values()}
        # Clients must not wait for a port that does not speak HTTP.
        silent = {address for address, page in update.baseline.pages.items() if not page.status}

        findings: dict[str, PageFinding] = {}
        for spec in specs:
            pages = tuple(page for page in pages_of(spec, specs, update.check) if page.address not in silent)
            replica = self._ready_replica(project, spec)
            if pages and replica is not None and (spec.routes or spec.name not in servers):
                response = await self._ask(
                    replica.node, FetchPages(project=project, allocation=replica.id, pages=pages)
                )
                findings |= response.findings.pages
        return Findings(pages=findings, databases=databases)

    async def read_databases(
        self, project: ProjectName, specs: Sequence[ServiceSpec], *, verifies: bool = False
    ) -> dict[str, DatabaseFinding]:
        """Return the databases of `project`. If it `verifies` them, they also get their integrity checks."""
        group = self.replica.state.failover.get(project)
        if group is None or not group.volumes:
            return {}
        request = ReadDatabases(project=project, verifies=verifies)
        databases = (await self._ask(group.owner, request)).findings.databases

        for spec in specs:
            replica = self._ready_replica(project, spec)
            if replica is not None and spec.runtime is RuntimeKind.DOCKER and written_volumes(spec):
                response = await self._ask(replica.node, replace(request, allocation=replica.id))
                databases |= response.findings.databases
        return databases

    async def prepare(self, update: UpdateRecord, *, is_for_preview: bool) -> None:
        """Have the release's images fetched where the project runs, and unless it `is_for_preview`, on its standbys."""
        situation = self.replica.situation()
        nodes: set[NodeId] = set()
        for service in update.before:
            nodes.update(replica.node for replica in wanted_replicas(situation, service))
        group = situation.state.failover.get(update.project)
        if group is not None and not is_for_preview:
            nodes.update(group.members)

        for node in sorted(nodes):
            await self._ask(node, Prepare(project=update.project, needs_room=is_for_preview))

    async def watch_files(self, update: UpdateRecord) -> None:
        """Have the files watched that the stopped preview uses in its next run."""
        if owner := self._file_watcher(update):
            await self._ask(owner, WatchFiles(project=update.preview))

    async def unused_data(self, update: UpdateRecord) -> tuple[str, ...]:
        """Describe the data of the control that the release ignores. In the control, this records that data."""
        if owner := self._file_watcher(update):
            return (await self._ask(owner, CompareFiles(project=update.preview))).lines
        return ()

    def _file_watcher(self, update: UpdateRecord) -> NodeId | None:
        preview = self.replica.state.project_copies.get(update.preview)
        return None if preview is None or update.control is None else preview.pool_node

    async def cpu_times(self, update: UpdateRecord) -> dict[AllocationId, int]:
        """Return the CPU time of the preview's replicas that may be migrating. Never raises."""
        state = self.replica.state
        servers = {database.service for database in update.baseline.databases.values()}
        times = {}
        for record in state.service_table.of_projects(update.preview):
            # Some services are always busy, if only with their health checks.
            is_bystander = service_id(update.project, record.spec.name) in update.unchanged
            if update.phase is UpdatePhase.REHEARSING and is_bystander and record.spec.name not in servers:
                continue
            for replica in state.allocations_of(record.id):
                with trio.move_on_after(LOG_TIMEOUT_S), suppress(OrcaError):
                    request = ReadCpuTime(project=update.preview, allocation=replica.id)
                    times[replica.id] = (await self._ask(replica.node, request)).cpu_ns
        return times

    async def last_lines(self, service: ServiceId) -> tuple[str, ...]:
        """Return the end of the log that best explains why `service` has failed. Never raises."""
        state = self.replica.state
        record = state.services.get(service)
        if record is None:
            return ()
        migration = state.services.get(job_id(record.spec, BEFORE))
        if migration is not None and migration.rollout.state is not RolloutState.COMPLETED:
            record = migration

        for replica in state.allocations_of(record.id)[-1:]:
            with trio.move_on_after(LOG_TIMEOUT_S), suppress(OrcaError):
                request = ReadLog(project=record.spec.project, allocation=replica.id, lines=LOG_LINES)
                return (await self._ask(replica.node, request)).lines
        return ()

    def _ready_replica(self, project: ProjectName, spec: ServiceSpec) -> Allocation | None:
        situation = self.replica.situation()
        replicas = wanted_replicas(situation, service_id(project, spec.name))
        replicas.sort(key=lambda replica: -replica.revision)  # a blue-green rollout keeps the earlier ones for a while
        return next((replica for replica in replicas if is_ready(situation.statuses.get(replica.id))), None)

    async def _ask(self, node: NodeId, request: Request) -> Inspection:
        try:
            return await self.rpc.call(node, replace(request, after=self.replica.applied_index))
        except OrcaError as error:
            raise NotAvailableError(f"on {node_names(self.replica.state, [node])}: {error.message}") from error
