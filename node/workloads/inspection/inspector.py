"""Serve the leader's requests about the local replicas and data of a project that is being updated."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, assert_never

import msgspec
import psutil
import trio
from msgspec.structs import replace

from consensus.state.queries.updates.status import is_rehearsal, rehearsed_project, running_update
from consensus.state.records.updates import UpdateRecord
from node.app_data.backups.server_scripts import running_databases
from node.app_data.failover.setup import Failover
from node.cluster.setup import ClusterServices
from node.feature import NodeContext
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from node.runtime.interface import LogLine, Runtime
from node.workloads.health.probe_runner import exec_through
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
from node.workloads.inspection.pages import fetch_page
from node.workloads.inspection.rehearsed_files import RehearsedFiles
from node.workloads.inspection.servers import describe_server
from node.workloads.inspection.sqlite_files import describe_sqlite_files
from node.workloads.masked_logs import read_lines
from node.workloads.runtime_factory import Runtimes
from orca.errors import ConflictError, ForbiddenError, NotAvailableError, NotFoundError, OrcaError
from orca.model.access.roles_and_ca_states import NodeRole
from orca.model.ids import AllocationId, NodeId, ProjectName
from orca.model.images.pins import image_of, pin_of
from orca.model.nodes.architectures import image_architecture
from orca.model.spec.service import Protocol, ServiceSpec
from orca.model.units import format_bytes
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding

TIMEOUT_S: Final = 3600.0
"""A pull or an integrity check can take long. The update's own deadline usually comes first."""
_LINE_MAX: Final = 200


class Inspector:
    """`rpc` is the client and the server."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, runtimes: Runtimes, pool: Failover) -> None:
        self._context = context
        self._replica = cluster.replica
        self._redactor = cluster.secrets.values.redactor
        self._open_finder = cluster.secrets.in_logs.finder
        self._runtimes = runtimes
        self._pool = pool
        self._scratch = trio.Lock()
        self.files = RehearsedFiles(lambda: self._replica.state, runtimes.docker)

        read_request: Callable[[bytes, NodeId], Request] = reader(msgspec.msgpack.Decoder(Request), "inspection")
        read_response = reader(msgspec.msgpack.Decoder(Inspection), "inspection result")
        self.rpc = Rpc(cluster.mesh, Purpose.INSPECTION, self._serve, read_request, read_response, timeout_s=TIMEOUT_S)

    async def _serve(self, peer: NodeId, request: Request) -> Inspection:
        caller = self._replica.state.nodes.get(peer)
        if caller is None or caller.role is not NodeRole.MEMBER:
            raise ForbiddenError("only a member may inspect a project")
        await self._replica.wait_applied(request.after)
        state = self._replica.state
        update = running_update(state, rehearsed_project(state, request.project))
        if update is None:
            raise ConflictError(f"{request.project} is not being updated")
        return await self._respond(update, request)

    async def _respond(self, update: UpdateRecord, request: Request) -> Inspection:
        match request:
            case FetchPages():
                return Inspection(findings=Findings(pages=await self._fetch_pages(request)))
            case ReadDatabases():
                databases = await self._read_databases(request)
                if update.control is None:  # without a control, the counts would only take space in the state
                    databases = {name: replace(found, rows={}, checksums={}) for name, found in databases.items()}
                return Inspection(findings=Findings(databases=databases))
            case ReadLog():
                return Inspection(lines=await self._read_log(request))
            case ReadCpuTime():
                _, runtime = self._find(request.project, request.allocation)
                return Inspection(cpu_ns=(await runtime.stats(request.allocation)).cpu_ns)
            case CompareFiles():
                return Inspection(lines=await self.files.compare(update))
            case WatchFiles():
                await self.files.watch(update, self._pool.live_data(update.preview))
            case Prepare():
                await self._fetch_images(update)
                if request.needs_room:
                    await self._check_memory(update.project)
            case _:
                assert_never(request)
        return Inspection()

    def _find(self, project: ProjectName, allocation: AllocationId) -> tuple[ServiceSpec, Runtime]:
        state = self._replica.state
        replica = state.allocation_table.of_node(self._context.identity.node).get(allocation)
        spec = None if replica is None else state.spec_of(replica)
        if spec is None or spec.project != project or spec.runtime not in self._runtimes.by_kind:
            raise NotFoundError(f"{project} has no replica {allocation} on this node")
        return spec, self._runtimes.by_kind[spec.runtime]

    async def _fetch_pages(self, request: FetchPages) -> dict[str, PageFinding]:
        self._find(request.project, request.allocation)
        status = self._context.observed.statuses.get(request.allocation)
        endpoints = () if status is None else status.endpoints
        by_port = {endpoint.port: endpoint for endpoint in endpoints if endpoint.protocol is Protocol.TCP}

        findings = {}
        for page in request.pages:
            endpoint = by_port.get(page.port)
            findings[page.address] = PageFinding(status=0) if endpoint is None else await fetch_page(endpoint, page)
        return findings

    async def _read_databases(self, request: ReadDatabases) -> dict[str, DatabaseFinding]:
        state = self._replica.state
        verifies = request.verifies and is_rehearsal(state, request.project)  # a check may write to its database
        if request.allocation is None:
            if request.project not in state.failover:
                return {}
            snapshot = await self._pool.present_snapshot(state.failover[request.project].id)
            async with self._scratch:
                return await describe_sqlite_files(snapshot, self._context.data_path / "inspection", verifies=verifies)

        spec, runtime = self._find(request.project, request.allocation)
        open_exec = partial(runtime.exec, request.allocation)
        verify_with = exec_through(runtime, request.allocation) if verifies else None
        redact = await self._redactor(request.allocation)
        findings = {}
        for kind in await running_databases(open_exec):
            found = await describe_server(kind, open_exec, verify_with)
            damage = redact(found.damage) if found.damage else ""
            findings[f"{kind.value} in {spec.name}"] = replace(found, service=spec.name, damage=damage)
        return findings

    async def _read_log(self, request: ReadLog) -> tuple[str, ...]:
        _, runtime = self._find(request.project, request.allocation)
        texts = []

        async def keep(line: LogLine) -> None:
            texts.append(line.text[:_LINE_MAX])

        find_masks = await self._open_finder(request.project, request.allocation)
        await read_lines(runtime, request.allocation, find_masks, keep, tail=request.lines)
        return tuple(texts)

    async def _fetch_images(self, update: UpdateRecord) -> None:
        docker = self._runtimes.docker
        if docker is None:
            return
        facts = self._context.observed.nodes[self._context.identity.node]
        for revision in update.pending_revisions:
            architectures = pin_of(revision.spec).architectures
            can_run = not architectures or image_architecture(facts.architecture) in architectures
            if image_of(revision.spec) and can_run:
                await docker.fetch_image(revision.spec, lambda _progress: None)

    async def _check_memory(self, project: ProjectName) -> None:
        """Most services reserve no memory, so the scheduler would let a rehearsal push production out of it."""
        node = self._context.identity.node
        used_bytes = 0
        for allocation in list(self._replica.state.allocation_table.of_node(node)):
            with suppress(OrcaError):  # it is another project's, or has ended
                _, runtime = self._find(project, allocation)
                used_bytes += (await runtime.stats(allocation)).memory_bytes

        free_bytes = psutil.virtual_memory().available
        if used_bytes > free_bytes:
            raise NotAvailableError(
                f"a copy needs about {format_bytes(used_bytes)} of memory, but only {format_bytes(free_bytes)} is free"
            )
