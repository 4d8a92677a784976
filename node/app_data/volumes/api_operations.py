"""The storage steps of API requests: deploy, plan, start, and accepting empty volumes."""

from collections.abc import Awaitable, Callable, Mapping, Sequence

from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import AcceptEmptyVolumes, ReserveVolumes
from consensus.state.handlers.volumes import give_up_losses, reserve_volumes
from consensus.state.volume_groups import is_inside
from consensus.state.volume_queries import describe_losses, losses_of
from node.app_data.volumes.bind_path_inspection import Findings
from node.app_data.volumes.bind_planner import StoragePlan, bind_paths, plan_storage
from node.app_data.volumes.external_volume_planner import plan_links, survey_keys, without_exact_names
from node.app_data.volumes.project_directories import DirectoryFinder
from node.app_data.volumes.scaling_checks import review_scaling
from node.app_data.volumes.seeding import SeedRequest
from node.core.proposer import raise_if_rejected
from orca.clock_rng_ids import Clock
from orca.errors import ConflictError, InvalidRequestError
from orca.model.ids import NodeId, ProjectName, RequestId, ServiceId, display_name
from orca.model.roles_and_ca_states import Author
from orca.model.sources.directories import DirectoriesReply, DirectoriesRequest, Seed
from orca.model.spec import ServiceSpec
from orca.model.storage import (
    local_volumes,
    pinned_volumes,
)


class StorageService:
    """Surveys bind paths and proposes what `bind_planner` decides. New project directories are below `root`."""

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        replica: ReplicaDriver,
        survey: Callable[[Sequence[str]], Awaitable[Findings]],
        seed: Callable[[NodeId, SeedRequest], Awaitable[bool]],
        root: str,
    ) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._survey = survey
        self._seed = seed
        self._root = root

    async def find_directories(self, project: ProjectName, request: DirectoriesRequest) -> DirectoriesReply:
        """Return where `project` has the directories that it mounts by relative paths. Raises OrcaError."""
        finder = DirectoryFinder(self._replica.state, project, self._root, request)
        directories = finder.find(await self._survey(finder.paths_to_survey()))
        return DirectoriesReply(directories=directories, is_preview=project in self._replica.state.project_copies)

    async def plan(
        self, specs: Sequence[ServiceSpec], seeds: Mapping[str, Seed] | None = None, *, is_confined: bool = False
    ) -> StoragePlan:
        """Plan the storage of a deploy; changes nothing. `is_confined` means that the caller is limited to projects.

        Raises ConflictError and ForbiddenError.
        """
        seeds = seeds or {}
        findings = await self._find(specs)
        state, fleet = self._replica.state, self._replica.fleet()
        links = plan_links(state, fleet, specs, findings, self._node, is_confined=is_confined)
        linked = tuple(links.reservations.values())
        if linked:
            state = self.preview(StoragePlan(specs=(), reservations=linked))
        plan = plan_storage(state, fleet, [without_exact_names(one) for one in specs], findings, self._node, seeds)
        return replace(
            plan,
            reservations=(*linked, *plan.reservations),
            warnings=(*dict.fromkeys(links.warnings), *plan.warnings),
            missing=tuple(dict.fromkeys(links.missing)),
            findings=findings,
            seeds=seeds,
        )

    async def missing_paths(self, paths: Sequence[str]) -> list[str]:
        """Return those of the host `paths` that no live node has."""
        findings = await self._survey(paths) if paths else {}
        missing = []
        for path in paths:
            seen = [found[path] for found in findings.values() if path in found]
            if seen and not any(info.exists for info in seen):
                missing.append(path)
        return missing

    async def reserve(self, plan: StoragePlan) -> None:
        """Commit the nodes that `plan` chose, and fill its new directories there. Raises OrcaError."""
        if plan.missing:
            hint = (
                "check its name with `docker volume ls`, and that the node that has it is up; only for a service that "
                "should start without data, create it with `docker volume create`"
            )
            raise ConflictError(f"{'; '.join(plan.missing)}; nothing was changed", hint=hint)
        seeded = {
            volume.id: path
            for spec in plan.specs
            for volume in local_volumes(spec)
            for path in plan.seeds
            if is_inside(volume.path, path)
        }
        if plan.reservations or seeded:
            digests = {volume: plan.seeds[path].digest for volume, path in seeded.items()}
            command = ReserveVolumes(at_ms=self._clock.wall(), reservations=plan.reservations, seeds=digests)
            raise_if_rejected(await self._replica.propose(command))
        for path in dict.fromkeys(seeded.values()):
            await self._fill(path, plan.seeds[path], [volume for volume in seeded if seeded[volume] == path])

    async def _fill(self, path: str, seed: Seed, volumes: Sequence[str]) -> None:
        """Create `path` from `seed` on the nodes that are reserved for the `volumes` in it."""
        if seed.archive is None:
            raise InvalidRequestError(f"the seed of {path} has no archive")
        records = [self._replica.state.volumes[volume] for volume in volumes if volume in self._replica.state.volumes]
        # A location with a fingerprint has had data, and the client's files must not pass for it.
        nodes = {location.node for record in records for location in record.locations if not location.fingerprint}
        if not records:
            raise ConflictError(
                f"no node can run the services that mount {path}, so its files have nowhere to go; nothing was changed",
                hint="see why with `orca plan`",
            )
        for node in sorted(nodes):
            await self._seed(node, SeedRequest(root=self._root, path=path, archive=seed.archive))

    def preview(self, plan: StoragePlan) -> ClusterState:
        """Return a scratch state in which `plan` is reserved, with the fingerprints that its paths have now."""
        state = self._scratch_state()
        reserve_volumes(state, plan.reservations)
        for volume in (one for spec in plan.specs for one in pinned_volumes(spec) if one.path):
            if (record := state.volumes.get(volume.id)) is not None:
                found = {node: paths[volume.path] for node, paths in plan.findings.items() if volume.path in paths}
                seen = (
                    replace(one, fingerprint=found[one.node].fingerprint) if one.node in found else one
                    for one in record.locations
                )
                state.volumes[volume.id] = replace(record, locations=tuple(seen))
        return state

    def prepare_scale(self, service: ServiceId, replicas: int) -> tuple[str, ...]:
        """Return warnings for a new replica count. Raises ConflictError if the added replicas would lack their data."""
        record = self._replica.state.services.get(service)
        if record is None or record.spec.singleton is not None:
            return ()
        return review_scaling(self._replica.state, record.spec, record.spec.replicas, replicas)

    async def prepare_start(self, service: ServiceId) -> tuple[str, ...]:
        """Return warnings for a start. Raises ConflictError if no replica has its data."""
        state = self._replica.state
        record = state.services.get(service)
        if record is None:
            return ()
        blocked = {one.slot for one in losses_of(state, record.spec)}
        if len(blocked) >= max(1, record.spec.replicas) and not record.spec.is_global:
            raise ConflictError(f"{display_name(service)} cannot start: {describe_losses(state, record.spec)}")
        plan = await self.plan([record.spec])
        await self.reserve(plan)
        return plan.warnings

    async def accept_empty(self, spec: ServiceSpec, request_id: RequestId, by: Author) -> tuple[str, ...]:
        """Abandon the lost data of a service, and return warnings that name it."""
        losses = losses_of(self._replica.state, spec)
        if not losses:
            return ()
        findings = await self._find([spec])
        state = self._scratch_state()
        give_up_losses(state, spec)
        plan = plan_storage(state, self._replica.fleet(), [spec], findings, self._node)
        command = AcceptEmptyVolumes(
            request_id=request_id,
            at_ms=self._clock.wall(),
            actor=by.actor,
            origin=by.origin,
            service=spec.id,
            reservations=plan.reservations,
        )
        raise_if_rejected(await self._replica.propose(command))
        given_up = (
            f"gave up the data that volume {one.volume.label} had on {one.location.node_name}" for one in losses
        )
        return (*dict.fromkeys(given_up), *plan.warnings)

    async def _find(self, specs: Sequence[ServiceSpec]) -> Findings:
        paths = [*bind_paths(specs), *survey_keys(specs)]
        return await self._survey(paths) if paths else {}

    def _scratch_state(self) -> ClusterState:
        """Return the state with a private copy of the volume table."""
        state = self._replica.state
        return replace(state, volumes=dict(state.volumes))
