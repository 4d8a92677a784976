"""Find in the cluster's state which tracked files are wanted in the directories of a project. Never blocks.

Services may share a directory, or mount directories inside each other, and yet be at different releases. The files of
the service that changed them last win, whether by a deploy, a rollback or a failure. So an old replica that restarts
during a rollout takes nothing back.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.model.ids import BlobDigest, ProjectName, ServiceId, SpecRevision
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.sources.sent_files import FilesLabel, files_labels
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, volumes_of


class Layer(msgspec.Struct, frozen=True, array_like=True):
    """The files of `blob` at `place`; none without a blob. In a sequence, later layers cover earlier ones."""

    place: str
    blob: BlobDigest | None


class Claim(NamedTuple):
    """A `layer` that the replicas of `service` with `template` have needed since `since_ms`.

    `is_deploying` means that a deploy is bringing it as `revision`, which may still fail.
    """

    layer: Layer
    service: ServiceId
    template: str
    since_ms: int
    is_deploying: bool
    revision: SpecRevision


def places_of(state: ClusterState, spec: ServiceSpec) -> dict[str, Volume]:
    """Return the mounts of `spec` that can have tracked files, by target.

    A preview has volumes for its directories. The binds that it keeps are its source's, and it must not change those.
    """
    is_preview = spec.project in state.project_copies
    return {volume.mount.target: volume for volume in volumes_of(spec) if bool(volume.path) != is_preview}


def place_of(volume: Volume) -> str:
    """Return the host path of a bind, or the ID of a preview's volume."""
    return volume.path or volume.id


def has_sent_files(record: ServiceRecord) -> bool:
    """Return whether any revision of the service names files."""
    return any(files_labels(revision.spec) for revision in record.revisions)


def claims_of(state: ClusterState, project: ProjectName) -> list[Claim]:
    """Return what the services of `project` need, the strongest claim last."""
    records = filter(has_sent_files, services_of(state, project))
    claims = [claim for record in records for claim in _claims_of_service(state, record)]
    # The layers of one deploy agree with each other, so the outermost can stand for all.
    return sorted(claims, key=lambda claim: (claim.since_ms, -len(claim.layer.place), claim.service))


def _claims_of_service(state: ClusterState, record: ServiceRecord) -> Iterator[Claim]:
    rollout = record.rollout
    serving = _surviving_base(state, record)
    wanted = serving or record.current
    is_new = record.current.is_deploy and rollout.base != record.current.revision
    is_deploying = is_new and rollout.state is RolloutState.PROGRESSING

    for target, volume in places_of(state, wanted.spec).items():
        blob = _blob_at(wanted, target)
        first, replaced = _last_change(record.revisions, target)
        since_ms: int = first.at_ms
        is_way_back = first.is_rollback and replaced is not None
        if serving is not None and blob != _blob_at(record.current, target):
            since_ms = rollout.ended_at_ms or record.current.at_ms
            is_way_back = True

        # A revision without files has no opinion on the directory, unless it is the way back from one that had some.
        if blob is not None or is_way_back:
            layer = Layer(place_of(volume), blob)
            yield Claim(layer, record.id, wanted.template, since_ms, is_deploying, wanted.revision)


def _surviving_base(state: ClusterState, record: ServiceRecord) -> RevisionRecord | None:
    """Return the revision that keeps serving after a failed rollout, if one does."""
    base = record.base
    if base is None or record.rollout.state is not RolloutState.FAILED:
        return None
    replicas = (replica for replica in state.allocations_of(record.id) if replica.desired is DesiredStatus.RUNNING)
    return base if any(replica.template == base.template for replica in replicas) else None


def _last_change(revisions: Sequence[RevisionRecord], target: str) -> tuple[RevisionRecord, BlobDigest | None]:
    """Return the revision that brought the present files at `target`, and the files that it replaced."""
    first = revisions[-1]
    for earlier in reversed(revisions[:-1]):
        if _blob_at(earlier, target) != _blob_at(first, target):
            return first, _blob_at(earlier, target)
        first = earlier
    return first, None


def _blob_at(revision: RevisionRecord, target: str) -> BlobDigest | None:
    label = files_labels(revision.spec).get(target)
    return None if label is None else label.blob


def sent_before(state: ClusterState, project: ProjectName) -> list[tuple[str, FilesLabel]]:
    """Return the place and the files of each mount of each kept revision, the oldest first.

    The data of a preview comes from its source, so that project's revisions count too.
    """
    preview = state.project_copies.get(project)
    source = None if preview is None else preview.source
    revisions = [revision for revision in state.retained_revisions() if revision.spec.project in {project, source}]

    found = []
    for revision in sorted(revisions, key=lambda revision: revision.at_ms):
        labels = files_labels(revision.spec)
        for target, volume in places_of(state, revision.spec).items():
            if target in labels:
                place = place_of(volume) if volume.project == project else f"{project}/{volume.name}"
                found.append((place, labels[target]))
    return found


def outermost_places(places: Iterable[str]) -> list[str]:
    """Return those of `places` that are inside no other. Each is updated as a whole, with the places in it."""
    found: list[str] = []
    for place in sorted(set(places), key=lambda place: (len(place), place)):
        if not any(is_inside(place, outer) for outer in found):
            found.append(place)
    return found


def visible_layers(layers: Iterable[Layer]) -> tuple[Layer, ...]:
    """Return `layers` without those that a later one covers."""
    visible: list[Layer] = []
    for layer in layers:
        visible = [earlier for earlier in visible if not is_inside(earlier.place, layer.place)]
        visible.append(layer)
    return tuple(visible)
