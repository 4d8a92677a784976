"""The full API client, with one method per endpoint."""

import base64
import contextlib
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, aclosing
from typing import Final
from urllib.parse import quote

import msgspec

from orca.client.alerts import AlertCalls
from orca.client.backups import BackupCalls
from orca.client.call_group import JSON_HEADERS, CallGroup, open_stream
from orca.client.compose_projects import ComposeProjectCalls
from orca.client.credentials import NO_CREDENTIALS, Credentials
from orca.client.earlier_files import EarlierFileCalls
from orca.client.exec_channel_interface import ExecChannel
from orca.client.liveness import watched
from orca.client.node_discovery import NodeAddress
from orca.client.public_address import PublicAddressCalls
from orca.client.reads import NodeReads, Query, service_path, target_of
from orca.client.registries import RegistryCalls
from orca.client.replica_files import ReplicaFileCalls
from orca.client.retrying_caller import Caller
from orca.client.shared_domains import DomainCalls
from orca.client.sources import SourceCalls
from orca.client.sso import SsoCalls
from orca.client.typed_streams import Guarded, build_lines, events, line_items, log_records, sse_items
from orca.client.volumes import VolumeCalls
from orca.client.webhooks import WebhookCalls
from orca.errors import InvalidRequestError
from orca.http import Connect, Headers, HttpStream
from orca.model.access.api_tokens_and_audit import ApiTokenView, CreateApiTokenRequest
from orca.model.access.join_tokens_and_cas import (
    AuthoritiesReply,
    CreateTokenRequest,
    LeaveNodeRequest,
    LeaveReply,
    NodeRemoval,
    TokenReply,
)
from orca.model.access.sessions import LoginCodeReply
from orca.model.alerts.incident_report import AccountUpdate
from orca.model.deploys.locks import LockRequest, LocksReply
from orca.model.deploys.plans import PlanReply
from orca.model.deploys.removal import RemovalRequest
from orca.model.deploys.requests import (
    ChangeReply,
    ChangeRequest,
    DeployRequest,
    RestartRequest,
    RollbackRequest,
    ScaleRequest,
)
from orca.model.deploys.tickets import TICKET_HEADER, TicketReply
from orca.model.events import NodeEvent
from orca.model.ids import AllocationId, BlobDigest, ProjectName, RequestId, SecretId, ServiceId, SpecRevision, TokenId
from orca.model.images.build import BUILD_MEDIA, BUILD_PROJECT_HEADER, CLAIM_HEADER, ContextClaim, ContextListing
from orca.model.images.build_request import ImageBuild
from orca.model.images.registry_credentials import BUILD_LOGINS_HEADER
from orca.model.ingress.certificates import CertificatesReply, UseIssuerRequest
from orca.model.ingress.routes import MaintenanceRequest
from orca.model.monitoring.doctor import DoctorReply
from orca.model.monitoring.views import LogRecord
from orca.model.nodes.loss import NodeLossReply
from orca.model.nodes.members import GossipReply, KeysReply, RotateRequest, UserEventRequest
from orca.model.nodes.placement import CordonRequest, DrainRequest, LabelRequest, NodeCareReply, UndrainRequest
from orca.model.nodes.quorum import QuorumReply, RecoverRequest
from orca.model.nodes.rebalancing import RebalanceReply, RebalanceRequest
from orca.model.observation import NodeSilence
from orca.model.postgres import SwitchoverReply, SwitchoverRequest
from orca.model.projects.quotas import QuotaRequest, QuotasReply
from orca.model.projects.views import ActionPlan
from orca.model.secrets.views import DataKeyReply, SecretsChangeReply, SetSecretsRequest
from orca.model.services.views import ServicesReply
from orca.model.spec.service import without_reservation
from orca.model.units import WallMs
from orca.model.updates.following import ApplyImagesRequest, UpdatesReply
from orca.model.updates.progress import UpdateView
from orca.release import USER_AGENT, version_numbers

BLOB_TIMEOUT_S: Final = 300.0
ROTATION_TIMEOUT_S: Final = 90.0
RECOVERY_TIMEOUT_S: Final = 60.0
LEAVE_TIMEOUT_S: Final = 120.0
DOCTOR_TIMEOUT_S: Final = 30.0
_NODE_LOSS_TIMEOUT_S: Final = 300.0


def fresh_request_id() -> RequestId:
    """Return a unique request ID (80 random bits)."""
    return RequestId(secrets.token_hex(10))


@contextlib.asynccontextmanager
async def open_client(
    address: NodeAddress,
    *,
    timeout_s: float = 30.0,
    new_request_id: Callable[[], RequestId] = fresh_request_id,
    credentials: Credentials = NO_CREDENTIALS,
) -> AsyncGenerator[NodeClient]:
    """Open a client for `address`. It connects on the first call, so opening never fails."""
    client = NodeClient(address, timeout_s=timeout_s, new_request_id=new_request_id, credentials=credentials)
    try:
        yield client
    finally:
        await client.aclose()


class NodeClient(NodeReads, CallGroup):
    """Client for a node's whole API. Methods raise the node's errors, or `NodeUnreachableError`.

    `timeout_s` limits each attempt. `connect` overrides how connections are opened. Tasks may share a client.
    """

    def __init__(
        self,
        address: NodeAddress,
        *,
        timeout_s: float = 30.0,
        new_request_id: Callable[[], RequestId] = fresh_request_id,
        credentials: Credentials = NO_CREDENTIALS,
        connect: Connect | None = None,
    ) -> None:
        plain = connect or credentials.connector(address)
        self._connect = connect or watched(plain, address.authority)
        self._headers = (*credentials.headers, USER_AGENT)
        caller = Caller(address, timeout_s, connect=plain, headers=self._headers, connect_stream=self._connect)
        NodeReads.__init__(self, address, caller)
        CallGroup.__init__(self, caller, new_request_id)
        self.about_sso = SsoCalls(caller, new_request_id)
        self.about_alerts = AlertCalls(caller, new_request_id)
        self.about_webhooks = WebhookCalls(caller, new_request_id)
        self.about_address = PublicAddressCalls(caller, new_request_id)
        self.about_domains = DomainCalls(caller, new_request_id)
        self.about_registries = RegistryCalls(caller, new_request_id)
        self.about_backups = BackupCalls(address, caller, new_request_id)
        self.about_compose = ComposeProjectCalls(caller)
        self.about_earlier_files = EarlierFileCalls(address, caller)
        self.about_files = ReplicaFileCalls(address, caller)
        self.about_sources = SourceCalls(caller, new_request_id)
        self.about_volumes = VolumeCalls(address, caller, new_request_id)

    async def aclose(self) -> None:
        """Close idle connections."""
        await self._caller.aclose()

    # Changes

    async def begin_deploy(self) -> int:
        """Return the ticket of a deploy that starts now."""
        reply = await self._call("POST", "/v1/deploy-tickets", TicketReply)
        return reply.ticket

    async def deploy(self, request: DeployRequest) -> ChangeReply:
        """Deploy specs. A missing `request_id` is filled in."""
        return await self._post_specs("/v1/deploys", self._with_request_id(request), ChangeReply, is_write=True)

    async def plan(self, request: DeployRequest) -> PlanReply:
        """Return what `deploy` would change."""
        return await self._post_specs("/v1/plan", request, PlanReply, is_write=False)

    async def create_login_code(self) -> LoginCodeReply:
        """Return a one-time code that signs a browser in to this node's dashboard as the caller."""
        return await self._call("POST", "/v1/login-codes", LoginCodeReply, is_write=True)

    async def scale(self, service: ServiceId, replicas: int) -> ChangeReply:
        """Set the replica count."""
        return await self._write("POST", service_path(service, "/scale"), ChangeReply, ScaleRequest(replicas=replicas))

    async def stop(self, service: ServiceId) -> ChangeReply:
        """Stop all replicas but keep the service."""
        return await self._change(service, "/stop")

    async def start(self, service: ServiceId) -> ChangeReply:
        """Start a stopped service."""
        return await self._change(service, "/start")

    async def accept_empty(self, service: ServiceId) -> ChangeReply:
        """Discard a service's lost volumes and start it."""
        return await self._change(service, "/accept-empty")

    async def restart(self, service: ServiceId, *, is_fresh: bool = False) -> ChangeReply:
        """Restart all replicas. Fresh ones get new containers, and so start from the image alone."""
        return await self._write(
            "POST", service_path(service, "/restart"), ChangeReply, RestartRequest(is_fresh=is_fresh)
        )

    async def promote(self, service: ServiceId) -> ChangeReply:
        """Promote the canary or green revision."""
        return await self._change(service, "/promote")

    async def switch_over(self, service: ServiceId, request: SwitchoverRequest) -> SwitchoverReply:
        """Ask for another primary of a replicated database."""
        return await self._write("POST", service_path(service, "/switchover"), SwitchoverReply, request)

    async def switch_project(self, project: ProjectName, request: SwitchoverRequest) -> SwitchoverReply:
        """Ask for another owner of a project that fails over."""
        return await self._write("POST", f"/v1/projects/{quote(project, safe='')}/switchover", SwitchoverReply, request)

    async def pause(self, service: ServiceId) -> ChangeReply:
        """Pause the rollout."""
        return await self._change(service, "/pause")

    async def resume(self, service: ServiceId) -> ChangeReply:
        """Resume the rollout."""
        return await self._change(service, "/resume")

    async def begin_maintenance(self, service: ServiceId, message: str = "") -> ChangeReply:
        """Serve a maintenance page with `message`."""
        request = MaintenanceRequest(message=message)
        return await self._write("POST", service_path(service, "/maintenance/begin"), ChangeReply, request)

    async def end_maintenance(self, service: ServiceId) -> ChangeReply:
        """End maintenance mode."""
        return await self._change(service, "/maintenance/end")

    async def rollback(self, service: ServiceId, revision: SpecRevision | None = None) -> ChangeReply:
        """Roll back to `revision`, by default the previous one."""
        request = RollbackRequest(revision=revision)
        return await self._write("POST", service_path(service, "/rollback"), ChangeReply, request)

    async def plan_rollback(self, service: ServiceId, revision: SpecRevision | None = None) -> ActionPlan:
        """Return what `rollback` would do."""
        query = "" if revision is None else f"?revision={revision}"
        return await self._call("GET", service_path(service, f"/rollback/plan{query}"), ActionPlan)

    async def rollback_project(self, project: ProjectName) -> ChangeReply:
        """Undo the last deploy of `project`, for all of its services or none."""
        return await self._write(
            "POST", f"/v1/projects/{quote(project, safe='')}/rollback", ChangeReply, ChangeRequest()
        )

    async def plan_project_rollback(self, project: ProjectName) -> ActionPlan:
        """Return what `rollback_project` would do."""
        return await self._action_plan(project, "rollback/plan")

    async def plan_project_switchover(self, project: ProjectName, request: SwitchoverRequest) -> ActionPlan:
        """Return what `switch_project` would do."""
        target = "" if request.to is None else f"&to={quote(request.to, safe='')}"
        return await self._action_plan(project, f"switchover/plan?accept_loss={request.accept_loss:d}{target}")

    async def _action_plan(self, project: ProjectName, suffix: str) -> ActionPlan:
        return await self._call("GET", f"/v1/projects/{quote(project, safe='')}/{suffix}", ActionPlan)

    async def remove(self, service: ServiceId) -> ChangeReply:
        """Remove the service and its replicas."""
        return await self._write("DELETE", service_path(service), ChangeReply)

    async def remove_together(self, request: RemovalRequest) -> ChangeReply:
        """Remove several services, or a project, atomically."""
        return await self._write("POST", "/v1/removals", ChangeReply, request)

    async def set_secrets(
        self, values: Mapping[SecretId, bytes], *, request_id: RequestId | None = None
    ) -> SecretsChangeReply:
        """Set secrets atomically. Setting an unchanged value has no effect."""
        request = SetSecretsRequest(values=dict(values), request_id=request_id)
        return await self._write("PUT", "/v1/secrets", SecretsChangeReply, request)

    async def remove_secret(self, secret: SecretId) -> SecretsChangeReply:
        """Remove a secret that no service uses."""
        return await self._write("DELETE", target_of("/v1/secrets", (("id", secret),)), SecretsChangeReply)

    async def latest_update(self, project: str) -> UpdateView:
        """Return the latest update of a project."""
        return await self._call("GET", f"/v1/projects/{quote(project, safe='')}/update", UpdateView)

    async def followed_images(self, project: str | None = None) -> UpdatesReply:
        """Return the images that one project follows, or that all do."""
        return await self._get(target_of("/v1/updates", (("project", project),)), UpdatesReply)

    async def check_images(self, project: str) -> UpdatesReply:
        """Ask the registries for new images now. That can include a pull."""
        target = f"/v1/projects/{quote(project, safe='')}/updates/check"
        return await self._write("POST", target, UpdatesReply, ChangeRequest(), timeout_s=600.0)

    async def apply_images(self, project: str, request: ApplyImagesRequest) -> ChangeReply:
        """Begin an update to the pending images."""
        return await self._write("POST", f"/v1/projects/{quote(project, safe='')}/updates/apply", ChangeReply, request)

    async def skip_images(self, project: str, request: ChangeRequest) -> UpdatesReply:
        """Refuse the pending images."""
        return await self._write("POST", f"/v1/projects/{quote(project, safe='')}/updates/skip", UpdatesReply, request)

    async def acquire_lock(self, request: LockRequest) -> LocksReply:
        """Acquire a deploy lock. A missing `request_id` is filled in."""
        return await self._write("POST", "/v1/locks", LocksReply, request)

    async def release_lock(self, project: ProjectName, lock: str = "") -> LocksReply:
        """Release the deploy lock of `project`; with `lock`, only if it has that ID."""
        target = target_of(f"/v1/locks/{quote(project, safe='')}", (("id", lock or None),))
        return await self._write("DELETE", target, LocksReply)

    async def set_quota(self, project: ProjectName, request: QuotaRequest) -> QuotasReply:
        """Set a project's quota. A missing `request_id` is filled in."""
        return await self._write("POST", f"/v1/quotas/{quote(project, safe='')}", QuotasReply, request)

    async def remove_quota(self, project: ProjectName) -> QuotasReply:
        """Remove a project's quota."""
        return await self._write("DELETE", f"/v1/quotas/{quote(project, safe='')}", QuotasReply)

    async def rebalance(self, request: RebalanceRequest) -> RebalanceReply:
        """Return the planned moves and optionally change the rebalancing mode."""
        return await self._write("POST", "/v1/rebalance", RebalanceReply, request)

    async def rotate_data_key(self) -> DataKeyReply:
        """Re-encrypt all secrets with a new data key. The time depends on their number."""
        return await self._call("POST", "/v1/secrets/rotate", DataKeyReply, timeout_s=ROTATION_TIMEOUT_S)

    async def doctor(self) -> DoctorReply:
        """Check all nodes. Takes as long as the slowest node, up to a few seconds."""
        return await self._call("GET", "/v1/doctor", DoctorReply, timeout_s=DOCTOR_TIMEOUT_S)

    async def node_loss(self, node: str = "") -> NodeLossReply:
        """Predict what would happen if `node` were lost; by default, each node in turn."""
        target = target_of("/v1/doctor/if-lost", (("node", node or None),))
        return await self._call("GET", target, NodeLossReply, timeout_s=_NODE_LOSS_TIMEOUT_S)

    async def pause_gossip(self, *, is_paused: bool) -> GossipReply:
        """Pause or resume state exchange on the connected node."""
        return await self._call("POST", "/v1/gossip/pause" if is_paused else "/v1/gossip/resume", GossipReply)

    # Membership and trust

    async def create_token(self, request: CreateTokenRequest) -> TokenReply:
        """Create a join token. Not idempotent: each attempt creates another one."""
        return await self._call("POST", "/v1/tokens", TokenReply, request, is_write=True)

    async def revoke_token(self, token: TokenId) -> None:
        """Revoke a join token."""
        await self._caller.call("DELETE", f"/v1/tokens/{quote(token, safe='')}")

    async def use_issuer(self, request: UseIssuerRequest) -> CertificatesReply:
        """Set the ACME CA. A missing `request_id` is filled in."""
        return await self._write("PUT", "/v1/certificates/issuer", CertificatesReply, request)

    async def renew_certificate(self, domain: str) -> CertificatesReply:
        """Order a certificate now."""
        return await self._call("POST", f"/v1/certificates/{quote(domain, safe='')}/renew", CertificatesReply)

    async def remove_node(self, node: str, *, force: bool) -> NodeRemoval:
        """Permanently remove a node, by name or ID."""
        target = target_of(f"/v1/nodes/{quote(node, safe='')}", (("force", force or None),))
        return await self._call("DELETE", target, NodeRemoval)

    async def care_for(
        self, node: str, verb: str, request: LabelRequest | CordonRequest | DrainRequest | UndrainRequest
    ) -> NodeCareReply:
        """Apply `verb` (`label`, `cordon`, `drain`, `undrain`) to a node. A missing `request_id` is filled in."""
        return await self._write("POST", f"/v1/nodes/{quote(node, safe='')}/{verb}", NodeCareReply, request)

    async def plan_drain(self, node: str, *, with_volumes: bool = False) -> ActionPlan:
        """Return what a drain of `node` would do."""
        path = f"/v1/nodes/{quote(node, safe='')}/drain/plan?with_volumes={with_volumes:d}"
        return await self._call("GET", path, ActionPlan)

    async def leave(self, *, force: bool) -> LeaveReply:
        """Make the connected node leave its cluster. Waits until it has been replaced as a voter."""
        request = LeaveNodeRequest(force=force)
        return await self._call("POST", "/v1/leave", LeaveReply, request, is_write=True, timeout_s=LEAVE_TIMEOUT_S)

    async def rotate_authority(self, *, of_ingress: bool = False) -> AuthoritiesReply:
        """Start rotating the cluster CA, or the ingress CA."""
        target = target_of("/v1/ca/rotate", (("ingress", of_ingress or None),))
        return await self._call("POST", target, AuthoritiesReply)

    # Gossip

    async def rotate_gossip_keys(self, request: RotateRequest) -> KeysReply:
        """Replace the gossip key on all members and wait for the result."""
        target = "/v1/gossip/keys/rotate"
        return await self._call("POST", target, KeysReply, request, is_write=True, timeout_s=ROTATION_TIMEOUT_S)

    async def recover_quorum(self, *, force: bool = False) -> QuorumReply:
        """Force a new Raft group from the connected node."""
        target = "/v1/quorum/recover"
        request = RecoverRequest(force=force)
        return await self._call("POST", target, QuorumReply, request, is_write=True, timeout_s=RECOVERY_TIMEOUT_S)

    async def send_event(self, request: UserEventRequest) -> None:
        """Broadcast a user event to all members."""
        await self._caller.call("POST", "/v1/gossip/events", headers=JSON_HEADERS, body=msgspec.json.encode(request))

    async def create_api_token(self, request: CreateApiTokenRequest) -> ApiTokenView:
        """Register an API token. A missing `request_id` is filled in."""
        return await self._write("POST", "/v1/api-tokens", ApiTokenView, request)

    async def revoke_api_token(self, token: TokenId) -> None:
        """Revoke an API token."""
        target = target_of(f"/v1/api-tokens/{quote(token, safe='')}", (("request_id", self._new_request_id()),))
        await self._caller.call("DELETE", target, is_write=True)

    async def put_blob(self, digest: BlobDigest, content: bytes) -> bool:
        """Upload a blob. Return False if the node already had it."""
        headers = (("content-type", "application/octet-stream"),)
        reply = await self._caller.call(
            "PUT", f"/v1/blobs/{quote(digest, safe=':')}", headers=headers, body=content, timeout_s=BLOB_TIMEOUT_S
        )
        return reply.status == 201

    async def stream_blob(self, digest: BlobDigest, chunks: AsyncIterator[bytes]) -> None:
        """Upload a blob that is not in memory."""
        headers = (("content-type", "application/octet-stream"),)
        target = f"/v1/blobs/{quote(digest, safe=':')}"
        async with open_stream(self._caller, "PUT", target, headers, chunks, timeout_s=BLOB_TIMEOUT_S):
            pass

    # Streams

    @contextlib.asynccontextmanager
    async def watch_services(
        self, services: tuple[ServiceId, ...] = ()
    ) -> AsyncGenerator[AsyncIterator[ServicesReply]]:
        """Stream the named services (default: all) now and after each change, at most about ten times per second."""
        target = target_of("/v1/watch", tuple(("service", service) for service in services))
        async with (
            self._open(target, "text/event-stream") as stream,
            aclosing(sse_items(stream, ServicesReply)) as items,
        ):
            yield self._guarded(items)

    @contextlib.asynccontextmanager
    async def follow_events(
        self,
        *,
        after: int | None = None,
        service: ServiceId | None = None,
        allocation: AllocationId | None = None,
        is_of_cluster: bool = False,
        later: str | None = None,
        told: Callable[[NodeSilence], None] = lambda _: None,
    ) -> AsyncGenerator[AsyncIterator[NodeEvent]]:
        """Stream events after sequence `after`, or starting with a few recent ones.

        With `later`, a cursor from a cluster-wide page, stream the events of all nodes. `told` is called for each node
        that becomes unreachable.
        """
        query: Query = (
            ("after", after),
            ("everywhere", None if later is None else True),
            ("later", later or None),
            ("service", service),
            ("allocation", allocation),
            ("cluster", is_of_cluster or None),
            ("follow", True),
        )
        target = target_of("/v1/events", query)
        async with self._open(target, "text/event-stream") as stream, aclosing(events(stream, told)) as items:
            yield self._guarded(items)

    @contextlib.asynccontextmanager
    async def logs(  # noqa: PLR0913 - one parameter per query parameter
        self,
        *,
        service: ServiceId | None = None,
        allocation: AllocationId | None = None,
        follow: bool = False,
        tail: int | None = None,
        since_ms: WallMs | None = None,
        is_redacted: bool = False,
        is_previous: bool = False,
        search: Query = (),
    ) -> AsyncGenerator[AsyncIterator[LogRecord]]:
        """Stream log lines merged by time. `follow` includes future lines; `is_previous` reads replaced replicas.

        `search` has the parameters of an archive search, such as `(("grep", "error"),)`.
        """
        query: Query = (
            ("service", service),
            ("allocation", allocation),
            ("follow", follow or None),
            ("tail", tail),
            ("since_ms", since_ms),
            ("redacted", is_redacted or None),
            ("previous", is_previous or None),
            *search,
        )
        async with (
            self._open(target_of("/v1/logs", query), "application/x-ndjson") as stream,
            aclosing(log_records(stream)) as items,
        ):
            yield self._guarded(items)

    @contextlib.asynccontextmanager
    async def alert_account(self, alert: str) -> AsyncGenerator[AsyncIterator[AccountUpdate]]:
        """Stream an alert's incident report, then a model's summary of it."""
        async with (
            self._open(target_of("/v1/alerts/account", (("alert", alert),)), "application/x-ndjson") as stream,
            aclosing(line_items(stream, AccountUpdate)) as items,
        ):
            yield self._guarded(items)

    async def claim_context(self, listing: ContextListing) -> ContextClaim:
        """Return which entries of a context the next build must send."""
        return await self._call("POST", "/v1/build-contexts", ContextClaim, listing, timeout_s=BLOB_TIMEOUT_S)

    @contextlib.asynccontextmanager
    async def build(self, tar: AsyncIterator[bytes], request: ImageBuild) -> AsyncGenerator[AsyncIterator[str]]:
        """Build an image from a tar stream and yield the builder's output. The iterator raises if the build fails."""
        query: Query = (
            ("tag", request.tag),
            ("dockerfile", request.dockerfile),
            ("target", request.target),
            *(("arg", f"{key}={value}") for key, value in request.args.items()),
        )
        has_options = bool(request.options.given())
        media = BUILD_MEDIA if has_options else "application/x-tar"
        headers: Headers = (("accept", "application/x-ndjson"), ("content-type", media))
        if request.project is not None:
            headers = (*headers, (BUILD_PROJECT_HEADER, request.project))
        if request.ticket:
            headers = (*headers, (TICKET_HEADER, str(request.ticket)))
        if request.claim:
            headers = (*headers, (CLAIM_HEADER, request.claim))
        if request.logins:
            headers = (*headers, (BUILD_LOGINS_HEADER, base64.b64encode(msgspec.json.encode(request.logins)).decode()))

        async def chunks() -> AsyncGenerator[bytes]:
            if has_options:
                yield msgspec.json.encode(request.options) + b"\n"
            async for chunk in tar:
                yield chunk

        async with (
            aclosing(chunks()) as body,
            open_stream(self._caller, "POST", target_of("/v1/builds", query), headers, body) as stream,
            aclosing(build_lines(stream)) as items,
        ):
            yield self._guarded(items)

    @contextlib.asynccontextmanager
    async def service_blob(self, service: ServiceId, digest: BlobDigest) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream a blob that the current revision of `service` references."""
        async with self._open(service_path(service, f"/blobs/{digest}"), "application/octet-stream") as stream:
            yield self._guarded(stream.chunks(idle_timeout_s=BLOB_TIMEOUT_S))

    def exec(  # noqa: PLR0913 - one parameter per option
        self,
        allocation: AllocationId,
        command: tuple[str, ...],
        *,
        tty: bool = False,
        stdin: bool = False,
        user: str | None = None,
        env: Mapping[str, str] | None = None,
        rows: int = 24,
        columns: int = 80,
    ) -> AbstractAsyncContextManager[ExecChannel]:
        """Run `command` in a replica. Leaving the context closes the session."""
        query: Query = (
            *(("command", part) for part in command),
            ("tty", tty or None),
            ("stdin", stdin or None),
            ("user", user),
            *(("env", f"{key}={value}") for key, value in (env or {}).items()),
            ("rows", rows),
            ("columns", columns),
        )
        target = target_of(f"/v1/allocations/{quote(allocation, safe='')}/exec", query)
        return self._open_channel(target)

    def connect_port(self, allocation: AllocationId, port: int) -> AbstractAsyncContextManager[ExecChannel]:
        """Connect to a replica's port. Received data arrives as stdout."""
        target = f"/v1/allocations/{quote(allocation, safe='')}/ports/{port}"
        return self._open_channel(target)

    # Helpers

    def _open_channel(self, target: str) -> AbstractAsyncContextManager[ExecChannel]:
        from orca.client.exec_websocket import open_exec  # importing trio-websocket takes 40 ms

        return open_exec(self.address, target, connect=self._connect, headers=self._headers)

    async def _post_specs[R: (ChangeReply, PlanReply)](
        self, target: str, request: DeployRequest, reply: type[R], *, is_write: bool
    ) -> R:
        # For a preview, the node may have to search the backup repository. Seeds may have to go to another node.
        timeout_s = None if request.copy is None and not request.seeds else BLOB_TIMEOUT_S
        try:
            return await self._call("POST", target, reply, request, is_write=is_write, timeout_s=timeout_s)
        except InvalidRequestError:
            # A node of 0.7.0 knows no reservation but the limits, and any Compose file with a limit has another.
            specs = tuple(map(without_reservation, request.specs))
            if specs == request.specs or version_numbers((await self.node()).facts.version) >= [0, 8]:
                raise
        request = msgspec.structs.replace(request, specs=specs)
        return await self._call("POST", target, reply, request, is_write=is_write, timeout_s=timeout_s)

    async def _change(self, service: ServiceId, verb: str) -> ChangeReply:
        return await self._write("POST", service_path(service, verb), ChangeReply, ChangeRequest())

    def _open(self, target: str, accept: str) -> AbstractAsyncContextManager[HttpStream]:
        return open_stream(self._caller, "GET", target, (("accept", accept),))

    def _guarded[T](self, items: AsyncIterator[T]) -> AsyncIterator[T]:
        return Guarded(items, self.address)
