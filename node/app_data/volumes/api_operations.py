"""The storage steps of API requests: deploy, plan, start, and accepting empty volumes."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands import AcceptEmptyVolumes, ReserveVolumes
from consensus.state.handlers.volumes.locations import give_up_losses, reserve_volumes
from consensus.state.queries.volumes.groups import is_inside, owners
from consensus.state.queries.volumes.locations import describe_losses, losses_of
from consensus.state.schema_changes import SchemaChange
from node.app_data.volumes.bind_path_inspection import Findings
from node.app_data.volumes.bind_planner import StoragePlan, bind_paths, plan_storage
from node.app_data.volumes.external_volume_planner import plan_links, survey_keys, without_exact_names
from node.app_data.volumes.project_directories import DirectoryFinder
from node.app_data.volumes.scaling_checks import review_scaling
from node.app_data.volumes.seeding import SeedRequest
from node.app_data.volumes.sent_files.deploy_review import AskNode, review_files
from node.app_data.volumes.sent_files.messages import ReviewRequest
from node.app_data.volumes.sent_files.written_files import unwritten_paths, with_unwritten_files
from node.core.state.proposer import raise_if_rejected
from node.runtime.bind_source_inspection import PathInfo
from orca.errors import ConflictError, InvalidRequestError, NodeUnreachableError
from orca.model.access.roles_and_ca_states import Author
from orca.model.ids import BlobDigest, NodeId, ProjectName, RequestId, ServiceId, display_name
from orca.model.sources.directories import NO_FILES, DirectoriesReply, DirectoriesRequest, Seed, SentBlob
from orca.model.sources.sent_files import files_labels
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, local_volumes, pinned_volumes, volumes_of
from orca.timing.clock_rng_ids import Clock


class ProjectFiles(NamedTuple):
    """The calls that concern the files in the directories of projects."""

    seed: Callable[[NodeId, SeedRequest], Awaitable[bool]]
    review: AskNode
    sent_to: Callable[[ProjectName, str], Awaitable[dict[str, SentBlob]]]


class StorageService:
    """Surveys bind paths and proposes what `bind_planner` decides. New project directories are below `root`."""

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        replica: ReplicaDriver,
        survey: Callable[[Sequence[str]], Awaitable[Findings]],
        files: ProjectFiles,
        root: str,
    ) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._survey = survey
        self._files = files
        self._root = root

    async def find_directories(self, project: ProjectName, request: DirectoriesRequest) -> DirectoriesReply:
        """Return where `project` has the directories that it mounts by relative paths. Raises OrcaError."""
        finder = DirectoryFinder(self._replica.state, project, self._root, request)
        found = finder.find(await self._survey(finder.paths_to_survey()))
        directories = [
            replace(directory, sent=await self._files.sent_to(project, directory.path)) for directory in found
        ]
        state = self._replica.state
        return DirectoriesReply(
            directories=tuple(directories),
            is_preview=project in state.project_copies,
            allows_host_files=state.schema >= SchemaChange.BUNDLE_LABELS,
        )

    async def plan(
        self, specs: Sequence[ServiceSpec], seeds: Mapping[str, Seed] | None = None, *, is_confined: bool = False
    ) -> StoragePlan:
        """Plan the storage of a deploy; changes nothing. `is_confined` means that the caller is limited to projects.

        Raises ConflictError and ForbiddenError.
        """
        seeds = seeds or {}
        findings = await self._find(specs)
        checkouts = {path: seed.checkout for path, seed in seeds.items() if seed.checkout is not None}
        review = await review_files(self._replica.state, specs, checkouts, findings, self._files.review)
        specs = with_unwritten_files(self._replica.state, review.specs)
        # Any node can get an unwritten file from its revision, so the ones that have it already must not count.
        unwritten = unwritten_paths(self._replica.state, specs)
        findings = {
            node: {path: PathInfo() if path in unwritten else info for path, info in paths.items()}
            for node, paths in findings.items()
        }
        seeds = {path: seed for path, seed in seeds.items() if self._is_still_new(path, seed, findings)}
        filled = [*seeds, *_paths_with_files(specs)]

        state, fleet = self._replica.state, self._replica.fleet()
        links = plan_links(state, fleet, specs, findings, self._node, is_confined=is_confined)
        linked = tuple(links.reservations.values())
        if linked:
            state = self.preview(StoragePlan(specs=(), reservations=linked))
        plan = plan_storage(state, fleet, [without_exact_names(one) for one in specs], findings, self._node, filled)
        return replace(
            plan,
            reservations=(*linked, *plan.reservations),
            warnings=(*dict.fromkeys(links.warnings), *plan.warnings, *dict.fromkeys(review.warnings)),
            harms=tuple(review.harms),
            missing=tuple(dict.fromkeys(links.missing)),
            findings=findings,
            seeds=seeds,
        )

    def _is_still_new(self, path: str, seed: Seed, findings: Findings) -> bool:
        """Return whether `seed` is to create `path`. Raises ConflictError if another deploy has, with other files."""
        exists = any(paths[path].exists for paths in findings.values() if path in paths)
        if not seed.digest or not exists:
            return bool(seed.digest)
        recorded = {record.seed for record in self._replica.state.volumes.values() if is_inside(record.path, path)}
        if seed.digest not in {NO_FILES, *recorded}:
            raise _overtaken_error(path)
        return False  # its tracked files are updated like those of any other directory

    async def may_be_written(self, file: Volume) -> bool:
        """Return whether an app has written to a single file that is data, or its node cannot say. Raises OrcaError."""
        request = ReviewRequest(project=file.project, place=file.path, manifests=(), is_about_writes=True)
        for node in owners(self._replica.state.volumes[file.id]):
            try:
                response = await self._files.review(node, request)
            except NodeUnreachableError:
                return True
            if response.is_written:
                return True
        return False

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
            await self._fill(path, plan, [volume for volume in seeded if seeded[volume] == path])

    async def _fill(self, path: str, plan: StoragePlan, volumes: Sequence[str]) -> None:
        """Create `path` from its seed on the nodes that are reserved for the `volumes` in it."""
        seed = plan.seeds[path]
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
        files = _paths_with_files(plan.specs).get(path)
        request = SeedRequest(root=self._root, path=path, archive=seed.archive, files=files)
        for node in sorted(nodes):
            if not await self._files.seed(node, request):
                raise _overtaken_error(path)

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


def _paths_with_files(specs: Sequence[ServiceSpec]) -> dict[str, BlobDigest]:
    """Return the blob of each host path that gets tracked files."""
    found = {}
    for spec in specs:
        labels = files_labels(spec)
        for volume in volumes_of(spec):
            if volume.path and volume.mount.target in labels:
                found[volume.path] = labels[volume.mount.target].blob
    return found


def _overtaken_error(path: str) -> ConflictError:
    return ConflictError(
        f"another deploy has created {path} meanwhile, so the files of this one were not used; nothing was changed",
        hint="deploy again to keep that directory and update its tracked files",
    )
