"""List and copy the files in snapshots and backups: `/v1/projects/{project}/earlier-files`."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from consensus.state.cluster import ClusterState
from consensus.state.records.failover import FailoverGroup
from node.api.peer_client import describe_unreachable
from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.routing import Call, NoBody, route
from node.app_data.earlier_files import snapshots
from node.app_data.earlier_files.backups import BackupFiles
from node.app_data.earlier_files.location import Location, locate
from orca.client.earlier_files import EarlierFileCalls
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.errors import ConflictError, InvalidRequestError, NodeUnreachableError, NotAvailableError, NotFoundError
from orca.http import StreamResponse
from orca.model.ids import NodeId, ProjectName
from orca.model.replicas.paths import TAR
from orca.model.restores.earlier_files import DownloadQuery, FileQuery, Listing, VersionQuery, VersionsReply

_PATH: Final = "/v1/projects/{project}/earlier-files"
_route: Final = partial(
    route,
    tag="backups",
    variables={"project": "the project's name"},
    errors=(InvalidRequestError, NotFoundError, ConflictError, NodeUnreachableError, NotAvailableError),
)


@dataclass(frozen=True, kw_only=True)
class EarlierFileEndpoints:
    """They require the same role as exec. The pool's owner responds about snapshots.

    `repository_reader` returns the node that responds about backups; None for this one.
    """

    node: NodeId
    state: Callable[[], ClusterState]
    snapshots: snapshots.SnapshotFiles
    backups: BackupFiles
    repository_reader: Callable[[], NodeId | None]

    @_route(
        "GET",
        f"{_PATH}/snapshots",
        Permission(DEPLOYER, Scope.PATH),
        summary="List the snapshots of a path's volume, and what each has at the path",
    )
    async def list_snapshots_of_path(self, call: Call[FileQuery, NoBody]) -> VersionsReply:
        project, location = self._locate(call)
        group = self.state().failover.get(project)
        if group is None or not group.has_snapshots:
            return VersionsReply(volume=location.volume, other_volumes=location.other_volumes)

        async with self._other_node(call, group.owner) as other:
            if other is not None:
                return await other.snapshots(project, call.query)
        versions = await self.snapshots.versions(group, location)
        return VersionsReply(volume=location.volume, versions=versions, other_volumes=location.other_volumes)

    @_route("GET", f"{_PATH}/backups", Permission(DEPLOYER, Scope.PATH), summary="List the backups of a path's volume")
    async def list_backups_of_path(self, call: Call[FileQuery, NoBody]) -> VersionsReply:
        project, location = self._locate(call)
        if self.state().known_backups.repository is None:
            return VersionsReply(volume=location.volume, other_volumes=location.other_volumes)

        async with self._other_node(call, self.repository_reader()) as other:
            if other is not None:
                return await other.backups(project, call.query)
        versions = await self.backups.versions(location, call.query.slot)
        return VersionsReply(volume=location.volume, versions=versions, other_volumes=location.other_volumes)

    @_route(
        "GET",
        f"{_PATH}/entries",
        Permission(DEPLOYER, Scope.PATH),
        summary="List a file or directory in one snapshot or backup",
    )
    async def list_earlier_files(self, call: Call[VersionQuery, NoBody]) -> Listing:
        project, location = self._locate(call)
        group = self._group_of(project, call.query)
        async with self._other_node(call, self.repository_reader() if group is None else group.owner) as other:
            if other is not None:
                return await other.listing(project, call.query)
        if group is None:
            return await self.backups.listing(location, call.query.version)
        return await self.snapshots.listing(group, location, call.query.version)

    @_route(
        "GET",
        _PATH,
        Permission(DEPLOYER, Scope.PATH, action="copy_from", is_audited_here=True),
        summary="Download a file or directory of one snapshot or backup as a tar archive",
        reply_media=TAR,
    )
    async def download_earlier_files(self, call: Call[DownloadQuery, NoBody]) -> StreamResponse:
        call.subject = f"{call.path['project']}/{call.query.name}: {call.query.path} in {call.query.version}"
        # A browser must never take a user's file for a page of this origin.
        media = "application/octet-stream" if call.query.raw else TAR
        headers = (("content-type", media), ("x-content-type-options", "nosniff"), ("cache-control", "no-store"))
        return StreamResponse(headers=headers, content=self._read(call))

    @asynccontextmanager
    async def _read(self, call: Call[DownloadQuery, NoBody]) -> AsyncGenerator[AsyncIterator[bytes]]:
        project, location = self._locate(call)
        group = self._group_of(project, call.query)
        async with self._other_node(call, self.repository_reader() if group is None else group.owner) as other:
            if other is not None:
                archive = other.read(project, call.query)
            elif group is None:
                archive = self.backups.read(location, call.query.version, is_raw=call.query.raw)
            else:
                archive = self.snapshots.read(group, location, call.query.version, is_raw=call.query.raw)
            async with archive as chunks:
                yield chunks

    def _locate(self, call: Call[Any, NoBody]) -> tuple[ProjectName, Location]:
        project = ProjectName(call.path["project"])
        return project, locate(self.state(), project, call.query)

    def _group_of(self, project: ProjectName, query: VersionQuery) -> FailoverGroup | None:
        """Return the group that has the version; None if that is a backup."""
        if not query.version.startswith(snapshots.ID_PREFIX):
            return None
        group = self.state().failover.get(project)
        if group is None:
            raise NotAvailableError(f"{project} has no snapshots")
        return group

    @asynccontextmanager
    async def _other_node(
        self, call: Call[Any, NoBody], node: NodeId | None
    ) -> AsyncGenerator[EarlierFileCalls | None]:
        """Yield the calls of `node`; None if this node has to respond."""
        if call.far is None or node is None or node == self.node:
            yield None
            return
        try:
            async with call.far.client(node, call.caller, answer_s=TRANSFER_TIMEOUT_S) as client:
                yield client.about_earlier_files
        except NodeUnreachableError as error:
            raise NodeUnreachableError(describe_unreachable(call.far.unreachable(node, error))) from error
