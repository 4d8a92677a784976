"""Give a deploy's relative binds the paths at which their project has them, and send the files of the new ones."""

import hashlib
import io
import os
import posixpath
import stat
import tarfile
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from orca import safe_paths
from orca.client import NodeClient
from orca.commands.deploy import DeployInput
from orca.errors import ForbiddenError, InvalidRequestError, PayloadTooLargeError
from orca.model.ids import BlobDigest, ProjectName, ServiceId, split_service_id
from orca.model.sources.directories import (
    GIT_PLACEHOLDERS,
    DirectoriesRequest,
    DirectoryMount,
    ProjectDirectory,
    RelativeDirectory,
    Seed,
)
from orca.model.spec import MountSpec
from orca.model.storage import COPIES
from orca.model.units import format_bytes
from orca.specs.relative_binds import RelativeBind

UNASKED_BYTES_MAX: Final = 16 * 2**20
SEED_BYTES_MAX: Final = 250 * 2**20
"""The archive is one blob, and so this is a little less than a node accepts."""
_ENTRY_BYTES: Final = 4 * tarfile.BLOCKSIZE  # the headers and the padding of an entry
_NO_FILES: Final = "none"
_START_EMPTY: Final = "to start empty, move it away for this deploy, or mount a named volume"


@dataclass(frozen=True)
class Upload:
    """How the files of a new directory are sent. A plan only measures them, and a preview has another project's.

    `confirm` gets a question about a large upload, and may raise to prevent it.
    """

    is_plan: bool = False
    is_preview: bool = False
    confirm: Callable[[str], Awaitable[None]] | None = None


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


@dataclass(frozen=True)
class _Files:
    """The local files of a directory. `digest` is empty if it has none that are worth sending."""

    count: int
    size: int
    digest: str


async def with_project_directories(
    client: NodeClient, given: DeployInput, binds: Sequence[RelativeBind], service_files: Sequence[str], upload: Upload
) -> DeployInput:
    """Return `given` with the project's own paths.

    A commit has no `service_files`, because its files do not stay.
    """
    unshipped = {(spec.id, mount.target) for spec in given.specs for mount in spec.mounts if mount.content is None}
    offered = {(service, mount.target) for service, mounts in given.host_binds.items() for mount in mounts}
    paths: dict[tuple[ServiceId, str], str] = {}
    for project in dict.fromkeys(spec.project for spec in given.specs):
        own = [bind for bind in binds if split_service_id(bind.service)[0] == project]
        directories = _group(bind for bind in own if _place_of(bind) in unshipped | offered)
        found, is_preview = await _find(client, project, directories, service_files)
        for directory, place in zip(directories, found, strict=False):
            # A path that no service writes to is not the project's data, unless it has been mounted already.
            written = [bind for bind in directory.binds if not bind.mount.read_only and _place_of(bind) in unshipped]
            if not written and not place.is_mounted:
                continue
            for bind in directory.binds:
                paths[_place_of(bind)] = posixpath.normpath(posixpath.join(place.path, directory.below(bind)))
            if written and not (place.is_local or is_preview or upload.is_preview):
                given = await _with_files(given, directory, place, upload)
    return _with_paths(given, paths, keeps_local=bool(service_files))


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
    client: NodeClient, project: ProjectName, directories: Sequence[_Directory], service_files: Sequence[str]
) -> tuple[Sequence[ProjectDirectory], bool]:
    """Return the place of each directory, and whether the project is a preview; no places if the node cannot tell."""
    if not directories:
        return (), False
    asked = []
    for directory in directories:
        mounts = (
            DirectoryMount(service=bind.service, target=bind.mount.target, below=directory.below(bind))
            for bind in directory.binds
        )
        relative = posixpath.normpath(directory.outermost.written)
        local = directory.local if service_files else ""
        asked.append(RelativeDirectory(relative=relative, mounts=tuple(mounts), local=local))

    request = DirectoriesRequest(directories=tuple(asked), service_files=tuple(service_files))
    try:
        reply = await client.about_sources.directories(project, request)
    except ForbiddenError:  # a preview that this token is about to create
        return (), False
    return reply.directories, reply.is_preview


def _with_paths(given: DeployInput, paths: Mapping[tuple[ServiceId, str], str], *, keeps_local: bool) -> DeployInput:
    def moved(service: ServiceId, mount: MountSpec) -> MountSpec:
        path = paths.get((service, mount.target))
        return mount if path is None or mount.content is not None else replace(mount, source=path)

    specs = tuple(replace(spec, mounts=tuple(moved(spec.id, one) for one in spec.mounts)) for spec in given.specs)
    host_binds = {}
    for service, mounts in given.host_binds.items():
        if kept := [moved(service, one) for one in mounts if keeps_local or (service, one.target) in paths]:
            host_binds[service] = tuple(kept)
    return replace(given, specs=specs, host_binds=host_binds)


async def _with_files(
    given: DeployInput, directory: _Directory, place: ProjectDirectory, upload: Upload
) -> DeployInput:
    """Add the local files of a new directory to the deploy, or say that they stay behind."""
    bind = directory.outermost
    local = Path(await trio.to_thread.run_sync(os.path.realpath, directory.local))
    name = f"{bind.where}: {bind.written}"
    if not (place.is_new or place.is_mounted):
        given = replace(given, warnings=(*given.warnings, f"{name} is {place.path}, which exists already"))
    if not await trio.Path(local).exists():
        return given

    # With `data = false`, a directory is created empty on whichever node runs the service.
    if not place.is_new or not any(one.mount.is_data for one in directory.binds):
        if not await trio.to_thread.run_sync(_has_changed, local, place.seed):
            return given
        state = "have changed, but are" if place.seed else "are"
        warning = (
            f"{name}: the files here {state} not sent, because the project's own are in {place.path}; "
            "only if it is configuration that no service writes, mount it with `:ro` to ship it with every deploy"
        )
        return replace(given, warnings=(*given.warnings, warning))

    try:
        files = await trio.to_thread.run_sync(_survey, local)
        amount = f"{files.count} file{'' if files.count == 1 else 's'}, {format_bytes(files.size)}"
        if files.size > UNASKED_BYTES_MAX and not upload.is_plan and upload.confirm is not None:
            limit = format_bytes(UNASKED_BYTES_MAX)
            await upload.confirm(f"{bind.written} is new and has more than {limit}. Send {amount} to the server?")
        archive = b"" if upload.is_plan else await trio.to_thread.run_sync(_pack, local)
    except OSError as error:
        message = f"{name} is new, and its files cannot be sent: {error.filename}: {error.strerror}"
        raise InvalidRequestError(message, hint=f"make them readable; or {_START_EMPTY}") from error
    except PayloadTooLargeError as error:
        hint = f"copy it to {place.path} on one server, for example with rsync; or {_START_EMPTY}"
        raise PayloadTooLargeError(f"{name} is new, and {error.message}", hint=hint) from error

    digest = BlobDigest(f"sha256:{hashlib.sha256(archive).hexdigest()}")
    seed = Seed(digest=files.digest or _NO_FILES, archive=digest if archive else None)
    warning = f"{name} is new, and starts in {place.path} with what is here ({amount}); later deploys leave it alone"
    return replace(
        given,
        blobs={**given.blobs, digest: archive} if archive else given.blobs,
        seeds={**given.seeds, place.path: seed},
        warnings=(*given.warnings, warning),
    )


def _has_changed(local: Path, seed: str) -> bool:
    """Return whether `local` has files, and others than those that the directory started with. Blocks."""
    try:
        return _survey(local).digest not in {"", seed}
    except (OSError, PayloadTooLargeError):  # no directory has started with such files
        return True


def _survey(local: Path) -> _Files:
    """Measure and hash what git would keep of the files. Blocks, and raises OSError or PayloadTooLargeError."""
    digest = hashlib.sha256()
    count = size = archive_size = 0
    has_files = False
    for parts, status, file, link in safe_paths.walk(local):
        if _is_copy(parts):
            continue
        length = 0 if file is None else status.st_size
        archive_size += _ENTRY_BYTES + length
        if archive_size > SEED_BYTES_MAX:
            raise PayloadTooLargeError(f"has more than the {format_bytes(SEED_BYTES_MAX)} that a deploy can send")
        if file is None and not link:
            continue
        count += 1
        size += length
        is_placeholder = parts[-1] in GIT_PLACEHOLDERS if parts else not length
        if is_placeholder or ".git" in parts:
            continue

        has_files = True
        content = link if file is None else hashlib.file_digest(file, "sha256").hexdigest()  # type: ignore[arg-type]
        digest.update(repr((parts, bool(status.st_mode & stat.S_IXUSR), content)).encode())
    return _Files(count, size, f"sha256:{digest.hexdigest()}" if has_files else "")


def _pack(local: Path) -> bytes:
    """Return the files as a tar archive, with their modes and numeric owners. Blocks, and raises OSError."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for member, file in safe_paths.tar_members(local, "files"):
            if not _is_copy(member.name.split("/")):
                tar.addfile(member, file)
    return buffer.getvalue()


def _is_copy(parts: Sequence[str]) -> bool:
    """Return whether a path belongs to the data that Orca has set aside in a checkout."""
    return any(part.endswith(COPIES) for part in parts)
