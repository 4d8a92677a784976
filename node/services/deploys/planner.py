"""Validate a deploy, and decide its specs, images and storage. This changes no service."""

import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from typing import Final

import trio
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.handlers.deploys.order import order_conflict, subjects_of
from node.app_data.restores.sources import SourceFinder
from node.app_data.volumes.api_operations import StorageService
from node.cluster.secrets import SecretControl
from node.core.network.egress import Egress
from node.core.secrets.credential_masking import check_unmasked
from node.core.state.freshness import StateReader
from node.core.state.observed_state_watch import WatchedObservedTable
from node.core.state.proposer import Proposer
from node.ingress.certificates.acme_api_operations import check_public
from node.ingress.certificates.automatic_https import with_automatic_https
from node.ingress.certificates.key_pair_validation import check_pairs
from node.network.denied_destinations import check_destinations
from node.services import request_to_command
from node.services.deploy_warnings import unknown_networks
from node.services.deploys import review
from node.services.deploys.harms import abandoned_history
from node.services.deploys.plan import DeployPlan
from node.services.deploys.reach import Reach
from node.services.deploys.uploads import Uploads
from node.services.network_requirements import check_cluster_addresses
from node.services.previews.data import RemotePlan, with_data, with_file_warnings
from node.services.previews.preparation import PreparedDeploy, prepare_deploy
from node.services.restores.undone_warnings import undone_by_deploy
from node.services.settings_files import choose_mounts
from node.services.spec_adaptation import (
    with_append_only_setting,
    with_project_spelling,
    with_relayed_ports,
    with_server_volume,
    with_stored_marks,
    with_supported_reservation,
)
from node.services.updates.beginning import check_rehearsal
from node.workloads.images.deploy_pinning import Deployer
from node.workloads.images.setup import ImageService
from orca.errors import ConflictError
from orca.model.deploys.requests import DeployRequest
from orca.model.ids import NodeId, SecretId
from orca.model.nodes.facts import ClosedPort
from orca.model.spec.service import ServiceSpec, blobs_of

CheckPorts = Callable[[Sequence[ServiceSpec]], Awaitable[dict[NodeId, list[ClosedPort]]]]
"""Raises an error for specs that would open a port. Returns the ports that each node's firewall would close."""
StoredForm = Callable[[DeployRequest], Awaitable[tuple[ServiceSpec, ...]]]
"""Returns the specs of a request with the stored form of each unchanged credential."""
_INLINE_SPECS_MAX: Final = 50
"""More specs are validated in a thread, because heartbeats and proxied requests would wait for them."""


@dataclass(frozen=True, kw_only=True)
class DeployPlanner:
    """`engine_networks` returns the names of this node's Docker networks."""

    replica: ReplicaDriver
    proposer: Proposer
    reader: StateReader
    observed: WatchedObservedTable
    uploads: Uploads
    secrets: SecretControl
    images: ImageService
    storage: StorageService
    sources: SourceFinder
    egress: Egress
    reach: Reach
    check_ports: CheckPorts
    engine_networks: Callable[[], Awaitable[set[str]]]

    async def prepare(self, request: DeployRequest) -> PreparedDeploy:
        """Confine the specs to their previews, which is the first step of a plan. Raises OrcaError."""
        if request.rehearsal is not None:
            await self.reader.catch_up()
            check_rehearsal(self.replica.state, request)
        if request.copy is not None:
            await self.reader.catch_up()
        return prepare_deploy(self.replica.state, request, self.proposer.clock.wall())

    async def plan(
        self,
        asked: DeployRequest,
        deployer: Deployer,
        stored_form: StoredForm,
        *,
        is_dry_run: bool,
        remote: RemotePlan | None = None,
    ) -> DeployPlan:
        """Return the plan for `asked`. Raises OrcaError if the request is invalid or forbidden.

        A dry run does without what is slow to get: it needs no blobs, pulls no image and takes no snapshot.
        """
        prepared = await self.prepare(asked)
        request, mount_warnings = await self._adapt(prepared.request, deployer)
        closed_ports = await self._validate(request, deployer, needs_blobs=not is_dry_run)
        request = replace(request, specs=await stored_form(request))

        images = await self.images.resolve(request, deployer, is_plan=is_dry_run)
        prepared = prepared._replace(request=self._with_write_protection(images.request))
        if not is_dry_run:
            prepared = await with_data(self.sources, prepared, remote)
            prepared = await with_file_warnings(self.replica.state, prepared, self.storage.may_be_written)

        request = prepared.request
        storage = await self.storage.plan(request.specs, request.seeds, is_confined=bool(deployer.projects))
        request = replace(request, specs=storage.specs)

        state, planned, nodes = self.replica.state, self.storage.preview(storage), self.observed.nodes
        refusal, data_warnings = review.review_data(state, planned, nodes, request, deployer.projects)
        undone = undone_by_deploy(state, request.specs)
        warnings = (
            *images.warnings,
            *storage.warnings,
            *data_warnings,
            *prepared.warnings,
            *mount_warnings,
            *review.omission_warnings(state, nodes, request),
            *await self._network_warnings(request.specs),
            *review.port_warnings(nodes, request.specs, closed_ports),
            *undone,
        )
        return DeployPlan(
            asked=asked,
            request=request,
            storage=storage,
            preview=prepared.entry,
            logins=images.logins,
            closed_ports=closed_ports,
            warnings=warnings,
            undone_releases=undone,
            abandoned_history=tuple(abandoned_history(state, self.replica.fleet, request.specs)),
            refusal=refusal,
        )

    async def _adapt(self, request: DeployRequest, deployer: Deployer) -> tuple[DeployRequest, tuple[str, ...]]:
        """Return the request as this cluster can run it, and warnings about that. The result is yet to be validated."""
        check_unmasked(request.specs)
        request = request_to_command.without_pins(request)
        is_confined = bool(deployer.projects)
        paths = {one.source for binds in request.host_binds.values() for one in binds if not is_confined}
        files = await trio.to_thread.run_sync(lambda: set(filter(os.path.isfile, paths))) if paths else ()
        request, warnings = choose_mounts(self.replica.state, request, files, is_confined=is_confined)

        nodes = [facts for facts in self.observed.nodes.values() if not facts.is_witness]
        specs = with_project_spelling(self.replica.state, request.specs)
        specs = (with_relayed_ports(self.replica.state, nodes, spec, is_confined=is_confined) for spec in specs)
        specs = (with_supported_reservation(self.replica.state, spec) for spec in specs)
        source = None if request.copy is None else request.copy.source
        adapted = with_automatic_https(
            self.replica.state, tuple(specs), new_preview_source=source, is_confined=is_confined
        )
        return replace(request, specs=adapted), warnings

    async def _validate(
        self, request: DeployRequest, deployer: Deployer, *, needs_blobs: bool
    ) -> dict[NodeId, list[ClosedPort]]:
        """Raise OrcaError unless `request` can be deployed. Return the ports that each node's firewall would close."""
        self.reach.check(self.replica.state, request.specs, deployer.projects)
        self._check_order(request)
        if needs_blobs:
            await self._fetch_deployed_blobs(request)
        await self._check_specs(request, needs_blobs=needs_blobs)
        await check_destinations(self.egress, request.specs if deployer.projects else ())
        closed_ports = await self.check_ports(request.specs)
        self._check_certificates(request)
        check_cluster_addresses(self.replica.state, request.specs, self.observed.nodes.values())
        return closed_ports

    def _check_order(self, request: DeployRequest) -> None:
        """Raise ConflictError for a superseded deploy before it has side effects. The state machine checks again."""
        state = self.replica.state
        subjects = subjects_of(request.specs, sorted({spec.project for spec in request.specs}))
        if request.request_id not in state.requests and (reason := order_conflict(state, request.ticket, subjects)):
            raise ConflictError(reason)

    async def _fetch_deployed_blobs(self, request: DeployRequest) -> None:
        """Fetch the blobs that a spec shares with its running revision: an exported file names them only by digest."""
        for spec in request.specs:
            if (record := self.replica.state.services.get(spec.id)) is not None:
                await self.uploads.sharing.ensure(one for one in blobs_of(spec) if one in blobs_of(record.spec))

    async def _check_specs(self, request: DeployRequest, *, needs_blobs: bool) -> None:
        def check(state: ClusterState) -> None:
            has_blob = self.uploads.has_blob if needs_blobs else lambda _: True
            request_to_command.check_specs(
                state, request.specs, has_blob, request.secrets, prune=request.prune, keep=request.keep
            )

        if len(request.specs) <= _INLINE_SPECS_MAX:
            check(self.replica.state)
        else:
            await trio.to_thread.run_sync(check, self.replica.state.freeze())

    def _check_certificates(self, request: DeployRequest) -> None:
        """Raise InvalidSpecError for an unusable certificate, as far as this node can decrypt its secrets."""

        def value_of(secret: SecretId) -> bytes | None:
            if secret in request.secrets:
                return request.secrets[secret] or None  # a plan may have only the names
            return self.secrets.value(secret)

        check_public(self.replica.state, request.specs)
        check_pairs(self.replica.state, request.specs, value_of, request.secrets, self.proposer.clock.wall())

    def _with_write_protection(self, request: DeployRequest) -> DeployRequest:
        """Call this once the images are pinned, because the volume of a Redis may be one that its image declares."""
        source = None if request.copy is None else request.copy.source
        specs = (with_server_volume(self.replica.state, spec) for spec in request.specs)
        specs = (with_append_only_setting(self.replica.state, spec, source) for spec in specs)
        return replace(request, specs=tuple(with_stored_marks(self.replica.state, spec) for spec in specs))

    async def _network_warnings(self, specs: Sequence[ServiceSpec]) -> list[str]:
        unknown = unknown_networks(self.replica.state, specs)
        if not unknown:
            return []
        return [
            f"external network {name} was not found on this node, and no deployed service uses it; check the "
            "name. A node that lacks it creates an empty one"
            for name in sorted(unknown - await self.engine_networks())
        ]
