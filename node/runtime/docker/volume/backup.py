"""Back up and restore Docker volumes as tar archives.

The engine can read and write the files of a container that has never run. The volume is therefore mounted in a
temporary container of an empty image, independent of the service that uses it.
"""

import hashlib
import os
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing, asynccontextmanager
from functools import partial
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, TYPE_CHECKING, Any, Final

import msgspec
import trio

from node.runtime.bind_source_inspection import PathKind, inspect_path
from node.runtime.bind_sources import BindSources
from node.runtime.docker.compose_projects import ComposeProjects
from node.runtime.docker.engine.connection import Engine, deadline
from node.runtime.docker.engine.sdk_threads import SdkPool
from node.runtime.docker.errors import DockerApiError, as_error
from node.runtime.docker.ownership import LABEL_ALLOCATION, LABEL_CLUSTER, LABEL_NODE
from node.runtime.docker.running_containers import running_writers
from node.runtime.docker.volume.legacy_anonymous import keep_image_volumes
from node.runtime.docker.volume.sqlite_logs import fetch_log
from node.runtime.docker.volume.volumes import EngineName, ReleaseVolume, Volumes
from node.runtime.single_file_archive import archive_of_file, has_single_file, is_sqlite_file, restore_file
from node.runtime.volume_identity import UNLABELLED, Fingerprint
from node.runtime.volume_place import VolumePlace
from node.runtime.volume_tar_validation import CHUNK_BYTES, spooled
from orca.errors import ConflictError, NotFoundError
from orca.host import safe_paths
from orca.model.ids import AllocationId, ClusterId, NodeId, ProjectName
from orca.model.spec.mount_options import MountOptions

if TYPE_CHECKING:
    import docker

TARGET: Final = "/volume"
SILENCE_MAX_S: Final = 120.0
WRITE_TIMEOUT_S: Final = 24 * 3600.0
_REPOSITORY, _TAG = "orca-empty", "1"
_LABEL: Final = "orca.reads-volume"


type RetireLogs = Callable[[str], Awaitable[None]]
"""Sets aside the logs that stopped replicas have for the SQLite database at a host path."""


class DockerVolumeData:
    """The contents of a cluster's volumes on one engine."""

    def __init__(
        self,
        cluster: ClusterId,
        engine: Engine,
        calls: SdkPool,
        engine_name: EngineName,
        release: ReleaseVolume,
        *,
        spool_dir: Path | None = None,
    ) -> None:
        self._cluster = cluster
        self._engine = engine
        self._calls = calls
        self._engine_name = engine_name
        self._release = release
        self._volumes = Volumes(cluster, calls, engine_name)
        self.spool_dir = spool_dir
        """Directory that buffers a backup until it is complete; None for the system's temporary directory."""

    async def has(self, project: ProjectName, volume: str) -> bool:
        """Return whether the volume exists."""
        return await self._find(project, volume) is not None

    async def exists(self, name: str) -> bool:
        """Return whether the engine has a volume with exactly this name."""
        return await self._volumes.exists(name)

    async def compose_writers(self, name: str) -> dict[str, str]:
        """Return the running containers of Docker Compose that write to volume `name`, each with its service."""
        return await ComposeProjects(self._calls).services_writing(name)

    async def fingerprint(self, project: ProjectName, volume: str) -> str:
        """Return the volume's fingerprint, or empty if it is missing."""
        name = await self._find(project, volume)
        if name is None:
            return ""
        try:
            info = await self._calls.query("info", lambda client: client.info())
            found = await self._calls.query("inspect_volume", lambda client: client.inspect_volume(name))
        except DockerApiError as refusal:
            if refusal.status == 404:
                return ""
            raise as_error(refusal, f"inspect volume {name}") from refusal
        return await fingerprint_of(info.get("ID", ""), found, partial(self._is_empty, name))

    async def create(self, project: ProjectName, volume: str) -> None:
        """Create the volume unless it exists."""
        name = await self._volumes.ensure_one(project, volume)
        async with self._mounted(name):
            pass  # this also recreates the deleted target of an alias

    async def create_with(self, project: ProjectName, volume: str, options: MountOptions) -> None:
        """Create the volume with a driver and its options, unless it exists."""
        await self._volumes.ensure_one(project, volume, options)

    async def adopt(self, allocation: AllocationId, slot: int) -> None:
        """Keep the anonymous volumes of a container as the image volumes of `slot`."""

        def keep(client: docker.APIClient) -> None:
            labels = [f"{LABEL_CLUSTER}={self._cluster}", f"{LABEL_ALLOCATION}={allocation}"]
            for container in client.containers(all=True, filters={"label": labels}):
                keep_image_volumes(client, container["Id"], serving_slot=slot)

        try:
            await self._calls.change("adopt_volumes", allocation, keep)
        except DockerApiError as refusal:
            raise as_error(refusal, f"keep the volumes of replica {allocation}") from refusal

    async def writers(self, project: ProjectName, source: str) -> dict[str, NodeId | None]:
        """Return the running containers that write to a volume or host path, with their node if in this cluster."""
        name = source if source.startswith("/") else await self._find(project, source)
        return {} if name is None else await self._writers_of(name)

    async def _writers_of(self, name: str) -> dict[str, NodeId | None]:
        try:
            running = await self._calls.query("list", partial(running_writers, name))
        except DockerApiError as refusal:
            raise as_error(refusal, "list the containers") from refusal
        return {
            one["Id"][:12]: one["Labels"].get(LABEL_NODE) if one["Labels"].get(LABEL_CLUSTER) == self._cluster else None
            for one in running
        }

    async def locate(self, project: ProjectName, volume: str) -> VolumePlace:
        """Return where the volume's files are. Raises like `read`."""
        name = await self._existing(project, volume)
        return VolumePlace(await self._directory(name), (name,))

    async def _directory(self, name: str) -> Path | None:
        try:
            found = await self._calls.query("inspect_volume", lambda client: client.inspect_volume(name))
        except DockerApiError as refusal:
            raise as_error(refusal, f"inspect volume {name}") from refusal
        is_plain = found["Driver"] == "local" and not found.get("Options")
        return await self._visible(found["Mountpoint"]) if is_plain else None

    async def _visible(self, path: str) -> Path | None:
        """Return the directory if this node can read all of it, and sees the same owners as a container."""
        try:
            info = await self._calls.query("info", lambda client: client.info())
        except DockerApiError as refusal:
            raise as_error(refusal, "inspect the engine") from refusal
        maps_users = any("name=userns" in name or "name=rootless" in name for name in info.get("SecurityOptions") or ())
        is_local = info.get("KernelVersion") == os.uname().release
        if os.geteuid() or maps_users or not is_local or not await trio.Path(path).is_dir():
            return None
        return Path(await trio.Path(path).resolve())

    def of_binds(self, sources: BindSources, retire_logs: RetireLogs) -> DockerBindData:
        """Return the equivalent accessor for bind-mounted directories."""
        binds = DockerBindData(
            self._cluster, self._engine, self._calls, self._engine_name, self._release, spool_dir=self.spool_dir
        )
        binds.sources = sources
        binds.retire_logs = retire_logs
        return binds

    @asynccontextmanager
    async def read(self, project: ProjectName, volume: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the volume as a tar with its files under `volume/`.

        Raises NotFoundError, RuntimeFailedError or RuntimeUnavailableError.
        """
        async with self.read_named(await self._existing(project, volume)) as pieces:
            yield pieces

    @asynccontextmanager
    async def read_named(self, name: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Like `read`, for the Docker volume `name`."""
        async with self._mounted(name) as container, self._archive(container, name) as pieces:
            yield pieces

    async def write(self, project: ProjectName, volume: str, pieces: AsyncIterator[bytes], *, overwrite: bool) -> None:
        """Restore the volume from a gzipped tar; `overwrite` allows replacing existing files.

        Raises ConflictError if it is not empty or is in use, InvalidRequestError, and the errors of `read`.
        """
        name = await self._existing(project, volume)
        has_files = not await self._is_empty(name)
        if has_files and not overwrite:
            raise ConflictError(
                f"volume {volume} has files that would be lost", hint="use `--overwrite` to replace them"
            )
        async with spooled(pieces, self.spool_dir) as spool:
            await self._replace(name, spool, has_files=has_files)

    async def _replace(self, name: str, spool: IO[bytes], *, has_files: bool) -> None:
        if has_files:
            await self._clear(name)
        async with aclosing(_read_chunks(spool)) as checked:
            await self.fill(name, checked)

    async def fill(self, name: str, pieces: AsyncIterator[bytes]) -> None:
        """Unpack a tar into the Docker volume `name`."""
        async with self._mounted(name) as container:
            target = self._engine.target(f"/containers/{container}/archive", {"path": "/"})
            headers = (("content-type", "application/x-tar"),)
            try:
                async with self._engine.upload(
                    target, pieces, headers, timeout_s=WRITE_TIMEOUT_S, method="PUT"
                ) as exchange:
                    await exchange.receive_all()
            except DockerApiError as refusal:
                raise as_error(refusal, f"write to volume {name}") from refusal

    async def _find(self, project: ProjectName, volume: str) -> str | None:
        return await self._volumes.find(project, volume)

    async def _existing(self, project: ProjectName, volume: str) -> str:
        name = await self._find(project, volume)
        if name is None:
            raise NotFoundError(f"Docker has no volume {volume} of project {project} on this node")
        return name

    @asynccontextmanager
    async def _mounted(self, name: str) -> AsyncGenerator[str]:
        try:
            container = await self._calls.change("mount_volume", f"volume {name}", partial(_mount, name))
        except DockerApiError as refusal:
            raise as_error(refusal, f"mount volume {name}") from refusal
        try:
            yield container
        finally:
            with trio.CancelScope(shield=True):
                await self._calls.end("unmount_volume", f"container {container}", partial(_remove, container))

    @asynccontextmanager
    async def _archive(self, container: str, name: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        target = self._engine.target(f"/containers/{container}/archive", {"path": TARGET})
        try:
            async with (
                self._engine.exchange("GET", target, head_timeout_s=SILENCE_MAX_S) as exchange,
                aclosing(_received(exchange.receive, name)) as pieces,
            ):
                yield pieces
        except DockerApiError as refusal:
            raise as_error(refusal, f"read volume {name}") from refusal

    async def _is_empty(self, name: str) -> bool:
        """Return whether the volume's tar holds only its root directory: one block, then the end marker."""
        read = b""
        async with self._mounted(name) as container, self._archive(container, name) as pieces:
            async for piece in pieces:
                read += piece
                if len(read) >= 2 * tarfile.BLOCKSIZE:
                    break
        return not any(read[tarfile.BLOCKSIZE : 2 * tarfile.BLOCKSIZE])

    async def _clear(self, name: str) -> None:
        """Empty the volume by recreating it with the same settings. Docker cannot remove a mount point."""
        if (directory := await self._mount_point(name)) is not None:
            await self._empty(name, directory)
            return
        await self._release(name)
        try:
            await self._calls.change("clear_volume", f"volume {name}", partial(_recreate, name))
        except DockerApiError as refusal:
            if refusal.status == 409:
                raise ConflictError(
                    f"volume {name} is in use: {refusal.message}",
                    hint="`docker ps -a` lists the containers that may use it",
                ) from refusal
            raise as_error(refusal, f"clear volume {name}") from refusal
        if not await self._is_empty(name):
            raise ConflictError(f"volume {name} is stored outside Docker and still has files; remove them there")

    async def _mount_point(self, name: str) -> Path | None:
        """Return the directory of a plain volume if something is mounted there, as from the failover pool."""
        directory = await self._directory(name)
        return directory if directory is not None and await trio.Path(directory).is_mount() else None

    async def _empty(self, source: str, directory: Path) -> None:
        if await self._writers_of(source):
            raise ConflictError(f"a running container writes to {source}", hint="`docker ps` lists them; stop it first")
        try:
            await trio.to_thread.run_sync(_empty_directory, directory)
        except OSError as error:
            raise ConflictError(f"cannot empty {source}: {error}", hint="empty it as root and restore again") from error


class DockerBindData(DockerVolumeData):
    """The sources of bind mounts, named by their host path. The engine reads and writes directories, keeping owners."""

    sources: BindSources
    retire_logs: RetireLogs

    async def fingerprint(self, project: ProjectName, volume: str) -> str:
        """Return the identity of the directory, or empty if it is missing."""
        return (await inspect_path(volume)).fingerprint

    async def create(self, project: ProjectName, volume: str) -> None:
        """Create the directory unless it exists."""
        real = await self.sources.resolve(volume)
        if await self._is_file(volume):
            return
        try:
            await trio.to_thread.run_sync(lambda: safe_paths.Directory(real, create=0o777).close())
        except OSError as error:
            raise ConflictError(f"cannot create directory {volume}: {error.strerror}") from error

    async def locate(self, project: ProjectName, volume: str) -> VolumePlace:
        """Return where the directory is. Raises NotFoundError or ConflictError."""
        real = await self.sources.resolve(await self._existing(project, volume))
        return VolumePlace(real if await self._visible(str(real)) else None, (volume, str(real)))

    async def _find(self, project: ProjectName, volume: str) -> str | None:
        kind = (await inspect_path(str(await self.sources.resolve(volume)))).kind
        if kind is PathKind.SPECIAL:
            raise ConflictError(f"{volume} is a socket, a device or a pipe, which cannot be backed up or restored")
        return None if kind is PathKind.MISSING else volume

    async def _is_file(self, name: str) -> bool:
        return (await inspect_path(str(await self.sources.resolve(name)))).kind is PathKind.FILE

    @asynccontextmanager
    async def read_named(self, name: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Like `read`, for a path that exists."""
        if not await self._is_file(name):
            async with super().read_named(name) as pieces:
                yield pieces
            return
        try:
            async with aclosing(self._file_archive(await self.sources.resolve(name))) as pieces:
                yield pieces
        except OSError as error:
            raise ConflictError(f"cannot read {name}: {error}") from error
        except DockerApiError as refusal:
            raise as_error(refusal, f"read the SQLite log of {name}") from refusal

    async def _file_archive(self, path: Path) -> AsyncGenerator[bytes]:
        """Yield nothing while the file is of no use by itself. The reader then tries again."""
        with TemporaryFile(dir=self.spool_dir) as log:
            if await is_sqlite_file(path):
                fetch = partial(fetch_log, str(path), log, self.spool_dir)
                if not await self._calls.query("read_sqlite_log", fetch):
                    return
            async with aclosing(archive_of_file(path, log)) as pieces:
                async for piece in pieces:
                    yield piece

    async def _is_empty(self, name: str) -> bool:
        if await self._is_file(name):
            return not (await inspect_path(name)).has_data
        return await super()._is_empty(name)

    async def _replace(self, name: str, spool: IO[bytes], *, has_files: bool) -> None:
        is_file = await self._is_file(name)
        is_backup_of_file = await trio.to_thread.run_sync(has_single_file, spool)
        if is_file and not is_backup_of_file:
            raise ConflictError(f"{name} is a file, but the backup is that of a directory")
        if not is_backup_of_file:
            await super()._replace(name, spool, has_files=has_files)
            return

        # An empty directory is what a restore, or Docker, creates for a missing source.
        if has_files and not is_file:
            raise ConflictError(f"{name} is a directory with files, but the backup is that of a single file")
        if await self._writers_of(name):
            raise ConflictError(f"a running container writes to {name}", hint="`docker ps` lists them; stop it first")
        path = await self.sources.resolve(name)
        await trio.to_thread.run_sync(restore_file, spool, path)
        if await is_sqlite_file(path):
            try:
                await self.retire_logs(str(path))
            except OSError as error:
                raise ConflictError(
                    f"{name} is restored, but its later SQLite log cannot be set aside: {error}",
                    hint="restore again with --overwrite before you start its service",
                ) from error

    @asynccontextmanager
    async def _mounted(self, name: str) -> AsyncGenerator[str]:
        async with super()._mounted(str(await self.sources.resolve(name))) as container:
            yield container

    async def _clear(self, name: str) -> None:
        await self._empty(name, await self.sources.resolve(name))


def _empty_directory(directory: Path) -> None:
    for path in directory.iterdir():
        safe_paths.remove(path)


async def _received(receive: Any, name: str) -> AsyncGenerator[bytes]:
    while True:
        with deadline(SILENCE_MAX_S, f"Docker sent no data for volume {name}"):
            piece = await receive()
        if piece is None:
            return
        yield piece


async def _read_chunks(file: IO[bytes]) -> AsyncGenerator[bytes]:
    while piece := await trio.to_thread.run_sync(file.read, CHUNK_BYTES):
        yield piece


def _mount(name: str, client: Any) -> str:
    """Create a container that mounts the volume and is never started."""
    import docker.errors

    image = f"{_REPOSITORY}:{_TAG}"
    try:
        client.inspect_image(image)
    except docker.errors.ImageNotFound:
        nothing = BytesIO()
        tarfile.open(fileobj=nothing, mode="w").close()
        client.import_image_from_data(nothing.getvalue(), repository=_REPOSITORY, tag=_TAG)
    mount = {"Type": "volume", "Source": name, "Target": TARGET, "VolumeOptions": {"NoCopy": True}}
    if name.startswith("/"):
        mount = {"Type": "bind", "Source": name, "Target": TARGET}
    body = {
        "Image": image,
        "Cmd": ["-"],
        "Labels": {_LABEL: name},
        "HostConfig": {"NetworkMode": "none", "Mounts": [mount]},
    }
    return str(client.create_container_from_config(body, None)["Id"])


def _remove(container: str, client: docker.APIClient) -> None:
    client.remove_container(container, force=True)


def _recreate(name: str, client: docker.APIClient) -> None:
    known = client.inspect_volume(name)
    for left in client.containers(all=True, filters={"label": f"{_LABEL}={name}"}):
        client.remove_container(left["Id"], force=True)  # an interrupted transfer; an active one fails
    client.remove_volume(name)
    client.create_volume(name, driver=known["Driver"], driver_opts=known["Options"], labels=known["Labels"])


async def fingerprint_of(engine: str, volume: Mapping[str, Any], is_empty: Callable[[], Awaitable[bool]]) -> str:
    """Return the fingerprint of an inspected volume, or empty if its directory is gone.

    `is_empty` asks the engine, which is slow. `CreatedAt` is of no use: some engines report the last change.
    """
    labels, options = volume.get("Labels") or {}, volume.get("Options") or {}
    is_local = volume.get("Driver", "local") == "local"
    digest = hashlib.sha256(msgspec.json.encode((labels, options, is_local), order="sorted")).hexdigest()[:16]
    found = Fingerprint(place=f"docker:{engine}", labels=digest if labels or options or not is_local else UNLABELLED)
    is_bound = "bind" in options.get("o", "").split(",")
    if not is_local or (options and not is_bound):
        return str(found)  # its directory shows the files only while a container runs
    directory = options.get("device", "") if is_bound else volume.get("Mountpoint", "")
    info = await inspect_path(directory)
    if directory and info.kind is PathKind.DIRECTORY:
        return str(msgspec.structs.replace(Fingerprint.parse(info.fingerprint), place=found.place, labels=found.labels))
    if not info.exists and not is_bound and (await inspect_path(str(Path(directory).parent))).exists:
        return ""
    # Only Orca puts its labels on a new volume, but Compose repeats its own.
    return str(msgspec.structs.replace(found, is_empty=LABEL_CLUSTER not in labels and await is_empty()))
