"""Find the directories of volumes on this node, whichever runtime keeps them."""

import os
import subprocess
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.volume_transfers import VolumeRef
from node.app_data.backups.volumes import VolumeData
from node.app_data.volumes.start_check import is_emptied
from node.app_data.volumes.transfer.messages import Storage
from node.runtime.bind_source_inspection import inspect_path
from node.runtime.bind_sources import BindSources
from node.runtime.volume_directory import VolumeDirectory
from node.runtime.volume_identity import Fingerprint, is_same_volume
from node.runtime.wasm.mounts import VOLUME_NAME
from orca.errors import ConflictError, RuntimeUnavailableError
from orca.host.child_processes import run_program
from orca.host.safe_paths import Directory
from orca.model.ids import NodeId, ProjectName
from orca.model.spec.service import RuntimeKind
from orca.model.volumes.storage import COPIES, local_volumes

if TYPE_CHECKING:
    from node.runtime.docker.volume.paths import ContainerMount, DockerVolume, DockerVolumePaths


@dataclass(frozen=True)
class LocalVolume:
    """A volume's directory. It may not exist if it is a bind path or a Wasm volume."""

    ref: VolumeRef
    storage: Storage
    directory: VolumeDirectory
    docker: DockerVolume | None = None

    @property
    def is_accessible(self) -> bool:
        """Whether the node can work on the files itself, rather than only through Docker."""
        return self.docker is None or (self.docker.is_plain and os.access(self.directory.path.parent, os.W_OK))


async def on_disk[**P, T](call: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Run a blocking file operation to its end, even if cancelled. Raises ConflictError."""
    try:
        return await trio.to_thread.run_sync(partial(call, *args, **kwargs))
    except OSError as error:
        place = "" if error.filename is None else f"{error.filename}: "
        raise ConflictError(f"{place}{error.strerror or error}") from error


async def disk_usage(path: Path) -> int | None:
    """Return the bytes that a directory or file occupies, or None if it cannot be read. Follows no link."""
    try:
        parent = await trio.to_thread.run_sync(Directory, path.parent, abandon_on_cancel=True)
    except OSError:
        return None
    command = ["du", "-sk", f"--exclude={COPIES}", "--", path.name or "."]
    with parent:
        done = await run_program(command, cwd=parent.pinned, stderr=subprocess.DEVNULL)
    size = done.stdout.partition(b"\t")[0]  # files that vanish meanwhile make it fail, but it still prints the total
    return int(size) * 1024 if size.isdigit() and os.access(path, os.R_OK) else None


class LocalVolumes:
    """The volumes on this node. `docker` is None if that runtime is disabled.

    A host may have no engine although Docker is enabled. That is an error except for the volumes of Wasm services,
    because a volume that cannot be looked up must not pass for one that does not exist.
    """

    def __init__(
        self,
        docker: DockerVolumePaths | None,
        wasm_dir: Path,
        data: Mapping[RuntimeKind, VolumeData],
        state: Callable[[], ClusterState],
    ) -> None:
        self._docker = docker
        self._wasm_dir = wasm_dir
        self._binds = BindSources(wasm_dir.parent)
        self._data = data
        self._state = state

    async def find(self, ref: VolumeRef) -> list[LocalVolume]:
        """Return every place where the volume, or a copy of it, may be. Raises ConflictError for a planted link."""
        if ref.path:
            return [await self.create(ref, Storage.BIND)]
        project, name = _split(ref)
        found = [] if ref.engine_name or not VOLUME_NAME.fullmatch(name) else [await self.create(ref, Storage.WASM)]
        try:
            volume = None if self._docker is None else await self._docker.find(project, name, ref.engine_name)
        except RuntimeUnavailableError:
            if found and await self._is_wasm_only(found[0]):
                return found
            raise
        return found if volume is None else [await _of_docker(ref, volume), *found]

    async def create(self, ref: VolumeRef, storage: Storage) -> LocalVolume:
        """Return the place for a copy. Only Docker needs the volume to exist for that."""
        project, name = _split(ref)
        if storage is not Storage.DOCKER and ref.path:
            return LocalVolume(ref, storage, VolumeDirectory(await self._binds.resolve(ref.path), is_resolved=True))
        if storage is not Storage.DOCKER:
            return LocalVolume(ref, storage, await on_disk(VolumeDirectory, self._wasm_dir / project / name))
        if self._docker is None:
            raise ConflictError(f"volume {ref.label} needs Docker, which is disabled")
        return await _of_docker(ref, await self._docker.create(project, name, ref.engine_name))

    async def remove(self, volume: LocalVolume) -> None:
        """Remove a volume that Orca created, unless it has data or copies."""
        directory = volume.directory
        if volume.storage is Storage.WASM:
            with suppress(OSError):
                await trio.Path(directory.path).rmdir()
        elif self._docker is not None and volume.docker is not None:
            if volume.is_accessible and await on_disk(lambda: directory.has_data() or directory.has_copies()):
                return
            await self._docker.remove(*_split(volume.ref), volume.ref.engine_name)

    async def fingerprint(self, ref: VolumeRef, storage: Storage) -> str:
        """Return what `volume_monitor` would record for the volume."""
        if ref.path:
            return (await inspect_path(ref.path)).fingerprint
        return await self._data[RuntimeKind(storage.value)].fingerprint(*_split(ref))

    async def is_recorded_data(self, ref: VolumeRef, state: ClusterState, node: NodeId) -> bool:
        """Return whether the volume is the one that this `node` has recorded. Only a running writer may empty it."""
        recorded = state.volumes[ref.id].fingerprint(node) if ref.id in state.volumes else ""
        if not recorded:
            return True
        storage = Storage.DOCKER if Fingerprint.parse(recorded).kind == "docker" else Storage.WASM
        if storage is Storage.DOCKER and self._docker is None:
            raise ConflictError(f"volume {ref.label} needs Docker, which is disabled")
        found = await self.fingerprint(ref, storage)
        if is_emptied(state, node, ref.id, found):
            users = await self.users(await self.find(ref))
            if not any(one.is_writable and one.allocation for one in users):
                return False
        return is_same_volume(recorded, found)

    async def users(self, volumes: Iterable[LocalVolume]) -> list[ContainerMount]:
        """Return the mounts of running containers that lie in one of `volumes`."""
        volumes = [one for one in volumes if one.storage is not Storage.WASM]
        try:
            mounts = [] if self._docker is None or not volumes else await self._docker.mounts()
        except RuntimeUnavailableError:
            if all([await self._is_wasm_only(one) for one in volumes]):
                return []
            raise
        names = {one.docker.name for one in volumes if one.docker is not None}
        paths = [path for one in volumes for path in (one.ref.path, str(one.directory.path))]
        return [one for one in mounts if one.source in names or any(is_inside(one.source, path) for path in paths)]

    async def own_volumes(self) -> dict[str, str]:
        """Return the volumes that Orca has named on this node, each with its Docker name, if any."""
        paths = await on_disk(lambda: list(self._wasm_dir.glob("*/[!.]*")))
        found = {f"{one.parent.name}/{one.name}": "" for one in paths}
        with suppress(RuntimeUnavailableError):
            found |= {} if self._docker is None else await self._docker.own_volumes()
        return found

    async def _is_wasm_only(self, volume: LocalVolume) -> bool:
        """Judge by the services that mount the volume or, without any, by where its files are."""
        specs = (record.spec for record in self._state().services.values())
        runtimes = {
            spec.runtime
            for spec in specs
            for slot in slots_of(spec)
            if any(one.id == volume.ref.id for one in local_volumes(spec, slot))
        }
        if runtimes or volume.storage is not Storage.WASM:
            return runtimes == {RuntimeKind.WASM}
        return await on_disk(lambda: volume.directory.path.exists() or volume.directory.has_copies())


def check_copyable(volume: LocalVolume) -> None:
    """Raise ConflictError if this node cannot read and write the volume's files itself."""
    if volume.docker is None:
        return
    if not volume.docker.is_plain:
        raise ConflictError(f"volume {volume.ref.label} has a driver or driver options, so Orca cannot copy it")
    if not volume.is_accessible:
        raise ConflictError(
            f"cannot access {volume.directory.path}; to copy Docker volumes, run the node as root on Docker's host"
        )


def _split(ref: VolumeRef) -> tuple[ProjectName, str]:
    project, _, name = ref.id.partition("/")
    return ProjectName(project), name


async def _of_docker(ref: VolumeRef, volume: DockerVolume) -> LocalVolume:
    return LocalVolume(ref, Storage.DOCKER, await on_disk(VolumeDirectory, volume.mountpoint, must_exist=True), volume)
