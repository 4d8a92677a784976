"""Perform the requests of the repository's runner on this node's volumes and images."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol, assert_never

from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import is_restore_in_phase
from node.app_data.backups.coverage import mounts_by_volume
from node.app_data.backups.repository.peer_rpc import (
    CheckDestinations,
    FindFiles,
    LoadImage,
    PrepareVolume,
    ReadImage,
    ReadVolume,
    ReadWal,
    ReleaseWal,
    Request,
    Result,
    RunTrial,
    WriteVolume,
)
from node.app_data.backups.repository.restic import Send
from node.app_data.backups.repository.volume_reads import VolumeReads
from node.app_data.backups.repository.wal_positions import Replay
from node.app_data.backups.repository.wal_servers import LocalServers
from node.app_data.backups.tar_streams import checked_tar
from node.app_data.backups.thread_streams import gzipped, stream_from_task
from node.app_data.backups.volumes import VolumeBackups
from node.core.services.lookup import retained_specs
from orca.errors import ConflictError, NotFoundError, RuntimeUnavailableError
from orca.model.ids import ProjectName
from orca.model.images.pins import ImagePin, image_of, pin_of
from orca.model.monitoring.doctor import Finding
from orca.model.spec.service import RuntimeKind

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime


class TrialRunner(Protocol):
    """Runs a service on restored data, to verify a backup."""

    async def run(self, docker: DockerRuntime, request: RunTrial, chunks: AsyncIterator[bytes], /) -> Result:
        """Run one trial on the archives in `chunks`."""

    def replay(self, docker: DockerRuntime, replay: Replay, chunks: AsyncIterator[bytes], /) -> AsyncGenerator[bytes]:
        """Yield the archive of the volume that results from `replay`."""

    async def remove_leftovers(self, docker: DockerRuntime, /) -> None:
        """Remove what the trials of an earlier daemon left."""


@dataclass(frozen=True, kw_only=True)
class LocalData:
    """`check` returns the doctor's findings about this node's destinations.

    `fence` brings the state up to date, and keeps replicas from starting under an earlier one after a restart.
    """

    state: Callable[[], ClusterState]
    fence: Callable[[], Awaitable[None]]
    volumes: VolumeBackups
    docker: DockerRuntime | None
    reads: VolumeReads
    servers: LocalServers
    trials: TrialRunner
    check: Callable[[], Awaitable[list[Finding]]]

    async def handle(self, request: Request, pieces: AsyncIterator[bytes], send: Send) -> Result:
        """Perform one request. Raises OrcaError."""
        match request:
            case ReadVolume():
                return await self.reads.read(request, send)
            case PrepareVolume():
                await self._create_with_driver(request.volume)
                await self.volumes.create_empty(*_split(request.volume), request.storage)
            case WriteVolume():
                await self._write(request, pieces)
            case ReadWal():
                return await self.servers.read(request, send)
            case ReleaseWal():
                await self.servers.release(request)
            case FindFiles():
                return Result(files=int(await self.volumes.has_files(*_split(request.volume))))
            case ReadImage():
                await self._read_image(*self._image(request.digest), send)
            case LoadImage():
                await self._load_image(*self._image(request.digest), pieces)
            case RunTrial():
                return await self.trials.run(self._engine, request, pieces)
            case CheckDestinations():
                return Result(findings=tuple(await self.check()))
            case _:
                assert_never(request)
        return Result()

    async def _write(self, request: WriteVolume, pieces: AsyncIterator[bytes]) -> None:
        await self._create_with_driver(request.volume)
        async with AsyncExitStack() as stack:
            if request.replay is not None:
                replayed = self.trials.replay(self._engine, request.replay, pieces)
                pieces = await stack.enter_async_context(stream_from_task(replayed, keeps_error=True))
            async with aclosing(self._while_wanted(request, pieces)) as wanted, aclosing(gzipped(wanted)) as packed:
                await self.volumes.restore(
                    *_split(request.volume),
                    packed,
                    overwrite=request.overwrite,
                    create=request.storage,
                    old_node=request.source,
                )

    async def _while_wanted(self, request: WriteVolume, pieces: AsyncIterator[bytes]) -> AsyncGenerator[bytes]:
        """A runner that has hung may send its data long after another has finished the restore."""
        async for piece in pieces:
            yield piece
        if request.restore is not None:
            await self.fence()
            if not is_restore_in_phase(self.state(), _split(request.volume)[0], *request.restore):
                raise ConflictError("the restore has ended or advanced meanwhile")

    @property
    def _engine(self) -> DockerRuntime:
        if self.docker is None:
            raise RuntimeUnavailableError("Docker is disabled on the node")
        return self.docker

    async def _create_with_driver(self, volume: str) -> None:
        """Docker cannot add a driver's options later, and the replica would not start without them."""
        for user in mounts_by_volume(self.state()).get(volume, ()):
            options = user.volume.mount.options
            if (
                user.service.spec.runtime is RuntimeKind.DOCKER
                and options
                and (options.driver or options.driver_options)
            ):
                await self._engine.volume_data.create_with(*_split(volume), options)
                return

    def _image(self, digest: str) -> tuple[str, ImagePin]:
        for spec in retained_specs(self.state()):
            if pin_of(spec).digest == digest:
                return image_of(spec), pin_of(spec)
        raise NotFoundError("no revision uses the image any more")

    async def _read_image(self, image: str, pin: ImagePin, send: Send) -> None:
        if (found := await self._engine.inventory.find(image, pin)) is None:
            raise NotFoundError("it does not have the image")
        async with self._engine.movable_images.save(found.id) as pieces, checked_tar(pieces) as checked:
            async for piece in checked:
                await send(piece)

    async def _load_image(self, image: str, pin: ImagePin, pieces: AsyncIterator[bytes]) -> None:
        inventory = self._engine.inventory
        before = await inventory.ids()
        await self._engine.movable_images.load(image, pieces)
        if (found := await inventory.find(image, pin)) is None:
            raise NotFoundError("the backup holds an image with different content")
        await inventory.adopt(found, found.id, before)


def _split(volume: str) -> tuple[ProjectName, str]:
    project, _, name = volume.partition("/")
    return ProjectName(project), name
