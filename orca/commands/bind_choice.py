"""Decide with the cluster which relative binds of a deploy are host paths, and which are shipped.

By itself, a service file says this much: a read-only bind is shipped, and a writable one is not. The exceptions follow
from what the servers have, and from what the project has mounted so far.
"""

import os
import posixpath
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import trio

from orca.client import NodeClient
from orca.commands import local_files
from orca.errors import ForbiddenError
from orca.git.tracked_files import TrackedFiles
from orca.model.ids import ProjectName, ServiceId, split_service_id
from orca.model.sources.directories import (
    DirectoriesReply,
    DirectoriesRequest,
    DirectoryMount,
    ProjectDirectory,
    RelativeDirectory,
)
from orca.model.spec.service import ServiceSpec
from orca.specs.relative_binds import RelativeBind


@dataclass
class BindChoice:
    """The exceptions, by the local path of the bind.

    `live` paths are read-only, and yet mounted from a checkout on a server. `shared` files are read-only, and stay in
    the directory that a service writes to. `frozen` files are writable, but cannot be mounted from a host. `labelled`
    paths get a new bundle label. The `portable` files among them are not mounted from the checkout.
    """

    live: set[str] = field(default_factory=set)
    shared: set[str] = field(default_factory=set)
    frozen: set[str] = field(default_factory=set)
    labelled: set[str] = field(default_factory=set)
    portable: set[str] = field(default_factory=set)
    warnings: list[str] = field(default_factory=list)

    def may_ship(self, bind: RelativeBind) -> bool:
        """Return whether `bind` is shipped, unless a service writes in or around it."""
        path = bind.mount.source
        return path in self.frozen or (bind.mount.read_only and path not in self.live and path not in self.shared)


@dataclass(frozen=True)
class BindChooser:
    """A commit has no `service_files`. An adoption keeps the very files that Compose has mounted."""

    specs: Sequence[ServiceSpec]
    service_files: Sequence[str]
    tracked: TrackedFiles
    is_new_preview: bool = False
    is_adoption: bool = False

    async def choose(self, client: NodeClient, binds: Sequence[RelativeBind]) -> BindChoice:
        """Return the exceptions among `binds`. Raises OrcaError."""
        projects: dict[ProjectName, dict[str, list[RelativeBind]]] = {}
        for bind in binds:
            by_path = projects.setdefault(split_service_id(bind.service)[0], {})
            by_path.setdefault(bind.mount.source, []).append(bind)

        choice = BindChoice()
        for project, by_path in projects.items():
            reply = await self._ask(client, project, by_path)
            await trio.to_thread.run_sync(self.add_project, choice, by_path, reply)
        return choice

    async def _ask(
        self, client: NodeClient, project: ProjectName, by_path: Mapping[str, Sequence[RelativeBind]]
    ) -> DirectoriesReply:
        asked = []
        for path, binds in by_path.items():
            mounts = tuple(DirectoryMount(service=bind.service, target=bind.mount.target) for bind in binds)
            local = path if self.service_files else ""
            asked.append(RelativeDirectory(relative=posixpath.normpath(binds[0].written), mounts=mounts, local=local))

        request = DirectoriesRequest(directories=tuple(asked), service_files=tuple(self.service_files))
        try:
            return await client.about_sources.directories(project, request)
        except ForbiddenError:  # a preview that this token is about to create
            return DirectoriesReply(directories=tuple(ProjectDirectory(path=path, is_new=True) for path in by_path))

    def add_project(
        self, choice: BindChoice, by_path: Mapping[str, Sequence[RelativeBind]], reply: DirectoriesReply
    ) -> None:
        """Add to `choice` the exceptions among the binds of one project. Blocks, and raises InvalidRequestError."""
        places = dict(zip(by_path, reply.directories, strict=True))
        writable = [path for path, binds in by_path.items() if not all(bind.mount.read_only for bind in binds)]
        directories = [path for path in writable if not os.path.isfile(path)]  # noqa: PTH113 - never raises
        is_preview = reply.is_preview or self.is_new_preview
        # A project that has its data elsewhere does not run from this checkout, although that is on a server.
        runs_from_here = (
            reply.allows_host_files and not is_preview and all(places[path].is_local for path in directories)
        )

        for path, binds in by_path.items():
            place = places[path]
            around = [outer for outer in directories if outer != path and Path(path).is_relative_to(outer)]
            if path in writable:
                if not any(str(outer) in by_path for outer in Path(path).parents):
                    self._choose_writable(choice, binds, place, allows_host_files=reply.allows_host_files)
            elif any(Path(inner).is_relative_to(path) for inner in writable):
                continue  # it has to show what is written there, and so is never shipped
            elif around:
                is_live = runs_from_here and _is_same_file(path, place)
                outer = min(around, key=len)
                is_expected = not is_preview and _is_read_by_others(binds, place, by_path[outer], places[outer])
                if place.is_mounted or is_live or is_expected:
                    choice.shared.add(path)
            elif place.is_live and not _is_same_file(path, place):
                choice.live.add(path)  # the checkout on the server has files that this one lacks
            elif runs_from_here and _is_same_file(path, place) and self._has_untracked_files(path):
                self._choose_live(choice, binds, place)

    def _choose_writable(
        self, choice: BindChoice, binds: Sequence[RelativeBind], place: ProjectDirectory, *, allows_host_files: bool
    ) -> None:
        path = binds[0].mount.source
        if not all(bind.mount.is_data for bind in binds):
            return
        if not os.path.isfile(path):  # noqa: PTH113 - never raises
            if place.is_shipped and not os.path.lexists(path):
                choice.frozen.add(path)  # only the project remembers it
            return
        if not allows_host_files and not place.has_bundle:
            is_known_data = place.is_mounted or place.is_data or self.is_adoption
            if not (is_known_data or any(bind.asks_to_write for bind in binds)):
                choice.frozen.add(path)
            return

        is_in_git = bool(self.tracked.is_commit or self.tracked.files_below(Path(os.path.realpath(path))))
        if place.is_local or self.is_adoption:
            is_portable = is_in_git or place.is_shipped or any(map(self._needs_other_nodes, _services(binds)))
            if self.is_adoption or place.is_data or not is_portable:
                return
            choice.portable.add(path)
        if not place.is_data or (place.has_bundle and self.tracked.is_tracked(Path(path))):
            choice.labelled.add(path)

    def _choose_live(self, choice: BindChoice, binds: Sequence[RelativeBind], place: ProjectDirectory) -> None:
        first = binds[0]
        if any(map(self._needs_other_nodes, _services(binds))):
            reason = "its service must be able to run on other nodes"
        elif len(place.inodes) > 1:
            reason = f"a replica could otherwise get the files that another node has at {place.path}"
        else:
            choice.live.add(first.mount.source)
            choice.labelled.add(first.mount.source)
            return
        choice.warnings.append(
            f"{first.where}: {first.written} is shipped, because {reason}; changes on this host appear only after the "
            "next deploy"
        )

    def _has_untracked_files(self, path: str) -> bool:
        """A directory that git has only as a placeholder is there for untracked files, although it has none yet."""
        root = Path(os.path.realpath(path))
        index = self.tracked.files_below(root)
        has_tracked_files = False
        try:
            for file in local_files.walk(root):
                if file.is_directory:
                    continue
                if index is None or file.parts not in index:
                    return True
                has_tracked_files |= not (file.parts and file.is_placeholder)
        except OSError:  # git could not have checked out what this user cannot read
            return True
        return not has_tracked_files

    def _needs_other_nodes(self, service: ServiceId) -> bool:
        spec = next(spec for spec in self.specs if spec.id == service)
        placement = spec.placement
        is_placed = any((placement.node, placement.labels, placement.constraints, placement.copies_per_node_max))
        is_replicated = spec.fails_over or spec.standby is not None or spec.postgres is not None
        return spec.is_global or is_placed or is_replicated


def _services(binds: Sequence[RelativeBind]) -> list[ServiceId]:
    return [bind.service for bind in binds]


def _is_read_by_others(
    binds: Sequence[RelativeBind], place: ProjectDirectory, outer_binds: Sequence[RelativeBind], outer: ProjectDirectory
) -> bool:
    """Return whether `binds` let other services read a file that the server has in the writable directory `outer`.

    A service that has the directory itself mounts a file in it again only to get it shipped.
    """
    writers = [bind.service for bind in outer_binds if not bind.mount.read_only]
    is_on_server = outer.is_new or (bool(place.inodes) and Path(place.path).is_relative_to(outer.path))
    return is_on_server and not place.is_shipped and set(writers).isdisjoint(_services(binds))


def _is_same_file(path: str, place: ProjectDirectory) -> bool:
    """Return whether a node has this very file or directory, and not just another checkout at the same path."""
    try:
        return place.is_local and Path(path).stat().st_ino in place.inodes
    except OSError:
        return False
