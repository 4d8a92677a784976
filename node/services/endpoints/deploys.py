"""Deploy and plan, and upload what a deploy needs: `/v1/deploys`, `/v1/plan`, `/v1/blobs`, `/v1/builds`."""

import contextlib
import re
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgspec

from node.api.caller import Caller
from node.api.permissions import DEPLOYER, VIEWER, Permission, Scope
from node.api.query_param_types import BuildQuery, SpecsQuery
from node.api.routing import BLOB_BYTES_MAX, BUILD_BYTES_MAX, WRITE_ERRORS, BodyKind, Call, NoBody, NoQuery, route
from node.api.streaming_responses import NDJSON, error_line, lines_response
from node.cluster.endpoints.secrets import check_secrets, forward_to_member
from node.cluster.secrets import SecretControl
from node.services.deploys.executor import Deploys
from node.services.deploys.uploads import Uploads
from node.services.endpoints.build_request import BUILD_MEDIA_TYPES, project_of_build, read_build_request
from node.services.endpoints.deploy_request import SPECS_MEDIA, DeployRequestReader, SentDeploy
from node.services.host_access_policy import check_confined
from node.services.previews.data import RemotePlan
from node.services.queries import ServiceQueries
from node.workloads.endpoints.registries import RegistryEndpoints
from node.workloads.images.deploy_pinning import Deployer
from orca.client.api import NodeClient
from orca.client.restores import PLAN_TIMEOUT_S, RestoreClient
from orca.errors import (
    ConflictError,
    ConsentRequiredError,
    InvalidRequestError,
    InvalidSpecError,
    NotFoundError,
    OrcaError,
    PayloadTooLargeError,
    QuotaExceededError,
    RuntimeFailedError,
    RuntimeUnavailableError,
    StoreFullError,
    UnsupportedMediaTypeError,
)
from orca.http import Response, StreamResponse
from orca.model.deploys.plans import PlanReply
from orca.model.deploys.requests import ChangeReply, DeployRequest
from orca.model.deploys.tickets import TicketReply
from orca.model.ids import BlobDigest, NodeId, ProjectName, display_name
from orca.model.images.build import ContextClaim, ContextListing
from orca.model.images.build_request import ImageBuild
from orca.model.restores.views import RestorePlan, RestoreRequest
from orca.model.sources.variables import ProjectVariables, SetVariablesRequest
from orca.model.spec.service import blobs_of

_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}")
_Errors = tuple[type[OrcaError], ...]
_SPECS: Final[_Errors] = (InvalidSpecError, ConflictError, QuotaExceededError, *WRITE_ERRORS)
_route: Final = partial(route, tag="deploys", variables={"digest": "`sha256:` and 64 hex digits"})


@dataclass(frozen=True)
class DeployEndpoints:
    """`repository_reader` returns the node that has to search the backup repository; None for this one."""

    deploys: Deploys
    uploads: Uploads
    registries: RegistryEndpoints
    repository_reader: Callable[[], NodeId | None]
    secrets: SecretControl
    requests: DeployRequestReader
    queries: ServiceQueries

    @_route(
        "POST",
        "/v1/deploy-tickets",
        Permission(DEPLOYER, Scope.SHARED, action="put_services"),
        summary="Mark the start of a deploy, so that it cannot overwrite one that starts later",
        errors=WRITE_ERRORS,
    )
    async def begin_deploy(self, call: Call[NoQuery, NoBody]) -> TicketReply:
        return TicketReply(ticket=await self.deploys.begin_deploy())

    @_route(
        "POST",
        "/v1/deploys",
        Permission(DEPLOYER, Scope.SPECS, action="put_services"),
        summary="Deploy services atomically; responds once committed, before the rollout",
        status=202,
        body=BodyKind.RAW,
        request=DeployRequest,
        body_media=SPECS_MEDIA,
        errors=(*_SPECS, ConsentRequiredError),
    )
    async def deploy(self, call: Call[SpecsQuery, NoBody]) -> ChangeReply:
        """Blobs embedded in a service file are stored before its specs."""
        request, blobs, file_warnings = await self._read(call)
        call.subject = ", ".join(display_name(spec.id) for spec in request.specs[:5])
        await self.check_access(call, request)
        for digest, content in blobs.items():
            if not self.uploads.has_blob(digest):
                await self.uploads.put_blob(digest, _Once(content))
        reply = await self._deploy_with_variables(call, request)
        return msgspec.structs.replace(reply, warnings=(*file_warnings, *reply.warnings))

    async def _deploy_with_variables(self, call: Call[SpecsQuery, NoBody], request: DeployRequest) -> ChangeReply:
        deployer = Deployer(deployer_projects(call.caller, request), partial(self.registries.store_login, call))
        if not request.variables or not self.secrets.sealers():
            return await self.deploys.deploy(request, by=call.author, deployer=deployer, remote=self._remote(call))

        # A worker cannot encrypt the variables, so a member stores them once the deploy is accepted.
        plain = msgspec.structs.replace(request, variables={})
        reply = await self.deploys.deploy(plain, by=call.author, deployer=deployer, remote=self._remote(call))
        try:
            await forward_to_member(call, self.secrets, partial(_store_variables, request.variables))
        except OrcaError as error:
            warning = f"the variables were not stored, so deploy again before the next push: {error.message}"
            return msgspec.structs.replace(reply, warnings=(*reply.warnings, warning))
        return reply

    @_route(
        "POST",
        "/v1/plan",
        Permission(VIEWER, Scope.SPECS),
        summary="Preview a deploy without changing anything",
        body=BodyKind.RAW,
        request=DeployRequest,
        body_media=SPECS_MEDIA,
        errors=_SPECS,
    )
    async def plan(self, call: Call[SpecsQuery, NoBody]) -> PlanReply:
        request, _, file_warnings = await self._read(call)
        plan = await self.plan_as(call, request)
        return msgspec.structs.replace(plan, warnings=(*file_warnings, *plan.warnings))

    async def _read(self, call: Call[SpecsQuery, NoBody]) -> SentDeploy:
        """Return the request. Raises ConflictError for the edit of a service that has changed since it was exported."""
        service, exported = call.query.service, call.query.revision
        if (service is None) != (exported is None):
            raise InvalidRequestError("the query parameters 'service' and 'revision' need each other")
        if service is not None and (present := self.queries.service(service).service.revision) != exported:
            raise ConflictError(
                f"{display_name(service)} has changed from revision {exported} to {present} since this edit began; "
                "nothing was changed",
                hint="copy your changes, and edit the present revision",
            )
        return await self.requests.read(call)

    async def plan_as(self, call: Call[Any, Any], request: DeployRequest) -> PlanReply:
        """Plan `request` with the rights of the caller."""
        await self.check_access(call, request)
        return await self.deploys.plan(
            request,
            deployer=Deployer(deployer_projects(call.caller, request)),
            may_compare_secrets=call.caller.has_role(DEPLOYER),
        )

    async def deploy_derived(self, call: Call[Any, Any], request: DeployRequest) -> ChangeReply:
        """Deploy specs that this node has derived from stored ones, with the rights of the caller."""
        await self.check_access(call, request)
        for spec in request.specs:
            for digest in blobs_of(spec):
                await self.uploads.fetch_blob(digest)
        deployer = Deployer(deployer_projects(call.caller, request))
        return await self.deploys.deploy(request, by=call.author, deployer=deployer, remote=self._remote(call))

    async def check_access(self, call: Call[Any, Any], request: DeployRequest) -> None:
        """Raise OrcaError unless the caller may deploy `request`."""
        caller = call.caller
        source = None if request.copy is None else request.copy.source
        for project in dict.fromkeys(spec.project for spec in request.specs):
            caller.check_deploy(project, source)
        if caller.projects:  # what a preview does not get needs no permission
            confined, entry, _ = await self.deploys.prepare(request)
            # Whoever changes a preview's restrictions or lifetime decides about the source's data.
            if entry is not None:
                caller.check_project(entry.source)
            for spec in confined.specs:
                check_confined(caller, spec)
        check_secrets(caller, request.secrets)
        if others := request.variables.keys() - {spec.project for spec in request.specs}:
            raise InvalidRequestError(f"`variables` names project {min(others)[:80]!r}, which has no spec here")

    def _remote(self, call: Call[Any, Any]) -> RemotePlan | None:
        if (far := call.far) is None or (node := self.repository_reader()) is None:
            return None

        async def plan(project: ProjectName, request: RestoreRequest) -> RestorePlan:
            async with far.client(node, call.caller, answer_s=PLAN_TIMEOUT_S) as client:
                return await RestoreClient(client).plan(project, request)

        return plan

    @_route(
        "PUT",
        "/v1/blobs/{digest}",
        Permission(DEPLOYER, Scope.SHARED, action="put_blob"),
        summary="Upload a blob under its digest",
        status=201,
        body=BodyKind.RAW,
        body_media=("application/octet-stream",),
        body_bytes_max=BLOB_BYTES_MAX,
        errors=(PayloadTooLargeError, StoreFullError),
        reply_media="",
        other_statuses={200: "The blob already existed"},
    )
    async def put_blob(self, call: Call[NoQuery, NoBody]) -> Response:
        is_new = await self.uploads.put_blob(_digest(call), call.request.chunks(BLOB_BYTES_MAX))
        return Response(status=201 if is_new else 200)

    @_route(
        "HEAD",
        "/v1/blobs/{digest}",
        Permission(DEPLOYER, Scope.SHARED),
        summary="Check whether the node has a blob",
        errors=(NotFoundError,),
        reply_media="",
    )
    async def find_blob(self, call: Call[NoQuery, NoBody]) -> Response:
        digest = _digest(call)
        if not self.uploads.has_blob(digest):
            raise NotFoundError(f"blob {digest} not found on this node")
        return Response()

    @_route(
        "POST",
        "/v1/build-contexts",
        Permission(DEPLOYER, Scope.SPECS),
        summary="Find out which files of a build context the node still has from the last build",
        errors=(RuntimeFailedError, RuntimeUnavailableError),
    )
    async def claim_context(self, call: Call[NoQuery, ContextListing]) -> ContextClaim:
        project = project_of_build(call.caller, call.body.project, call.body.tag)
        return await self.uploads.claim_context(msgspec.structs.replace(call.body, project=project))

    @_route(
        "POST",
        "/v1/builds",
        Permission(DEPLOYER, Scope.SPECS, action="build_image", is_audited_here=True),
        summary="Build an image from a tar archive; the last line contains `image` or `error`",
        reply_media=NDJSON,
        body=BodyKind.RAW,
        body_media=BUILD_MEDIA_TYPES,
        body_bytes_max=BUILD_BYTES_MAX,
        errors=(RuntimeFailedError, RuntimeUnavailableError, PayloadTooLargeError, UnsupportedMediaTypeError),
    )
    async def build_image(self, call: Call[BuildQuery, NoBody]) -> StreamResponse:
        """Stream the build output, then the image name or the error."""
        order, tar = await read_build_request(call)
        return lines_response(self._build(tar, order))

    @contextlib.asynccontextmanager
    async def _build(self, tar: AsyncIterator[bytes], order: ImageBuild) -> AsyncGenerator[AsyncIterator[bytes]]:
        async with (
            self.uploads.build(tar, order) as lines,
            aclosing(_build_lines(lines, order.tag)) as pieces,
        ):
            yield pieces


async def _store_variables(wanted: Mapping[ProjectName, ProjectVariables], member: NodeClient) -> None:
    for project, variables in wanted.items():
        if (await member.about_sources.variables(project)).variables != variables:
            await member.about_sources.set_variables(project, SetVariablesRequest(variables=variables))


def deployer_projects(caller: Caller, request: DeployRequest) -> tuple[ProjectName, ...]:
    """Return the projects of `caller` once `request`, which may start a preview, is deployed; empty for all."""
    if not caller.projects:
        return ()
    deployed = (spec.project for spec in request.specs if caller.can_access(spec.project))
    return tuple(dict.fromkeys((*caller.visible_projects, *deployed)))


async def _build_lines(lines: AsyncIterator[str], tag: str) -> AsyncGenerator[bytes]:
    try:
        async for line in lines:
            yield msgspec.json.encode({"line": line}) + b"\n"
    except OrcaError as error:
        yield error_line(error)
    else:
        yield msgspec.json.encode({"image": tag}) + b"\n"


def _digest(call: Call[Any, Any]) -> BlobDigest:
    text = call.path["digest"]
    if _DIGEST.fullmatch(text) is None:
        raise InvalidRequestError(f"invalid digest {text[:80]!r}: must be sha256: followed by 64 lower-case hex digits")
    return BlobDigest(text)


class _Once(AsyncIterator[bytes]):
    """An iterator that yields one chunk."""

    def __init__(self, content: bytes) -> None:
        self._content: bytes | None = content

    async def __anext__(self) -> bytes:
        content, self._content = self._content, None
        if content is None:
            raise StopAsyncIteration
        return content
