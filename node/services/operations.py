"""Deploy and change services. Each change is one Raft command and returns once that is applied."""

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import msgspec
import trio

from consensus.driver import ReplicaDriver
from consensus.scheduler.failover.port_gaps import gaps_on_nodes
from consensus.scheduler.forecast import Forecast, copy_inputs
from consensus.scheduler.placement.architecture import unrunnable_update
from consensus.state.cluster import ClusterState
from consensus.state.commands import (
    BeginMaintenance,
    Command,
    EndMaintenance,
    PauseService,
    PromoteService,
    PutServices,
    RemoveService,
    RestartService,
    ResumeService,
    ScaleService,
    StartService,
    StopService,
)
from consensus.state.commands.deploy_order import BeginDeploy
from consensus.state.commands.previews import PreviewEntry
from consensus.state.commands.services_and_plans import RemoveServices, RollbackProject
from consensus.state.domain_overlaps import overlap_warnings
from consensus.state.handlers.deploy_order import order_conflict, subjects_of
from consensus.state.host_ties import host_tie
from consensus.state.records import RevisionRecord
from consensus.state.releases import next_release, restored_revisions
from consensus.state.traffic_claims import REMEDIATION_ACTOR, NodeClaims, claim_conflict, limited_projects
from node.app_data.restores.sources import SourceFinder
from node.app_data.volumes.api_operations import StorageService
from node.app_data.volumes.bind_planner import StoragePlan
from node.app_data.volumes.rename_warnings import rename_warnings
from node.cluster.replication.blob_replication import BlobReplication
from node.cluster.replication.blob_sharing import BlobSharing
from node.cluster.secrets import SecretControl
from node.cluster.secrets.project_variables import VariableStore
from node.cluster.secrets.spec_encryption import SpecEncryption
from node.core.credential_masking import check_unmasked
from node.core.egress import Egress
from node.core.engine_limits import limit_warnings
from node.core.observed_state_watch import WatchedObservedTable
from node.core.plan_digests import check_plan
from node.core.proposer import Proposer, raise_if_rejected
from node.core.service_lookup import require_service
from node.core.state_freshness import StateReader
from node.ingress.certificates.acme_api_operations import check_public
from node.ingress.certificates.key_pair_validation import check_pairs
from node.network.denied_destinations import check_destinations
from node.services import request_to_command
from node.services.credential_comparison import compare_credentials
from node.services.deploy_warnings import (
    left_behind_warnings,
    leftover_warnings,
    protection_warnings,
    removal_warnings,
    unknown_networks,
)
from node.services.failover_preview import failover_plans
from node.services.host_access_policy import check_nothing_added
from node.services.network_requirements import check_cluster_addresses
from node.services.placement_preview import with_placements
from node.services.previews.data import RemotePlan, with_data
from node.services.previews.preparation import PreparedDeploy, prepare_deploy
from node.services.previews.status import preview_views
from node.services.projects.rollback_plan import rollback_plan
from node.services.restores.undone_warnings import undone_by_deploy, undone_by_rollback
from node.services.settings_files import choose_mounts
from node.services.spec_adaptation import (
    adaptation_notes,
    with_append_only_setting,
    with_held_calls,
    with_relayed_ports,
)
from node.services.updates.beginning import automatic_update_conflict, begin_command, check_rehearsal
from node.services.updates.postgres_images import postgres_warnings
from node.services.updates.progress import queued_view
from node.store.blobs import BlobStore
from node.workloads.images.deploy_pinning import CLUSTER, Deployer
from node.workloads.images.setup import ImageService
from orca.errors import (
    ConflictError,
    ForbiddenError,
    InvalidRequestError,
    NotAvailableError,
)
from orca.model.core_api_view import (
    ChangeReply,
    ChangeRequest,
    DeployRequest,
    ImageBuild,
    RollbackRequest,
    ScaleRequest,
)
from orca.model.ids import (
    BlobDigest,
    NodeId,
    ProjectName,
    RequestId,
    SecretId,
    ServiceId,
    StateRevision,
)
from orca.model.job_derivation import is_run
from orca.model.node import ClosedPort, NodeFacts
from orca.model.plan_view import FailoverPlan, PlanReply, ServicePlan
from orca.model.project_view import ActionPlan, ProjectRollbackRequest
from orca.model.removal import RemovalRequest
from orca.model.roles_and_ca_states import Author
from orca.model.route_view import MaintenanceRequest
from orca.model.spec import ServiceSpec, blobs_of
from orca.model.updates.progress import RehearsalRequest

REPLICAS_MAX = 10_000
CheckPorts = Callable[[Sequence[ServiceSpec]], Awaitable[dict[NodeId, list[ClosedPort]]]]
"""Raises an error for specs that would open a port. Returns the ports that each node's firewall would close."""
_INLINE_SPECS_MAX = 50
"""More specs are validated in a thread, because heartbeats and proxied requests would wait for them."""
_Simple = StopService | StartService | PromoteService | PauseService | ResumeService | EndMaintenance | RemoveService


class ServiceOperations:
    """Validates requests, resolves images and storage, and proposes the command."""

    def __init__(  # noqa: PLR0913 - a deploy touches all of these
        self,
        replica: ReplicaDriver,
        proposer: Proposer,
        reader: StateReader,
        beliefs: WatchedObservedTable,
        *,
        blobs: BlobStore,
        blob_sharing: BlobSharing,
        blob_replication: BlobReplication,
        secrets: SecretControl,
        variables: VariableStore,
        encryption: SpecEncryption,
        images: ImageService,
        storage: StorageService,
        egress: Egress,
        node_claims: Callable[[], NodeClaims],
        check_ports: CheckPorts,
        engine_networks: Callable[[], Awaitable[set[str]]],
        sources: SourceFinder,
    ) -> None:
        self._replica = replica
        self._proposer = proposer
        self._reader = reader
        self._observed = beliefs
        self._blobs = blobs
        self._blob_sharing = blob_sharing
        self._blob_replication = blob_replication
        self._secrets = secrets
        self._variables = variables
        self._encryption = encryption
        self._images = images
        self._storage = storage
        self._egress = egress
        self._node_claims = node_claims
        self.check_ports = check_ports
        self._engine_networks = engine_networks
        self._sources = sources

    async def begin_deploy(self) -> int:
        """Return the ticket of a deploy that starts now."""
        return (await self._proposer.commit(BeginDeploy(at_ms=self._proposer.clock.wall()))).ticket

    def _check_order(self, request: DeployRequest) -> None:
        """Raise ConflictError for a superseded deploy before it has side effects. The state machine checks again."""
        state = self._replica.state
        subjects = subjects_of(request.specs, sorted({spec.project for spec in request.specs}))
        if request.request_id not in state.requests and (reason := order_conflict(state, request.ticket, subjects)):
            raise ConflictError(reason)

    async def prepare(self, request: DeployRequest) -> PreparedDeploy:
        """Confine the specs to their previews, as `plan` and `deploy` do first. Raises OrcaError."""
        if request.rehearsal is not None:
            await self._reader.catch_up()
            check_rehearsal(self._replica.state, request)
        if request.copy is not None:
            await self._reader.catch_up()
        return prepare_deploy(self._replica.state, request, self._proposer.clock.wall())

    async def plan(
        self, request: DeployRequest, *, deployer: Deployer = CLUSTER, may_compare_secrets: bool = True
    ) -> PlanReply:
        """Return what `deploy` would do, without changing anything. Raises InvalidSpecError."""
        prepared = await self.prepare(request)
        request, adapted = await self._adapt(prepared.request, deployer)
        self._check_reach(request.specs, deployer.projects)
        self._check_order(request)
        await self._check_specs(request, lambda _: True)
        await check_destinations(self._egress, request.specs if deployer.projects else ())
        closed_ports = await self.check_ports(request.specs)
        self._check_certificates(request)
        check_cluster_addresses(self._replica.state, request.specs, self._observed.nodes.values())
        comparison = await compare_credentials(self._encryption, request, is_allowed=may_compare_secrets)
        request = msgspec.structs.replace(request, specs=comparison.specs)
        request, warnings = await self._images.resolve(request, deployer, is_plan=True)
        request = self._with_write_protection(request)
        storage = await self._storage.plan(request.specs, request.seeds, is_confined=bool(deployer.projects))
        request, state = msgspec.structs.replace(request, specs=storage.specs), self._storage.preview(storage)
        conflict, notes = self._review_data(request, storage, deployer)
        notes += (*prepared.warnings, *adapted, *await self._review_omissions(request))
        notes += self._port_warnings(request.specs, closed_ports)
        secrets, unknown = self._compare_secrets(request, is_allowed=may_compare_secrets)
        plans = request_to_command.plan_services(state, request, secrets)
        plans, remarks, failover = await self._forecast(state, request, plans, prepared.entry, closed_ports)
        undone = undone_by_deploy(self._replica.state, request.specs)
        notes += (*remarks, *comparison.warnings, *undone)
        return PlanReply(
            observation=self._reader.observation(),
            services=await trio.to_thread.run_sync(lambda: tuple(map(comparison.mask, plans))),
            refusal=conflict or request_to_command.quota_refused(state, request),
            warnings=(*warnings, *notes, *unknown, *(f"the deploy would fail: {one}" for one in storage.missing)),
            failover=failover,
            undone_releases=undone,
        )

    async def _adapt(self, request: DeployRequest, deployer: Deployer) -> tuple[DeployRequest, tuple[str, ...]]:
        """Return the request as this cluster can run it, and warnings about that. The result is yet to be validated."""
        check_unmasked(request.specs)
        request = request_to_command.without_pins(request)
        paths = {one.source for binds in request.host_binds.values() for one in binds if not deployer.projects}
        files = await trio.to_thread.run_sync(lambda: set(filter(os.path.isfile, paths))) if paths else ()
        request, warnings = choose_mounts(self._replica.state, request, files, is_confined=bool(deployer.projects))
        return self._with_relayed_ports(request, deployer), warnings

    def _with_relayed_ports(self, request: DeployRequest, deployer: Deployer) -> DeployRequest:
        state = self._replica.state
        nodes = [facts for facts in self._observed.nodes.values() if not facts.is_witness]
        specs = (with_relayed_ports(state, nodes, spec, is_confined=bool(deployer.projects)) for spec in request.specs)
        return msgspec.structs.replace(request, specs=tuple(specs))

    def _with_write_protection(self, request: DeployRequest) -> DeployRequest:
        """Call this once the images are pinned, because the volume of a Redis may be one that its image declares."""
        source = None if request.copy is None else request.copy.source
        specs = (with_append_only_setting(self._replica.state, spec, source) for spec in request.specs)
        return msgspec.structs.replace(request, specs=with_held_calls(self._replica.state, tuple(specs)))

    async def _review_omissions(self, request: DeployRequest) -> list[str]:
        """Return warnings about services, networks and settings that the files do not define."""
        warnings = [
            *leftover_warnings(self._replica.state, request),
            *protection_warnings(self._replica.state, request.specs),
            *adaptation_notes(self._replica.state, request.specs),
            *limit_warnings(request.specs, self._observed.nodes.values()),
        ]
        if unknown := unknown_networks(self._replica.state, request.specs):
            warnings += (
                f"external network {name} was not found on this node, and no deployed service uses it; check the "
                "name. A node that lacks it creates an empty one"
                for name in sorted(unknown - await self._engine_networks())
            )
        return warnings

    def _nodes_with(self, closed_ports: dict[NodeId, list[ClosedPort]]) -> dict[NodeId, NodeFacts]:
        """Return the facts that the live nodes would report once those ports are closed too."""
        nodes = dict(self._observed.nodes)
        for node in nodes.keys() & closed_ports.keys():
            ports = (*nodes[node].closed_ports, *closed_ports[node])
            nodes[node] = msgspec.structs.replace(nodes[node], closed_ports=ports)
        return nodes

    def _port_warnings(
        self, specs: Sequence[ServiceSpec], closed_ports: dict[NodeId, list[ClosedPort]]
    ) -> tuple[str, ...]:
        gaps = gaps_on_nodes(self._nodes_with(closed_ports).values(), specs)
        return tuple(f"after this deploy, {gap.text}" for gap in gaps)

    async def _forecast(
        self,
        state: ClusterState,
        request: DeployRequest,
        plans: Sequence[ServicePlan],
        preview: PreviewEntry | None,
        closed_ports: dict[NodeId, list[ClosedPort]],
    ) -> tuple[tuple[ServicePlan, ...], tuple[str, ...], tuple[FailoverPlan, ...]]:
        """Return `plans` with their placements, warnings about those, and the changes to failover."""
        command = self._put_command(request, self._proposer.request_id(), Author(actor=""), preview)
        observed = msgspec.structs.replace(self._observed.view(), nodes=self._nodes_with(closed_ports))
        forecast = Forecast(state, observed, command.at_ms)
        placed, warnings = await trio.to_thread.run_sync(with_placements, forecast, command, plans)
        projects = {spec.project for spec in request.specs}
        before, _ = copy_inputs(self._replica.state, self._observed.view())
        failover = await trio.to_thread.run_sync(lambda: tuple(failover_plans(before, forecast.situation(), projects)))
        return placed, warnings, failover

    async def _host_warnings(self, request: DeployRequest) -> tuple[str, ...]:
        """Return the placement warnings of a deploy that creates a service with a tie to its host."""
        state = self._replica.state
        is_tied = any(one.id not in state.services and host_tie(one) for one in request.specs)
        if len(state.nodes) < 2 or not is_tied or request.copy is not None:
            return ()
        return (await self._forecast(state, request, request_to_command.plan_services(state, request), None, {}))[1]

    def _put_command(
        self, request: DeployRequest, request_id: RequestId, by: Author, preview: PreviewEntry | None
    ) -> PutServices:
        state = self._replica.state
        command = request_to_command.put_command(request, request_id, by, self._proposer.clock.wall(), state)
        contexts = self._images.build_contexts(request)
        return msgspec.structs.replace(command, build_contexts=contexts, copy=preview, node=self._replica.raft.node)

    def _compare_secrets(
        self, request: DeployRequest, *, is_allowed: bool
    ) -> tuple[dict[SecretId, StateRevision | None], tuple[str, ...]]:
        """Return the stored version of each value of a plan (None if it is new), or a warning why that is unknown."""
        existing = self._replica.state.secrets
        new: dict[SecretId, StateRevision | None] = {one: None for one in request.secrets if one not in existing}
        values = {
            secret: value
            for secret, value in request.secrets.items()
            if secret in existing and (value or request.has_secret_values)
        }
        unknown = f"the plan does not show whether {', '.join(sorted(values))} would change"
        if values and not is_allowed:  # a viewer could otherwise test guesses
            return new, (f"{unknown}: comparing secrets needs the deployer role",)
        try:
            return new | dict.fromkeys(values) | self._secrets.stored_versions(values), ()
        except NotAvailableError as error:
            return new, (f"{unknown}: {error.message}",)

    async def deploy(
        self, request: DeployRequest, *, by: Author, deployer: Deployer = CLUSTER, remote: RemotePlan | None = None
    ) -> ChangeReply:
        """Deploy all specs or none. Raises InvalidSpecError, ConflictError or NotAvailableError.

        Its secrets are part of the same command.
        """
        began_at, prepared = trio.current_time(), await self.prepare(request)
        request, adapted = await self._adapt(prepared.request, deployer)
        request_id = self._proposer.request_id(request.request_id)
        self._check_reach(request.specs, deployer.projects)
        self._check_order(request)
        await self._fetch_deployed_blobs(request)
        await self._check_specs(request, self._blobs.has)
        await check_destinations(self._egress, request.specs if deployer.projects else ())
        closed_ports = await self.check_ports(request.specs)
        self._check_certificates(request)
        check_cluster_addresses(self._replica.state, request.specs, self._observed.nodes.values())
        request_to_command.check_locks(self._replica.state, request, self._proposer.clock.wall())
        unsecured = await self._blob_replication.secure(request.specs)
        request = await self._encrypted(request)
        request, warnings = await self._images.resolve(request, deployer, is_plan=False)
        request = self._with_write_protection(request)
        request, preview, data_warnings = await with_data(self._sources, prepared._replace(request=request), remote)
        storage = await self._storage.plan(request.specs, request.seeds, is_confined=bool(deployer.projects))
        request = msgspec.structs.replace(request, specs=storage.specs)
        request_to_command.check_quotas(self._replica.state, request)
        conflict, notes = self._review_data(request, storage, deployer)
        if conflict:
            raise ConflictError(conflict, hint="nothing was changed")
        notes += (*data_warnings, *adapted, *await self._review_omissions(request))
        notes += self._port_warnings(request.specs, closed_ports)
        notes += undone_by_deploy(self._replica.state, request.specs)
        await self._storage.reserve(storage)
        await trio.lowlevel.checkpoint()  # for a large deploy, the steps before and after this are long
        notes += await self._host_warnings(request)
        self._check_reach(request.specs, deployer.projects)  # again, because the steps above can take minutes
        if request.rehearsal is None:  # an update takes its snapshot once the writers have stopped
            projects = {spec.project for spec in request.specs if not is_run(spec)}
            notes += await self._sources.snapshot_before_release(projects)
        command = self._put_command(request, request_id, by, preview)
        if request.secrets:
            command = self._secrets.attach(command, request.secrets)
        reply = await self._commit_deploy(self._variables.attach(command, request.variables), request.rehearsal)
        # A new preview may have its data before the images have spread, and the client would not see that it is new.
        previews = preview_views(self._replica.state, {one.project for one in request.specs if not is_run(one)})
        late = await self._images.complete(request, reply, began_at)
        return _with_warnings(
            msgspec.structs.replace(reply, project_copies=previews), (*warnings, *notes, *unsecured, *late)
        )

    async def _commit_deploy(self, release: PutServices, rehearsal: RehearsalRequest | None) -> ChangeReply:
        """Commit `release`, or with `rehearsal` the update that will apply it."""
        if rehearsal is None:
            return await self._change(release)

        outcome = self._replica.state.requests.get(release.request_id)
        if outcome is not None:  # this is a retry, and its own update would be in the way of another
            raise_if_rejected(outcome)
        else:
            command = begin_command(self._replica.situation(), release, rehearsal, self._proposer.request_id())
            outcome = await self._proposer.commit(command or release)
        reply = ChangeReply(observation=self._reader.observation(), changes=outcome.changes)
        if outcome.changes:  # the release had nothing to rehearse
            return reply

        update = self._replica.state.updates.get(release.entries[0].spec.project)
        if update is None or update.id != release.request_id:
            raise ConflictError("a later update has taken the place of this one")
        view = queued_view(self._replica.state, update, lambda project: project == update.project)
        return msgspec.structs.replace(reply, update=view)

    async def _check_specs(self, request: DeployRequest, has_blob: Callable[[BlobDigest], bool]) -> None:
        def check(state: ClusterState) -> None:
            request_to_command.check_specs(
                state, request.specs, has_blob, request.secrets, prune=request.prune, keep=request.keep
            )

        if len(request.specs) <= _INLINE_SPECS_MAX:
            check(self._replica.state)
        else:
            await trio.to_thread.run_sync(check, self._replica.state.freeze())

    async def _encrypted(self, request: DeployRequest) -> DeployRequest:
        specs = await self._encryption.for_deploy(request.specs, frozenset(request.credentials))
        return msgspec.structs.replace(request, specs=specs)

    def _check_reach(self, specs: Sequence[ServiceSpec], projects: Collection[ProjectName]) -> None:
        """Raise ForbiddenError if `specs` reach beyond `projects`. It comes first: other errors name other services."""
        check_nothing_added(self._replica.state, specs, projects)
        self._check_claims(specs, projects)

    def _check_claims(self, specs: Sequence[ServiceSpec], projects: Collection[ProjectName]) -> None:
        node = self._node_claims() if projects else NodeClaims()
        if reason := claim_conflict(self._replica.state, specs, projects, node):
            raise ForbiddenError(reason)

    def _review_data(
        self, request: DeployRequest, storage: StoragePlan, deployer: Deployer
    ) -> tuple[str, tuple[str, ...]]:
        """Return why the deploy would endanger existing data or services, and warnings on storage and domains."""
        planned = self._storage.preview(storage)
        conflict, sharing = request_to_command.review_writers(self._replica.state, planned, request)
        conflict = conflict or unrunnable_update(self._replica.state, self._observed.nodes, request.specs)
        conflict = conflict or automatic_update_conflict(self._replica.state, self._observed.nodes, request)
        if request.rehearsal is None:
            sharing += tuple(postgres_warnings(self._replica.state, request.specs))
        sharing += overlap_warnings(self._replica.state, request.specs, deployer.projects)
        renamed = () if request.copy is not None else rename_warnings(planned, request.specs, deployer.projects)
        return conflict, (*storage.warnings, *sharing, *renamed)

    async def _fetch_deployed_blobs(self, request: DeployRequest) -> None:
        """Fetch the blobs that a spec shares with its running revision: an exported file names them only by digest."""
        for spec in request.specs:
            if (record := self._replica.state.services.get(spec.id)) is not None:
                await self._blob_sharing.ensure(one for one in blobs_of(spec) if one in blobs_of(record.spec))

    def _check_certificates(self, request: DeployRequest) -> None:
        """Raise InvalidSpecError for an unusable certificate, as far as this node can decrypt its secrets."""

        def value_of(secret: SecretId) -> bytes | None:
            if secret in request.secrets:
                return request.secrets[secret] or None  # a plan may have only the names
            return self._secrets.value(secret)

        check_public(self._replica.state, request.specs)
        check_pairs(self._replica.state, request.specs, value_of, request.secrets, self._proposer.clock.wall())

    async def scale(self, service: ServiceId, request: ScaleRequest, *, by: Author) -> ChangeReply:
        """Set the number of replicas."""
        if not 0 <= request.replicas <= REPLICAS_MAX:
            raise InvalidRequestError(f"invalid replica count {request.replicas}: must be between 0 and {REPLICAS_MAX}")
        warnings = self._storage.prepare_scale(service, request.replicas)
        reply = await self._change(
            ScaleService(
                **self._proposer.stamp(by, request.request_id),
                service=service,
                replicas=request.replicas,
            )
        )
        return _with_warnings(reply, warnings)

    async def stop(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Stop all replicas and keep the service."""
        return await self._simple(StopService, service, request, by)

    async def start(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Undo `stop`. Raises ConflictError while its data is lost."""
        warnings = await self._storage.prepare_start(service)
        return _with_warnings(await self._simple(StartService, service, request, by), warnings)

    async def accept_empty(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Give up the lost volumes of a service and start it."""
        spec = require_service(self._replica.state, service).spec
        warnings = await self._storage.accept_empty(
            spec, RequestId(f"{self._proposer.request_id(request.request_id)}/empty"), by
        )
        return _with_warnings(await self._simple(StartService, service, request, by), warnings)

    async def restart(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Replace all replicas, following the service's deploy strategy."""
        record = require_service(self._replica.state, service)
        return await self._change(
            RestartService(
                **self._proposer.stamp(by, request.request_id),
                service=service,
                template=f"{request_to_command.template_for(record, record.spec)}+{self._proposer.request_id()}",
            )
        )

    async def promote(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Promote a canary or blue-green revision."""
        return await self._simple(PromoteService, service, request, by)

    async def pause(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Pause the rollout."""
        return await self._simple(PauseService, service, request, by)

    async def resume(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Undo `pause`."""
        return await self._simple(ResumeService, service, request, by)

    async def begin_maintenance(self, service: ServiceId, request: MaintenanceRequest, *, by: Author) -> ChangeReply:
        """Serve a maintenance page instead of the service."""
        return await self._change(
            BeginMaintenance(
                **self._proposer.stamp(by, request.request_id),
                service=service,
                message=request.message,
            )
        )

    async def end_maintenance(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Undo `begin_maintenance`."""
        return await self._simple(EndMaintenance, service, request, by)

    async def rollback(self, service: ServiceId, request: RollbackRequest, *, by: Author) -> ChangeReply:
        """Roll back to an earlier revision."""
        record = require_service(self._replica.state, service)
        request_id = self._proposer.request_id(request.request_id)
        command = request_to_command.rollback_command(record, request, request_id, by, self._proposer.clock.wall())
        if (target := record.find(command.to)) is not None:
            check = self._check_claims if by.actor == REMEDIATION_ACTOR else self._check_reach
            check([target.spec], limited_projects(self._replica.state, by.actor, [target.spec]))
            await self.check_ports([target.spec])
        request_to_command.check_rollback(self._replica.state, record, command.to)
        left_behind = left_behind_warnings(self._replica.state, record, command.to)
        undone = undone_by_rollback(self._replica.state, [target])
        reply = _with_warnings(await self._change(command), (*undone, *left_behind))
        outdated = request_to_command.outdated_secret_warnings(self._replica.state, service)
        return _with_warnings(reply, (*request_to_command.rollback_warnings(record, command.to), *outdated))

    async def plan_project_rollback(self, project: ProjectName, *, by: Author) -> ActionPlan:
        """Return what `rollback_project` would do."""
        await self._reader.catch_up()  # then this node knows every earlier deploy
        return self._checked_rollback_plan(self._rollback_command(project, by), by)

    async def rollback_project(
        self, project: ProjectName, request: ProjectRollbackRequest, *, by: Author
    ) -> ChangeReply:
        """Undo the last deploy of a project, for all of its services or none."""
        await self._reader.catch_up()  # then this node knows every earlier deploy
        # A repeated request would otherwise be compared with the plan that undoes its own rollback.
        if earlier := self.earlier_reply(request.request_id, project):
            return earlier

        command = self._rollback_command(project, by, request.request_id)
        check_plan("rollback", request.plan, self._checked_rollback_plan(command, by).digest)
        restored = restored_revisions(self._replica.state, project, command.release)
        await self.check_ports([revision.spec for revision in restored])
        snapshot_warnings = await self._sources.snapshot_before_release({project})

        # The snapshot takes a while, and must be older than the release that it precedes.
        command = msgspec.structs.replace(command, at_ms=self._proposer.clock.wall())
        plan = self._checked_rollback_plan(command, by)
        check_plan("rollback", request.plan, plan.digest)
        return _with_warnings(await self._change(command), (*plan.text.warnings, *snapshot_warnings))

    def _rollback_command(
        self, project: ProjectName, by: Author, request_id: RequestId | None = None
    ) -> RollbackProject:
        last_release = next_release(self._replica.state, project) - 1
        return RollbackProject(**self._proposer.stamp(by, request_id), project=project, release=last_release)

    def _checked_rollback_plan(self, command: RollbackProject, by: Author) -> ActionPlan:
        self.check_revisions(restored_revisions(self._replica.state, command.project, command.release), by)
        return rollback_plan(self._replica.state, command)

    def earlier_reply(self, request_id: RequestId | None, project: ProjectName) -> ChangeReply | None:
        """Return the response to a request that has already changed `project`; None for a new request."""
        outcome = None if request_id is None else self._replica.state.requests.get(request_id)
        if outcome is None:
            return None
        changes = tuple(change for change in outcome.changes if change.service.startswith(f"{project}/"))
        return ChangeReply(observation=self._reader.observation(), changes=changes) if changes else None

    def check_revisions(self, revisions: Sequence[RevisionRecord], by: Author) -> None:
        """Raise OrcaError unless `by` may run these earlier revisions again."""
        state, specs = self._replica.state, [revision.spec for revision in revisions]
        self._check_reach(specs, limited_projects(state, by.actor, specs))
        for revision in revisions:
            request_to_command.check_no_own_secrets(state, revision)

    async def remove(self, service: ServiceId, request: ChangeRequest, *, by: Author) -> ChangeReply:
        """Remove the service and stop its replicas."""
        return await self._simple(RemoveService, service, request, by)

    async def remove_together(
        self, request: RemovalRequest, *, by: Author, visible: Collection[ProjectName] = ()
    ) -> ChangeReply:
        """Remove several services or a project atomically. Warnings name only `visible` projects, if any are given."""
        if bool(request.services) == (request.project is not None):
            raise InvalidRequestError("name either services or a project to remove")
        if request.plain_volumes and request.project is None:
            raise InvalidRequestError("plain_volumes needs a project")

        warnings = tuple(removal_warnings(self._replica.state, request, visible))
        command = RemoveServices(
            **self._proposer.stamp(by, request.request_id),
            services=request.services,
            project=request.project,
            lock=request.lock,
            plain_volumes=request.plain_volumes,
        )
        return _with_warnings(await self._change(command), warnings)

    async def put_blob(self, digest: BlobDigest, chunks: AsyncIterator[bytes]) -> bool:
        """Store a blob under its digest; return whether it is new on this node."""
        if self._blobs.has(digest):
            async for _ in chunks:
                pass
            return False
        await self._blobs.put(chunks, digest)
        return True

    async def fetch_blob(self, digest: BlobDigest) -> Path:
        """Return the path of a blob, after fetching it from another node if necessary. Raises NotAvailableError."""
        await self._blob_sharing.ensure((digest,))
        return self._blobs.path(digest)

    def has_blob(self, digest: BlobDigest) -> bool:
        """Return whether this node has the blob."""
        return self._blobs.has(digest)

    def build(self, tar: AsyncIterator[bytes], request: ImageBuild) -> AbstractAsyncContextManager[AsyncIterator[str]]:
        """Build an image on this node. Raises NotAvailableError without Docker."""
        if self._images.builder is None:
            raise NotAvailableError(
                "cannot build images: Docker is disabled on this node",
                hint="connect to a node that has it; a witness does not",
            )
        return self._images.builder.build(tar, request)

    async def _simple(
        self, kind: Callable[..., _Simple], service: ServiceId, request: ChangeRequest, by: Author
    ) -> ChangeReply:
        return await self._change(
            kind(
                **self._proposer.stamp(by, request.request_id),
                service=service,
            )
        )

    async def _change(self, command: Command) -> ChangeReply:
        outcome = await self._proposer.commit(command)
        return ChangeReply(observation=self._reader.observation(), changes=outcome.changes)


def _with_warnings(reply: ChangeReply, warnings: tuple[str, ...]) -> ChangeReply:
    return msgspec.structs.replace(reply, warnings=(*reply.warnings, *warnings))
