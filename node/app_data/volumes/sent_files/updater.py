"""Bring this node's directories to the files that are wanted, and say what a deploy would do to them."""

import math
import os
import zipfile
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.state.commands.volumes import ReportFileConflict
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.volumes.sent_files.app_files import AppFileSearch, is_open_for_writing
from node.app_data.volumes.sent_files.archives import Archives
from node.app_data.volumes.sent_files.changes import (
    Changes,
    flatten,
    is_same_content,
    paths_to_inspect,
    plan_changes,
    relative_path,
)
from node.app_data.volumes.sent_files.directory import SentDirectory, opened
from node.app_data.volumes.sent_files.layers import (
    Claim,
    Layer,
    claims_of,
    has_sent_files,
    outermost_places,
    place_of,
    places_of,
    sent_before,
    visible_layers,
)
from node.app_data.volumes.sent_files.marker import Marker, read_marker, write_marker
from node.app_data.volumes.sent_files.messages import FileList, ReviewRequest, ReviewResponse, describe_app_files
from node.app_data.volumes.transfer.local_volumes import LocalVolumes, on_disk
from node.app_data.volumes.transfer.messages import Storage
from node.core.state.proposer import Log
from node.core.tasks.wakeup import Wakeup
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.model.ids import AllocationId, BlobDigest, NodeId, ProjectName
from orca.model.replicas.allocation import AllocationStatus, DesiredStatus, Phase
from orca.model.sources.directories import ROOT_SUFFIX, Permissions, SentBlob
from orca.model.sources.sent_files import Manifest, decode_manifest, encode_manifest, is_in
from orca.model.spec.service import ServiceSpec
from orca.timing.clock_rng_ids import Clock

_log = structlog.get_logger("orca.volumes")
RETRY_S: Final = 3.0


@dataclass(frozen=True)
class _Root:
    """An outermost `place` of a project, which this node has at `path`.

    `markers` are those of the project's places in and around it, the latest last. `mounted` are the paths of the
    volumes in it.
    """

    project: ProjectName
    place: str
    path: Path
    exists: bool
    markers: dict[str, Marker]
    mounted: frozenset[bytes]

    @property
    def is_adopted(self) -> bool:
        """Whether it may have tracked files that no revision names."""
        return not self.markers or any(marker.is_adopted for marker in self.markers.values())


class FileUpdater:
    """Updates one directory of a project at a time. `statuses` are those of all replicas."""

    def __init__(
        self,
        node: NodeId,
        clock: Clock,
        replica: Log,
        statuses: Callable[[], Mapping[AllocationId, AllocationStatus]],
        volumes: LocalVolumes,
        archives: Archives,
    ) -> None:
        self._node = node
        self._clock = clock
        self._replica = replica
        self._statuses = statuses
        self._volumes = volumes
        self._archives = archives
        self._locks = defaultdict[ProjectName, trio.Lock](trio.Lock)
        self._done: dict[str, tuple[Layer, ...]] = {}
        """What each directory was last brought to, which saves `run` from looking at every change of the state."""
        self._unwritten: dict[str, tuple[int, ...]] = {}
        """The status with which each single file was last found as it was sent, which saves reading it again."""

    async def before_start(self, spec: ServiceSpec) -> None:
        """Update the directories of a replica, whose volumes are in their places. Raises NotAvailableError."""
        places = {place_of(volume): volume for volume in places_of(self._replica.state, spec).values()}
        if not places:
            return
        async with self._locks[spec.project]:
            for place, claims in self._claims_by_root(spec.project).items():
                if all(claim.layer.place not in places for claim in claims):
                    continue
                is_disposable = place in places and not places[place].mount.is_data
                may_create = is_disposable or self._is_new(place)
                try:
                    if not place.startswith("/"):
                        await self._create_volume(place, spec)
                    await self._update(spec.project, place, claims, may_create=may_create)
                except OrcaError as error:
                    raise NotAvailableError(f"cannot update the files in {place}: {error.message}") from error

    async def _create_volume(self, volume_id: str, spec: ServiceSpec) -> None:
        """Create a preview's volume unless it exists. The runtime would do that too late for the files."""
        volume = await self._volumes.create(VolumeRef(id=volume_id), Storage(spec.runtime.value))
        if volume.docker is None:
            await on_disk(volume.directory.path.mkdir, parents=True, exist_ok=True)

    async def run(self, changed: Wakeup) -> None:
        """Update the directories of replicas that run already, as the old ones do after a failed deploy."""
        while True:
            heard = changed.count
            is_pending = False
            projects = {record.spec.project for record in self._replica.state.service_table.where(has_sent_files)}
            for project in sorted(projects):
                async with self._locks[project]:
                    is_pending |= not await self._update_running(project)
            await changed.wait(heard, RETRY_S if is_pending else math.inf)

    async def _update_running(self, project: ProjectName) -> bool:
        """Return whether nothing is left to do."""
        is_settled = True
        for place, claims in self._claims_by_root(project).items():
            layers = visible_layers(claim.layer for claim in claims)
            if self._done.get(place) == layers:
                continue

            # Only a replica that runs proves that the data is in its place, and that its code is wanted now.
            phases = [phase for claim in claims if claim.layer == layers[-1] for phase in self._phases(claim)]
            if Phase.RUNNING in phases:
                try:
                    await self._update(project, place, claims, may_create=False)
                except OrcaError as error:
                    _log.warning("cannot update tracked files", place=place, reason=error.message)
            is_waiting = any(phase not in {Phase.COMPLETED, Phase.FAILED} for phase in phases)
            is_settled &= self._done.get(place) == layers or not is_waiting
        return is_settled

    def _phases(self, claim: Claim) -> list[Phase | None]:
        """Return the phases of this node's replicas that have `claim`."""
        phases = []
        for replica in self._replica.state.allocations_of(claim.service):
            is_wanted = replica.template == claim.template and replica.desired is DesiredStatus.RUNNING
            if is_wanted and replica.node == self._node:
                status = self._statuses().get(replica.id)
                phases.append(None if status is None else status.phase)
        return phases

    def _claims_by_root(self, project: ProjectName) -> dict[str, list[Claim]]:
        claims = claims_of(self._replica.state, project)
        roots = outermost_places(claim.layer.place for claim in claims)
        return {root: [claim for claim in claims if is_inside(claim.layer.place, root)] for root in roots}

    def _is_new(self, place: str) -> bool:
        """Return whether this node is chosen to get `place`. The files must not pass for a directory that is lost."""
        records = (record for record in self._replica.state.volumes.values() if record.path == place)
        locations = [location for record in records if (location := record.location(self._node)) is not None]
        return bool(locations) and not any(location.fingerprint for location in locations)

    async def sent_to(self, project: ProjectName, directory: str) -> dict[str, SentBlob]:
        """Return the files that `project` has last sent to each mounted path in `directory`, and fetch their blobs."""
        state = self._replica.state
        latest: dict[str, BlobDigest | None] = {place: label.blob for place, label in sent_before(state, project)}
        latest |= {claim.layer.place: claim.layer.blob for claim in claims_of(state, project)}

        sent = {}
        for place, blob in latest.items():
            if blob is not None and is_inside(place, directory):
                with suppress(NotAvailableError):  # the client then sends its files again
                    manifest = await on_disk(encode_manifest, await self._archives.manifest(blob))
                    sent[place.removeprefix(directory).lstrip("/")] = SentBlob(blob=blob, manifest=manifest)
        return sent

    async def is_written(self, project: ProjectName, place: str) -> bool:
        """Return whether the single file at `place` differs from what was sent, or is about to. Raises OrcaError."""
        async with self._locks[project]:
            stamp = await on_disk(_change_stamp, Path(place))
            if stamp is None:
                self._unwritten.pop(place, None)
                return False
            if await on_disk(lambda: is_open_for_writing(Path(place).resolve())):
                return True
            if self._unwritten.get(place) == stamp or (root := await self._find_root(project, place)) is None:
                return False

            present = await on_disk(SentDirectory(root.path).inspect, b"")
            if not any(is_same_content(present, sent.files.get(b"")) for sent in await self._sent_versions(root)):
                return True
            self._unwritten[place] = stamp
            return False

    async def discard_unwritten(self, project: ProjectName, place: str, is_needed: Callable[[], bool]) -> None:
        """Delete the single file at `place` if it is as `is_written` has just found it. Raises OrcaError."""
        async with self._locks[project]:
            stamp = self._unwritten.pop(place, None)
            # Asked under the lock, because a replica that is placed later gets the file again before it starts.
            if stamp is not None and stamp == await on_disk(_change_stamp, Path(place)) and not is_needed():
                self._done.pop(place, None)
                await on_disk(Path(place).unlink)

    async def note_seeded(self, place: str, blob: BlobDigest) -> None:
        """Record that the new directory `place` has started with the files of `blob`. Raises OrcaError."""
        await on_disk(self._archives.keep, place, {blob: await self._archives.manifest(blob)})
        if (path := await self._path_of(place)) is not None:
            await on_disk(write_marker, path, place, Marker(applied=(Layer(place, blob),)))

    async def _update(self, project: ProjectName, place: str, claims: Sequence[Claim], *, may_create: bool) -> None:
        self._done.pop(place, None)
        root = await self._find_root(project, place)
        if root is None:
            self._require_files_of_source(project, claims)
        elif root.exists or may_create:
            await self._update_root(root, claims)
        self._done[place] = visible_layers(claim.layer for claim in claims)

    def _require_files_of_source(self, project: ProjectName, claims: Sequence[Claim]) -> None:
        """Raise ConflictError unless a preview whose volume is out of reach wants the files that it was copied with."""
        preview = self._replica.state.project_copies.get(project)
        copied = () if preview is None else claims_of(self._replica.state, preview.source)
        if not {claim.layer.blob for claim in claims} <= {claim.layer.blob for claim in copied}:
            raise ConflictError("this node cannot reach the files of Docker's volumes; run it as root")

    async def _update_root(self, root: _Root, claims: Sequence[Claim]) -> None:
        place = root.place
        # In a directory from before Orca sent files, a revision that names none must not mean that there are none.
        layers = visible_layers(claim.layer for claim in claims if claim.layer.blob or not root.is_adopted)
        if not layers:
            return

        manifests = {layer.blob: await self._archives.manifest(layer.blob) for layer in layers if layer.blob}
        await on_disk(self._archives.keep, place, manifests)
        own = root.markers.get(place)
        if own is not None and own is [*root.markers.values()][-1] and (own.applied, own.begun) == (layers, ()):
            return

        sent = await self._sent_versions(root)
        earlier = [(place, sent[-1])]  # layers need not cover the whole directory
        wanted = flatten(place, earlier + _paired(layers, manifests))
        directory = SentDirectory(root.path)
        changes = await on_disk(_plan, root, directory, sent, wanted)
        if changes.conflicts:
            names = FileList.of(changes.conflicts).text
            if any(claim.is_deploying for claim in claims if claim.layer in layers):
                message = f"the app has changed or is using {names}, which this deploy changes; deploy again for advice"
                await self._undo_deploy(claims, message)
                raise ConflictError(message)
            _log.warning("keeping tracked files that were changed on the server", place=place, files=names)

        is_adopted = root.is_adopted if root.markers else not wanted.files.keys() <= changes.writes.keys()
        sequence = max((marker.sequence for marker in root.markers.values()), default=0) + 1
        marker = Marker(sequence=sequence, applied=layers, is_adopted=is_adopted)
        await on_disk(self._apply, root, directory, changes, marker)

    async def _undo_deploy(self, claims: Sequence[Claim], message: str) -> None:
        """Ask for the earlier revisions back, because their replicas may have stopped. Raises OrcaError."""
        if self._replica.state.schema < ReportFileConflict.since:
            return
        revisions = {claim.service: claim.revision for claim in claims if claim.is_deploying}
        await self._replica.propose(ReportFileConflict(at_ms=self._clock.wall(), revisions=revisions, message=message))

    def _apply(self, root: _Root, directory: SentDirectory, changes: Changes, marker: Marker) -> None:
        """Make `changes`, which lead to `marker`. Blocks, and raises OSError."""
        blobs = [layer.blob for layer in marker.applied if layer.blob]
        if not root.exists and (projects := _projects_directory(root)) is not None:
            projects.mkdir(mode=0o700, parents=True, exist_ok=True)  # as for a seed, or every user could read the files
        if changes.writes or changes.modes or changes.deletions:
            # After a crash, the next update has to recognize the files of this one, also if it goes the other way.
            if root.markers and root.exists:
                own = root.markers.get(root.place, Marker(is_adopted=marker.is_adopted))
                begun = tuple(dict.fromkeys((*own.begun, marker.applied)))
                write_marker(root.path, root.place, replace(own, begun=begun))
            try:
                with self._archives.contents(blobs) as open_content:
                    directory.apply(changes, open_content, root.mounted)
            except zipfile.BadZipFile as error:
                raise OSError(f"the blob is damaged: {error}") from error

        if os.path.lexists(root.path):
            write_marker(root.path, root.place, marker)
            self._archives.keep_only(root.place, blobs)

    async def review(self, _peer: NodeId, request: ReviewRequest) -> ReviewResponse:
        """Return what an update to the files of `request` would do. Changes nothing. Raises OrcaError."""
        if request.is_about_writes:
            return ReviewResponse(is_written=await self.is_written(request.project, request.place))

        try:
            layers = [(place, await on_disk(decode_manifest, encoded)) for place, encoded in request.manifests]
        except ValueError as error:
            raise ConflictError(str(error)) from error

        async with self._locks[request.project]:
            root = await self._find_root(request.project, request.place)
            if root is None or not root.exists:
                return ReviewResponse()
            permissions = await on_disk(_read_permissions, root.path, request.directories)
            if not layers:
                return ReviewResponse(permissions=permissions)

            is_known = bool(root.markers) or bool(self._history(root))
            if request.equals_seed and not is_known:
                sent = [flatten(root.place, layers)]
            else:
                sent = await self._sent_versions(root)
            wanted = flatten(root.place, [(root.place, sent[-1]), *layers])
            directory = SentDirectory(root.path)
            changes = await on_disk(_plan, root, directory, sent, wanted)

        writable = [relative_path(place, root.place) for place in request.writable]
        return ReviewResponse(
            is_origin_known=is_known,
            changed_at_ms=directory.changed_at_ms,
            updated=FileList.of([*changes.writes, *changes.modes]),
            deleted=FileList.of(changes.deletions),
            conflicts=FileList.of(changes.conflicts),
            kept=FileList.of(changes.kept),
            permissions=permissions,
            app_files=describe_app_files(changes.app_files),
            overwritten=FileList.of(_inside(changes.replaced, writable)),
            erased=FileList.of(_inside(changes.deletions, writable)),
        )

    async def _find_root(self, project: ProjectName, place: str) -> _Root | None:
        path = await self._path_of(place)
        if path is None:
            return None
        records = (record for record in self._replica.state.volumes.values() if record.id.startswith(f"{project}/"))
        others = {record.path for record in records if is_inside(record.path, place) or is_inside(place, record.path)}

        markers = {}
        for other in sorted({place, *others}):
            with suppress(ConflictError):  # the app has put a link in its place
                other_path = path if other == place else await self._path_of(other)
                if other_path is not None and (marker := await on_disk(read_marker, other_path, other)) is not None:
                    markers[other] = marker
        return _Root(
            project=project,
            place=place,
            path=path,
            exists=await on_disk(os.path.lexists, path),
            markers=dict(sorted(markers.items(), key=lambda item: item[1].sequence)),
            mounted=frozenset(relative_path(other, place) for other in {place, *others} if is_inside(other, place)),
        )

    async def _path_of(self, place: str) -> Path | None:
        """Return where this node has `place`; None for a volume that it lacks or cannot reach. Raises ConflictError."""
        is_bind = place.startswith("/")
        for volume in await self._volumes.find(VolumeRef(id=place, path=place if is_bind else "")):
            if is_bind or (volume.is_accessible and await on_disk(volume.directory.path.exists)):
                return volume.directory.path
        return None

    async def _sent_versions(self, root: _Root) -> list[Manifest]:
        """Return the versions that the directory may have got last, the most likely one last."""
        if root.markers:
            with suppress(OrcaError):  # the manifests are gone, so the markers say nothing
                return await self._marked_versions(root)

        history = self._history(root)
        is_filled = root.exists and any(found_in_place for _, found_in_place in history)
        versions = [] if is_filled else [Manifest()]
        latest = Manifest()
        for layer, _ in history:
            with suppress(OrcaError):
                latest = flatten(root.place, [(root.place, latest), *await self._read(root.place, [layer])])
                versions.append(latest)
        return versions or [Manifest()]

    async def _marked_versions(self, root: _Root) -> list[Manifest]:
        applied = []
        for place, marker in root.markers.items():
            applied += await self._read(place, marker.applied)
        versions = [flatten(root.place, applied)]
        for place, marker in root.markers.items():
            for layers in marker.begun:
                versions.append(flatten(root.place, applied + await self._read(place, layers)))
        return versions

    def _history(self, root: _Root) -> list[tuple[Layer, bool]]:
        """Return the layers that kept revisions have in or around `root`, and whether each was found in place."""
        history: dict[Layer, bool] = {}
        for place, label in sent_before(self._replica.state, root.project):
            if is_inside(place, root.place) or is_inside(root.place, place):
                layer = Layer(place, label.blob)
                history[layer] = history.pop(layer, False) or label.found_in_place
        return list(history.items())

    async def _read(self, marked: str, layers: Iterable[Layer]) -> list[tuple[str, Manifest]]:
        layers = list(layers)
        blobs = (layer.blob for layer in layers if layer.blob)
        return _paired(layers, {blob: await self._archives.kept_manifest(marked, blob) for blob in blobs})


def _projects_directory(root: _Root) -> Path | None:
    """Return Orca's own place for the directories of projects, if `root` is in it."""
    own = (path for path in (root.path, *root.path.parents) if path.name == root.project)
    return next((path.parent for path in own if path.parent.name.endswith(ROOT_SUFFIX)), None)


def _paired(layers: Iterable[Layer], manifests: Mapping[BlobDigest, Manifest]) -> list[tuple[str, Manifest]]:
    return [(layer.place, manifests[layer.blob] if layer.blob else Manifest()) for layer in layers]


def _plan(root: _Root, directory: SentDirectory, sent: Sequence[Manifest], wanted: Manifest) -> Changes:
    found = {path: directory.inspect(path) for path in paths_to_inspect(sent, wanted)}
    changes = plan_changes(sent, wanted, found, root.mounted)
    changes.leave_alone(AppFileSearch(root.path, sent).affected_by(changes))
    return changes


def _change_stamp(path: Path) -> tuple[int, ...] | None:
    try:
        status = path.stat()
    except FileNotFoundError:
        return None
    return status.st_ino, status.st_size, status.st_ctime_ns


def _inside(paths: Iterable[bytes], directories: Sequence[bytes]) -> list[bytes]:
    return [path for path in paths if any(is_in(path, directory) for directory in directories)]


def _read_permissions(root: Path, paths: Iterable[str]) -> dict[str, Permissions]:
    found = {}
    for path in paths:
        if not path.startswith("/") and ".." not in path.split("/"):
            with suppress(OSError, ValueError), opened(root / path, os.O_PATH) as descriptor:
                status = os.fstat(descriptor)
                found[path] = Permissions(uid=status.st_uid, gid=status.st_gid, mode=status.st_mode & 0o777)
    return found
