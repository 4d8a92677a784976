"""Find the host path of a directory that a project mounts by a relative path. Never blocks.

The directory belongs to the project, so the path must not depend on the checkout that deploys it. These are tried in
order:

1. The path that a service mounts there now.
2. A path at which the project has had it before: in Orca's own place, or at the client's path.
3. The client's path, if a node has files there that are no other project's.
4. The one path of the project's data that ends in the same way. An earlier release used the path of some checkout.
5. For a new directory, the client's path if the checkout is on a node, and otherwise Orca's own place.
"""

import posixpath
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from consensus.state.cluster import ClusterState
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.records.volumes import VolumeRecord
from node.app_data.volumes.bind_path_inspection import Findings
from node.runtime.bind_source_inspection import PathInfo
from node.runtime.volume_identity import Fingerprint
from orca.errors import ConflictError
from orca.model.ids import ProjectName
from orca.model.sources.bundle_labels import bundle_labels
from orca.model.sources.directories import DirectoriesRequest, ProjectDirectory, RelativeDirectory
from orca.model.spec.service import MountSpec, ServiceSpec
from orca.model.volumes.storage import volumes_of


@dataclass
class DirectoryFinder:
    """Responds to one `request`. `root` is Orca's own place for the directories of all projects."""

    state: ClusterState
    project: ProjectName
    root: str
    request: DirectoriesRequest

    def __post_init__(self) -> None:
        binds = [record for record in self.state.volumes.values() if record.path]
        self._records = [record for record in binds if record.id.startswith(f"{self.project}/")]
        self._foreign = {record.path for record in binds if not record.id.startswith(f"{self.project}/")}
        self._findings: Findings = {}

    def paths_to_survey(self) -> list[str]:
        """Return the host paths that `find` needs findings for."""
        paths = set(self.request.service_files)
        for directory in self.request.directories:
            paths.update((directory.local, self._own_path(directory), *self._mounted_paths(directory)))
        return sorted(path for path in paths if path.startswith("/"))

    def find(self, findings: Findings) -> tuple[ProjectDirectory, ...]:
        """Return the directories. Raises ConflictError if the project has one of them in several places."""
        self._findings = findings
        found = []
        for directory in self.request.directories:
            path = self._path_of(directory)
            records = self._records_in(path)
            has_had_data = any(record.homes or any(one.fingerprint for one in record.locations) for record in records)
            deployed = list(self._deployed_mounts(directory))
            on_host = [(spec, mount) for spec, mount in deployed if mount.content is None and mount.source == path]
            labelled = [mount for spec, mount in on_host if mount.target in bundle_labels(spec)]
            is_unwritten = any(not mount.is_data for mount in labelled)
            is_missing = not (has_had_data or is_unwritten or self._seen(path).exists)
            fingerprints = (paths[path].fingerprint for paths in findings.values() if path in paths)
            found.append(
                ProjectDirectory(
                    path=path,
                    is_new=path == self._own_path(directory) and is_missing,
                    is_mounted=path in self._mounted_paths(directory),
                    is_local=path == directory.local and self._has_checkout(),
                    seed=next((record.seed for record in records if record.seed), ""),
                    is_data=bool(records) or any(mount.is_data for _, mount in on_host),
                    is_shipped=any(mount.content is not None for _, mount in deployed),
                    has_bundle=bool(labelled),
                    is_live=bool(labelled) and all(mount.read_only and mount.is_data for mount in labelled),
                    inodes=tuple(Fingerprint.parse(text).inode for text in fingerprints if text),
                )
            )
        return tuple(found)

    def _path_of(self, directory: RelativeDirectory) -> str:
        own, local = self._own_path(directory), directory.local
        is_taken = any(is_inside(path, local) for path in self._foreign) and not self._has_checkout()
        has_local_files = bool(local) and self._seen(local).has_data and not is_taken

        if mounted := self._mounted_paths(directory):
            path = _only(mounted, directory)
            return local if has_local_files and self._is_gone(path) else path  # the user has moved the checkout
        for path in filter(None, (own, local)):
            if self._records_in(path):
                return path
        if has_local_files:
            return local
        if earlier := self._earlier_paths(directory):
            return _only(earlier, directory)
        return local if local and self._has_checkout() else own

    def _own_path(self, directory: RelativeDirectory) -> str:
        parts = ["_parent" if part == ".." else part for part in directory.relative.split("/")]
        return posixpath.normpath("/".join((self.root, self.project, *parts)))

    def _deployed_mounts(self, directory: RelativeDirectory) -> Iterator[tuple[ServiceSpec, MountSpec]]:
        """Yield what the deployed services have at the targets of `directory`."""
        for asked in directory.mounts:
            record = self.state.services.get(asked.service)
            if record is not None and record.spec.project == self.project:
                yield from ((record.spec, mount) for mount in record.spec.mounts if mount.target == asked.target)

    def _mounted_paths(self, directory: RelativeDirectory) -> set[str]:
        """Return where the deployed services have the directory, judging by their mounts at the same targets."""
        found: set[str] = set()
        for mount in directory.mounts:
            record = self.state.services.get(mount.service)
            if record is not None and record.spec.project == self.project:
                paths = (volume.path for volume in volumes_of(record.spec) if volume.mount.target == mount.target)
                found.update(_matches(paths, directory, mount.below))
        return found

    def _earlier_paths(self, directory: RelativeDirectory) -> set[str]:
        """Return where a service that was removed or renamed may have had the directory."""
        if not _ending(directory):
            return set()
        # A path that is mounted for another purpose is not this directory, whatever its name.
        targets = {mount.target for mount in directory.mounts}
        in_use = {
            volume.path
            for record in services_of(self.state, self.project)
            for volume in volumes_of(record.spec)
            if volume.mount.target not in targets
        }
        paths = [record.path for record in self._records if record.path not in in_use]
        found = {path for mount in directory.mounts for path in _matches(paths, directory, mount.below)}

        # `/x/db/data` is `./db/data` rather than `./data`, if the files have both.
        longer = [_ending(other) for other in self.request.directories if len(_ending(other)) > len(_ending(directory))]
        return {path for path in found if not path.endswith(tuple(longer)) and not is_inside(path, self.root)}

    def _records_in(self, path: str) -> list[VolumeRecord]:
        return [record for record in self._records if is_inside(record.path, path)]

    def _has_checkout(self) -> bool:
        return any(self._seen(file).exists for file in self.request.service_files)

    def _is_gone(self, path: str) -> bool:
        """A node that has not responded may still have the path."""
        holders = {location.node for record in self._records_in(path) for location in record.locations}
        return holders <= self._findings.keys() and not self._seen(path).exists

    def _seen(self, path: str) -> PathInfo:
        """Return the path as the node sees it that has most of it."""
        seen = (found[path] for found in self._findings.values() if path in found)
        return max(seen, key=lambda info: (info.has_data, info.exists), default=PathInfo())


def _ending(directory: RelativeDirectory) -> str:
    """Return the part of the path that is the same in every checkout, with a leading slash unless it is empty."""
    return "".join(f"/{part}" for part in directory.relative.split("/") if part not in {".", ".."})


def _matches(paths: Iterable[str], directory: RelativeDirectory, below: str) -> Iterator[str]:
    """Yield the directory's path for each of `paths` that could be its entry `below`."""
    tail = f"/{below}" if below else ""
    for path in paths:
        if path and path.endswith(_ending(directory) + tail):
            yield path.removesuffix(tail)


def _only(paths: set[str], directory: RelativeDirectory) -> str:
    if len(paths) == 1:
        return min(paths)
    if directory.local in paths:
        return directory.local
    raise ConflictError(
        f"the project has {directory.relative} in several places: {', '.join(sorted(paths))}; nothing was changed",
        hint="mount each by its absolute path",
    )
