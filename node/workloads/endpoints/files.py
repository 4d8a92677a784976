"""Copy files to and from a replica on any node: `/v1/allocations/{id}/files`."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.api.peer_client import describe_unreachable
from node.api.permissions import DEPLOYER, Permission, Scope
from node.api.query_param_types import FilesQuery
from node.api.routing import RUNTIME_ERRORS, BodyKind, Call, NoBody, check_content_type, route
from node.runtime.docker.container.files import ContainerFiles
from node.workloads.cluster_logs_exec import ClusterReplicas
from node.workloads.replica_selector import PlacedReplica
from orca.client.replica_files import ReplicaFileCalls
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.errors import InvalidRequestError, NodeUnreachableError, NotAvailableError, UnsupportedMediaTypeError
from orca.http import Response, StreamResponse
from orca.model.ids import AllocationId, display_name
from orca.model.replicas.paths import TAR, UNCONFIRMED_HEADER, ReplicaPath

UPLOAD_BYTES_MAX: Final = 2**40
_ERRORS: Final = (*RUNTIME_ERRORS, NodeUnreachableError, NotAvailableError)
_route: Final = partial(route, tag="allocations", variables={"id": "the allocation ID"})


@dataclass(frozen=True)
class FileEndpoints:
    """Endpoints behind `orca cp`. They require the same role as exec. `local` is None on a node without Docker."""

    replicas: ClusterReplicas
    local: ContainerFiles | None

    @_route(
        "GET",
        "/v1/allocations/{id}/files/stat",
        Permission(DEPLOYER, Scope.LOOKUP),
        summary="Show what is at a path in a replica",
        errors=_ERRORS,
    )
    async def stat_path(self, call: Call[FilesQuery, NoBody]) -> ReplicaPath:
        replica = self._replica(call)
        async with self._files(call, replica) as files:
            return await files.stat(replica.allocation, call.query.path)

    @_route(
        "GET",
        "/v1/allocations/{id}/files",
        Permission(DEPLOYER, Scope.LOOKUP, action="copy_from", is_audited_here=True),
        summary="Download a file or directory of a replica as a tar archive",
        reply_media=TAR,
        errors=_ERRORS,
    )
    async def download_files(self, call: Call[FilesQuery, NoBody]) -> StreamResponse:
        content = self._read(call, self._replica(call))
        return StreamResponse(headers=(("content-type", TAR), ("cache-control", "no-store")), content=content)

    @_route(
        "PUT",
        "/v1/allocations/{id}/files",
        Permission(DEPLOYER, Scope.LOOKUP, action="copy_to", is_audited_here=True),
        summary="Extract a tar archive into a directory of a replica",
        reply_media="",
        body=BodyKind.RAW,
        body_media=(TAR,),
        errors=(*_ERRORS, UnsupportedMediaTypeError),
    )
    async def upload_files(self, call: Call[FilesQuery, NoBody]) -> Response:
        check_content_type(call.request, (TAR,))
        replica = self._replica(call)
        writes = self.replicas.begin_writes(replica)
        tar = call.request.chunks(UPLOAD_BYTES_MAX)
        async with self._files(call, replica) as files:
            if isinstance(files, ReplicaFileCalls):  # the replica's own node confirms the files
                warning = await files.write(replica.allocation, call.query.path, tar)
            else:
                await files.write(replica.allocation, call.query.path, tar)
                warning = await writes.finish()
        return Response(headers=((UNCONFIRMED_HEADER, warning),) if warning else ())

    def _replica(self, call: Call[FilesQuery, NoBody]) -> PlacedReplica:
        replica = self.replicas.to_enter(call.caller, AllocationId(call.path["id"]))
        call.subject = f"{display_name(replica.service)}.{replica.slot + 1}: {call.query.path}"
        return replica

    @asynccontextmanager
    async def _read(
        self, call: Call[FilesQuery, NoBody], replica: PlacedReplica
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        async with self._files(call, replica) as files, files.read(replica.allocation, call.query.path) as chunks:
            yield chunks

    @asynccontextmanager
    async def _files(
        self, call: Call[FilesQuery, NoBody], replica: PlacedReplica
    ) -> AsyncGenerator[ContainerFiles | ReplicaFileCalls]:
        if call.far is not None and self.replicas.by_other_node([replica]):
            try:
                async with call.far.client(replica.node, call.caller, answer_s=TRANSFER_TIMEOUT_S) as client:
                    yield client.about_files
            except NodeUnreachableError as error:
                raise NodeUnreachableError(describe_unreachable(call.far.unreachable(replica.node, error))) from error
        elif self.local is None:
            raise InvalidRequestError(f"replica {replica.allocation} is not a container, so it has no files to copy")
        else:
            yield self.local
