"""Check what a deploy would do to the directories that its projects have already, before it changes anything."""

import posixpath
import shlex
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import data_nodes
from consensus.state.schema import explain_unfinished_upgrade
from consensus.state.schema_changes import SchemaChange
from node.app_data.volumes.bind_path_inspection import Findings
from node.app_data.volumes.sent_files.layers import claims_of, place_of, places_of
from node.app_data.volumes.sent_files.messages import FileList, ReviewRequest, ReviewResponse
from orca.errors import ConflictError, InvalidRequestError, NodeUnreachableError, NotAvailableError
from orca.model.deploys.harm import Harm, HarmKind
from orca.model.ids import NodeId, ProjectName, ServiceId, display_name
from orca.model.services.views import RolloutState
from orca.model.sources.bundle_labels import bundle_labels, with_bundle_labels
from orca.model.sources.directories import Checkout, Permissions
from orca.model.sources.sent_files import FilesLabel, decode_manifest, files_labels, with_files_labels
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import Volume, volumes_of

AskNode = Callable[[NodeId, ReviewRequest], Awaitable[ReviewResponse]]


class FileReview(NamedTuple):
    """The `specs` with the labels that name their files, and what the user must know or agree to."""

    specs: list[ServiceSpec]
    warnings: list[str]
    harms: list[Harm]


class _Mount(NamedTuple):
    spec: ServiceSpec
    volume: Volume


@dataclass(frozen=True)
class _Directory:
    """The directory at `place`, what the client has for it, and the `mounts` in it, the outermost first."""

    place: str
    checkout: Checkout
    mounts: Sequence[_Mount]

    @property
    def project(self) -> ProjectName:
        return self.mounts[0].spec.project

    @cached_property
    def is_outside_git(self) -> bool:
        """Whether any of the files are sent only because no repository says which are code."""
        try:
            return not all(decode_manifest(encoded).is_from_git for encoded in self.checkout.manifests.values())
        except ValueError as error:
            raise InvalidRequestError(str(error)) from error

    def name_of(self, file: str) -> str:
        return posixpath.join(self.checkout.name, file) if file else self.checkout.name

    def listed(self, files: FileList) -> str:
        return FileList(count=files.count, names=tuple(map(self.name_of, files.names))).text

    def in_replica(self, file: str) -> str:
        """Return the argument by which `orca cp` finds `file`."""
        mounts = sorted(self.mounts, key=lambda mount: (mount.volume.mount.read_only, mount.spec.is_job))
        path = posixpath.join(self.place, file) if file else self.place
        spec, volume = next((mount for mount in mounts if is_inside(path, place_of(mount.volume))), self.mounts[0])
        return shlex.quote(f"{display_name(spec.id)}:{volume.mount.target}{path.removeprefix(place_of(volume))}")


async def review_files(
    state: ClusterState, specs: Sequence[ServiceSpec], checkouts: Mapping[str, Checkout], found: Findings, ask: AskNode
) -> FileReview:
    """Ask the nodes that have the directories of `specs`. Raises OrcaError, as for a conflict."""
    if state.schema < SchemaChange.BUNDLE_LABELS and any(map(bundle_labels, specs)):
        raise NotAvailableError(explain_unfinished_upgrade(state, SchemaChange.BUNDLE_LABELS))

    warnings: list[str] = []
    harms: list[Harm] = []
    reviewed: set[tuple[ServiceId, str]] = set()
    in_place: set[tuple[ServiceId, str]] = set()
    for directory in _directories(state, specs, checkouts):
        responses = []
        holders = _holders(state, directory, found)
        for node in holders:
            try:
                response = await ask(node, _request_for(state, directory))
            except NodeUnreachableError:
                warnings.append(
                    f"{_name_of(state, node)} did not respond, so {directory.checkout.name} is checked for files that "
                    "were changed there only when a replica starts"
                )
                harms += _unchecked_harms(state, directory, _name_of(state, node))
                continue
            if response.conflicts.count:
                raise _conflict_error(directory, response, _name_of(state, node))
            responses.append(response)
            harms += _file_harms(directory, response)
            warnings += _file_warnings(directory, response)
            warnings += _permission_warnings(state, directory, response, _name_of(state, node))

        for spec, volume in directory.mounts:
            reviewed.add((spec.id, volume.mount.target))
            if len(responses) == len(holders) and _has_started_with_files(state, spec.id, responses):
                in_place.add((spec.id, volume.mount.target))
    labelled = [_with_final_labels(state, spec, reviewed, in_place) for spec in specs]
    return FileReview(labelled, warnings, list(dict.fromkeys(harms)))


def _has_started_with_files(state: ClusterState, service: ServiceId, responses: Sequence[ReviewResponse]) -> bool:
    """Return whether the deploy's files were there before the replicas. A user may have copied them there since."""
    record = state.services.get(service)
    changes = sum(response.updated.count + response.deleted.count for response in responses)
    if record is None or not responses or changes:
        return False
    since_ms = min(revision.at_ms for revision in record.revisions if revision.template == record.current.template)
    return all(response.changed_at_ms <= since_ms for response in responses)


def _directories(
    state: ClusterState, specs: Sequence[ServiceSpec], checkouts: Mapping[str, Checkout]
) -> Iterator[_Directory]:
    mounts = [_Mount(spec, volume) for spec in specs for volume in places_of(state, spec).values()]
    for path, checkout in checkouts.items():
        inside = [mount for mount in mounts if is_inside(mount.volume.path, path)]
        if inside:
            yield _Directory(path, checkout, sorted(inside, key=lambda mount: len(mount.volume.path)))
            continue

        # A preview has a volume in the place of the path, which only the label connects with it.
        for mount in mounts:
            label = files_labels(mount.spec).get(mount.volume.mount.target)
            if not mount.volume.path and label is not None and label.blob in checkout.manifests:
                yield _Directory(mount.volume.id, checkout, [mount])


def _holders(state: ClusterState, directory: _Directory, found: Findings) -> list[NodeId]:
    """Return the nodes whose copy of the directory the replicas use. A former owner may have an outdated one."""
    nodes: set[NodeId] = set()
    for spec, volume in directory.mounts:
        for slot in range(max(1, spec.replicas)):
            nodes |= data_nodes(state, spec, slot, volume)
        if not volume.mount.is_data:
            nodes.update(replica.node for replica in state.allocations_of(spec.id))
    if not nodes:
        nodes = {node for node, paths in found.items() if directory.place in paths and paths[directory.place].exists}
    return sorted(nodes & state.nodes.keys())


def _request_for(state: ClusterState, directory: _Directory) -> ReviewRequest:
    checkout = directory.checkout
    manifests: dict[str, bytes] = {}
    for spec, volume in directory.mounts:
        label = files_labels(spec).get(volume.mount.target)
        if label is None or any(is_inside(place_of(volume), outer) for outer in manifests):
            continue
        if label.blob not in checkout.manifests:
            raise InvalidRequestError(f"the request lacks the list of the files in {checkout.name}")
        manifests[place_of(volume)] = checkout.manifests[label.blob]
    return ReviewRequest(
        project=directory.project,
        place=directory.place,
        manifests=tuple(manifests.items()),
        equals_seed=checkout.equals_seed,
        directories=tuple(checkout.permissions),
        writable=_writable_places(state, directory),
    )


def _writable_places(state: ClusterState, directory: _Directory) -> tuple[str, ...]:
    """Return the places in `directory` that a service of the project can write to, before or after the deploy."""
    volumes = [volume for _, volume in directory.mounts]
    for record in services_of(state, directory.project):
        volumes += places_of(state, record.spec).values()
    writable = {place_of(volume) for volume in volumes if not volume.mount.read_only}
    if any(is_inside(directory.place, place) for place in writable):
        return (directory.place,)
    return tuple(sorted(place for place in writable if is_inside(place, directory.place)))


def _with_final_labels(
    state: ClusterState, spec: ServiceSpec, reviewed: set[tuple[ServiceId, str]], in_place: set[tuple[ServiceId, str]]
) -> ServiceSpec:
    """Keep the deployed label of a mount whose files do not change, so that its replicas stay."""
    record = state.services.get(spec.id)
    deployed = {} if record is None else places_of(state, record.spec)
    deployed_labels = {} if record is None else files_labels(record.spec)
    deployed_bundles = {} if record is None else bundle_labels(record.spec)
    given = files_labels(spec)
    bundles = bundle_labels(spec)

    labels: dict[str, FilesLabel] = {}
    for volume in volumes_of(spec):  # not `places_of`, because the state does not yet have a new preview
        target = volume.mount.target
        is_same_place = target in deployed and place_of(deployed[target]) == place_of(volume)
        label = given.get(target)
        earlier = deployed_labels.get(target) if is_same_place else None
        if is_same_place and target in deployed_bundles and (label is None or volume.mount.read_only):
            bundles.setdefault(target, deployed_bundles[target])  # only another checkout has the files for a new one
        if label is None:
            # A deploy without a checkout, such as an edit of the spec, has no say in the files.
            label = None if (spec.id, target) in reviewed else earlier
        elif earlier is not None and earlier.blob == label.blob:
            label = earlier
        elif is_same_place and earlier is None and (spec.id, target) in in_place:
            label = FilesLabel(label.blob, found_in_place=True)
        if label is not None:
            labels[target] = label
    return with_bundle_labels(with_files_labels(spec, labels), bundles)


def _conflict_error(directory: _Directory, response: ReviewResponse, node: str) -> ConflictError:
    if response.app_files:
        return _app_files_error(directory, response.app_files, node)
    names = directory.listed(response.conflicts)
    first = response.conflicts.names[0]
    local, remote = shlex.quote(directory.name_of(first)), directory.in_replica(first)
    hint = (
        f"save the server's version with `orca cp {remote} {shlex.quote(directory.name_of(first) + '.server')}`, and "
        f"merge what you need into yours; then make both equal with `orca cp {local} {remote}`, and deploy again. If "
        "the file is the app's data, do not copy yours: stop tracking it, or outside a repository move yours away, and "
        f"the server keeps its own. The directory is {directory.place} on {node}"
    )
    if response.is_origin_known:
        message = f"changed both on the server and in this deploy: {names}"
    else:
        message = f"different on the server, and Orca has no record of what it sent there: {names}"
        hint += ". For many files, see `Directories of earlier releases` in the storage reference"
    return ConflictError(f"{message}; nothing was changed", hint=hint)


def _app_files_error(directory: _Directory, files: Mapping[str, str | None], node: str) -> ConflictError:
    reasons = []
    for file, beside in files.items():
        reason = "open for writing" if beside is None else f"the server has {directory.name_of(beside)} beside it"
        reasons.append(f"{directory.name_of(file)} ({reason})")

    if directory.is_outside_git:
        way = f"undo your change to it, or {_keep_advice(directory)}"
    else:
        way = "stop tracking it with `git rm --cached`, and add it to .gitignore"
    hint = (
        f"to let the server keep its data, {way}. If it is not data, stop the service, move any file named beside it "
        f"elsewhere, and deploy again. The directory is {directory.place} on {node}"
    )
    message = f"this deploy would change files that the app uses as its data: {', '.join(reasons)}"
    return ConflictError(f"{message}; nothing was changed", hint=hint)


def _keep_advice(directory: _Directory) -> str:
    in_git = "put the project in git and ignore its data"
    is_project_itself = set(directory.checkout.name.split("/")) <= {".", "..", ""}
    return in_git if is_project_itself else f"move {directory.checkout.name} itself away, or {in_git}"


def _file_harms(directory: _Directory, response: ReviewResponse) -> Iterator[Harm]:
    """Without a repository, an upload that was once sent looks the same as code."""
    for verb, files in (("replaces", response.overwritten), ("deletes", response.erased)):
        if files.count and directory.is_outside_git:
            text = (
                f"{verb} files on the server that are not in git, and so may be data: {directory.listed(files)}; "
                f"to keep them, {_keep_advice(directory)}"
            )
            yield Harm(kind=HarmKind.FILES, project=directory.project, text=text)


def _unchecked_harms(state: ClusterState, directory: _Directory, node: str) -> Iterator[Harm]:
    """The files of a node that does not respond are updated later, when nobody can be asked."""
    deployed = {claim.layer.blob for claim in claims_of(state, directory.project)}
    has_changes = not deployed >= directory.checkout.manifests.keys()
    if has_changes and directory.is_outside_git and _writable_places(state, directory):
        text = f"may replace or delete files in {directory.checkout.name} that are not in git, once {node} responds"
        yield Harm(kind=HarmKind.FILES, project=directory.project, text=text)


def _file_warnings(directory: _Directory, response: ReviewResponse) -> Iterator[str]:
    is_asked_about = directory.is_outside_git and response.erased == response.deleted
    if response.deleted.count and not is_asked_about:
        yield f"no longer tracked, and so deleted on the server: {directory.listed(response.deleted)}"
    if response.kept.count:
        yield f"no longer tracked, but kept, because the server has changed them: {directory.listed(response.kept)}"


def _permission_warnings(
    state: ClusterState, directory: _Directory, response: ReviewResponse, node: str
) -> Iterator[str]:
    """Say how to repeat a `chown` or `chmod` on the server. Apps set owners too, so a deploy never does it unasked."""
    records = (state.services.get(spec.id) for spec, _ in directory.mounts)
    has_failed = any(record is not None and record.rollout.state is RolloutState.FAILED for record in records)
    for path, local in directory.checkout.permissions.items():
        remote = response.permissions.get(path)
        command = "" if remote is None else _command_for(local, remote)
        if command and (local.is_deliberate or has_failed) and directory.place.startswith("/"):
            full = shlex.quote(posixpath.normpath(posixpath.join(directory.place, path)))
            yield (
                f"the owner and mode of {directory.name_of(path)} are not sent, because the server has its own copy; "
                f"if the service needs them, run `sudo {command} {full}` on {node}"
            )


def _command_for(local: Permissions, remote: Permissions) -> str:
    """Return the command that lets those write to the server's directory who can write to the local one, if any."""
    if remote.mode & 0o002:
        return ""
    if local.mode & 0o002:
        return "chmod -R a+rwX"
    if local.uid not in {0, remote.uid}:
        return f"chown -R {local.uid}:{local.gid}"
    return ""


def _name_of(state: ClusterState, node: NodeId) -> str:
    return state.nodes[node].name or node
