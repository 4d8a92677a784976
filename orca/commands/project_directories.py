"""Give a deploy's relative binds the paths at which their project has them, and add their files to the deploy."""

import os
import posixpath
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio
from msgspec.structs import replace

from orca.client import NodeClient
from orca.commands.bind_choice import BindChoice
from orca.commands.deploy import DeployInput
from orca.commands.directory_contents import Contents, LocalDirectory
from orca.errors import ForbiddenError
from orca.git.tracked_files import TrackedFiles
from orca.model.deploys.harm import Harm, HarmKind
from orca.model.ids import ProjectName, ServiceId, split_service_id
from orca.model.sources.directories import (
    DirectoriesReply,
    DirectoriesRequest,
    DirectoryMount,
    ProjectDirectory,
    RelativeDirectory,
)
from orca.model.sources.sent_files import FilesLabel, files_labels, with_files_labels
from orca.model.spec.service import MountSpec
from orca.specs.relative_binds import RelativeBind


@dataclass(frozen=True)
class Upload:
    """How the files of a new directory are sent. A plan only measures them, and a preview has `data_from` another."""

    is_plan: bool = False
    data_from: ProjectName | None = None


@dataclass(frozen=True)
class LocalSources:
    """Where a deploy's files are. A commit has no `service_files`, because its files do not stay."""

    service_files: Sequence[str]
    tracked: TrackedFiles
    env_files: Collection[Path] = ()
    choice: BindChoice = field(default_factory=BindChoice)


@dataclass
class _Directory:
    """An outermost relative bind, and all `binds` of its project that are at or below it."""

    outermost: RelativeBind
    binds: list[RelativeBind] = field(default_factory=list)

    @property
    def local(self) -> str:
        return self.outermost.mount.source

    def below(self, bind: RelativeBind) -> str:
        return bind.mount.source.removeprefix(self.local).lstrip("/")


async def with_project_directories(
    client: NodeClient, given: DeployInput, binds: Sequence[RelativeBind], sources: LocalSources, upload: Upload
) -> DeployInput:
    """Return `given` with the project's own paths, and with the files that go there. Raises OrcaError."""
    unshipped = {(spec.id, mount.target) for spec in given.specs for mount in spec.mounts if mount.content is None}
    paths: dict[tuple[ServiceId, str], str] = {}
    for project in dict.fromkeys(spec.project for spec in given.specs):
        own = [bind for bind in binds if split_service_id(bind.service)[0] == project]
        directories = _group(bind for bind in own if _place_of(bind) in unshipped)
        reply = await _find(client, project, directories, sources, upload.data_from)
        for directory, place in zip(directories, reply.directories, strict=False):
            if not await _belongs_to_project(directory, place):
                continue
            for bind in directory.binds:
                paths[_place_of(bind)] = posixpath.normpath(posixpath.join(place.path, directory.below(bind)))

            is_preview = reply.is_preview or upload.data_from is not None
            if is_preview or not place.is_local:
                local = await _local_directory(directory, place, sources)
                is_seeded = place.is_new and not is_preview and await _can_seed(directory)
                read = partial(local.contents, is_seeded=is_seeded, is_plan=upload.is_plan)
                contents = await trio.to_thread.run_sync(read)
                if not is_preview:
                    contents.warnings[:0] = _place_warnings(directory, place)
                else:
                    contents.warnings.clear()  # they are about a path that a preview does not use
                given = _with_contents(given, directory, place, contents)
    return _with_paths(given, paths)


async def _belongs_to_project(directory: _Directory, place: ProjectDirectory) -> bool:
    """A path that no service writes to does only if it is mounted already, or is too large to be shipped."""
    if place.is_mounted or place.sent or any(not bind.mount.read_only for bind in directory.binds):
        return True
    local = trio.Path(directory.local)
    return place.is_new and (await local.is_dir() or await local.is_file())


async def _can_seed(directory: _Directory) -> bool:
    """With `data = false`, a directory is created on whichever node runs the service, with only its tracked files."""
    return any(bind.mount.is_data for bind in directory.binds) and await trio.Path(directory.local).exists()


async def _local_directory(directory: _Directory, place: ProjectDirectory, sources: LocalSources) -> LocalDirectory:
    return LocalDirectory(
        root=Path(await trio.to_thread.run_sync(os.path.realpath, directory.local)),
        where=directory.outermost.where,
        written=directory.outermost.written,
        place=place,
        mounted={directory.below(bind) for bind in directory.binds},
        tracked=sources.tracked,
        env_files=sources.env_files,
        has_bundle=directory.local in sources.choice.labelled,
    )


def _place_of(bind: RelativeBind) -> tuple[ServiceId, str]:
    return bind.service, bind.mount.target


def _group(binds: Iterable[RelativeBind]) -> list[_Directory]:
    """Keep binds that lie inside each other together, so that their services still share those files."""
    directories: dict[Path, _Directory] = {}
    for bind in sorted(binds, key=lambda bind: len(bind.mount.source)):
        path = Path(bind.mount.source)
        outer = next((one for one in path.parents if one in directories), path)
        directories.setdefault(outer, _Directory(bind)).binds.append(bind)
    return list(directories.values())


async def _find(
    client: NodeClient,
    project: ProjectName,
    directories: Sequence[_Directory],
    sources: LocalSources,
    source: ProjectName | None,
) -> DirectoriesReply:
    """Return the place of each directory; no places if the node cannot tell."""
    if not directories:
        return DirectoriesReply(directories=())
    asked = []
    for directory in directories:
        mounts = (
            DirectoryMount(service=bind.service, target=bind.mount.target, below=directory.below(bind))
            for bind in directory.binds
        )
        relative = posixpath.normpath(directory.outermost.written)
        local = directory.local if sources.service_files and directory.local not in sources.choice.portable else ""
        asked.append(RelativeDirectory(relative=relative, mounts=tuple(mounts), local=local))

    request = DirectoriesRequest(directories=tuple(asked), service_files=tuple(sources.service_files))
    try:
        return await client.about_sources.directories(project, request)
    except ForbiddenError:  # a preview that this token is about to create
        if source is None:
            return DirectoriesReply(directories=())

    # The token may ask about the source, and the reply says what the cluster can do.
    reply = await client.about_sources.directories(source, request)
    places = (ProjectDirectory(path=directory.local, is_new=True) for directory in directories)
    return replace(reply, directories=tuple(places), is_preview=True)


def _with_paths(given: DeployInput, paths: Mapping[tuple[ServiceId, str], str]) -> DeployInput:
    def moved(service: ServiceId, mount: MountSpec) -> MountSpec:
        path = paths.get((service, mount.target))
        return mount if path is None or mount.content is not None else replace(mount, source=path)

    specs = tuple(replace(spec, mounts=tuple(moved(spec.id, one) for one in spec.mounts)) for spec in given.specs)
    return replace(given, specs=specs)


def _place_warnings(directory: _Directory, place: ProjectDirectory) -> list[str]:
    if place.is_new or place.is_mounted:
        return []
    return [f"{directory.outermost.where}: {directory.outermost.written} is {place.path}, which exists already"]


def _with_contents(
    given: DeployInput, directory: _Directory, place: ProjectDirectory, contents: Contents
) -> DeployInput:
    outermost = directory.outermost
    labels: dict[ServiceId, dict[str, FilesLabel]] = {}
    for bind in directory.binds:
        if (blob := contents.files.get(directory.below(bind))) is not None:
            labels.setdefault(bind.service, {})[bind.mount.target] = FilesLabel(blob)
    specs = tuple(with_files_labels(spec, files_labels(spec) | labels.get(spec.id, {})) for spec in given.specs)

    project = split_service_id(outermost.service)[0]
    harms = (Harm(kind=HarmKind.UNTRACKED_FILES, project=project, text=contents.harm),) if contents.harm else ()
    return replace(
        given,
        specs=specs,
        archives=given.archives | contents.blobs,
        seeds=given.seeds if contents.seed is None else given.seeds | {place.path: contents.seed},
        warnings=(*given.warnings, *contents.warnings),
        harms=(*given.harms, *harms),
    )
