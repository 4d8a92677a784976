"""Start a replica on scratch copies of its volumes, cut off from everything, and judge whether it works."""

import os
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from typing import TYPE_CHECKING, Final

import trio
from msgspec.structs import replace

from consensus.scheduler.serving_revision import serving_revision
from consensus.state.records.services import RevisionRecord
from node.app_data.backups.repository.peer_rpc import Result, RunTrial
from node.app_data.backups.repository.wal_positions import Replay
from node.app_data.backups.repository.wal_replay import recover, wal_tar
from node.app_data.backups.tar_streams import checked_tar
from node.app_data.backups.tar_summary import TarSummary
from node.app_data.volumes.config_bundles import unpack_bundle
from node.cluster.setup import ClusterServices
from node.core.secrets.redaction import without_secrets
from node.core.tasks.wakeup import Wakeup
from node.feature import NodeContext
from node.runtime.bind_source_inspection import PathKind, inspect_path
from node.runtime.bind_sources import BindSources
from node.runtime.image_identity import LocalImage
from node.runtime.interface import Workload
from node.runtime.workload_files import WorkloadFiles, memory_places
from node.workloads.health.probe_selection import probes_of
from node.workloads.trials.trial_health import TrialHealth
from orca.errors import NotAvailableError, NotFoundError, OrcaError
from orca.model.backups.views import SINGLE_FILE_NAME
from orca.model.ids import AllocationId, ServiceId, SpecRevision
from orca.model.images.pins import image_of, pin_of
from orca.model.sources.bundle_labels import bundle_labels, with_bundle_labels, with_private_copies
from orca.model.spec.service import ContainerImage, MountKind, MountSpec, ServiceSpec, blobs_of
from orca.model.volumes.storage import volumes_of

if TYPE_CHECKING:
    from node.runtime.docker import DockerRuntime

_ID: Final = AllocationId("backup-trial")
_VOLUME, _WAL = "/orca/volume", "/orca/wal"
_CLEANUP_S: Final = 60.0
_RETRY_S: Final = 2.0


class Trials:
    """Runs one trial at a time. A marker file outlives a killed daemon, whose successor then cleans up."""

    def __init__(self, context: NodeContext, cluster: ClusterServices, binds: BindSources) -> None:
        self._context, self._cluster, self._binds = context, cluster, binds
        self._root = context.data_path / "files"
        memory = memory_places(os.environ, os.geteuid())
        self._files = WorkloadFiles(self._root, context.blobs.path, name=str(context.identity.node), memory=memory)
        self._marker = trio.Path(context.data_path / _ID)
        self._turn = trio.Lock()
        self._ended = Wakeup()

    async def remove_leftovers(self, docker: DockerRuntime) -> None:
        """Run until cancelled: clean up after trials that could not."""
        while True:
            seen = self._ended.count
            while await self._marker.exists():
                async with self._turn:
                    with suppress(OrcaError):
                        await self._clean_up(docker)
                await trio.sleep(_RETRY_S)
            await self._ended.wait(seen)

    async def _clean_up(self, docker: DockerRuntime) -> None:
        await docker.sandbox.remove()
        await trio.to_thread.run_sync(self._files.remove, _ID)
        await self._marker.unlink(missing_ok=True)

    async def run(self, docker: DockerRuntime, request: RunTrial, pieces: AsyncIterator[bytes]) -> Result:
        """Return the outcome. Raises OrcaError if the data or the service is broken."""
        async with self._sandbox(docker, request.service):
            return await self._run(docker, request, pieces)

    async def replay(
        self, docker: DockerRuntime, replay: Replay, pieces: AsyncIterator[bytes]
    ) -> AsyncGenerator[bytes]:
        """Yield the archive of the recovered volume. It needs a task of its own. Raises OrcaError."""
        async with self._sandbox(docker, replay.volume):
            source, volume = _Splitter(pieces), await docker.sandbox.add_volume()
            async with aclosing(source.take(replay.base_bytes)) as base, checked_tar(base) as tar:
                await docker.volume_data.fill(volume, tar)
            await self._recover(docker, replay, volume, source)
            async for _ in pieces:  # the sender may still fail after its last byte
                pass
            async with docker.volume_data.read_named(volume) as files, checked_tar(files) as tar:
                async for piece in tar:
                    yield piece

    async def _recover(self, docker: DockerRuntime, replay: Replay, volume: str, source: _Splitter) -> None:
        """The container has only the image, so that a worker can run it without the service's secrets."""
        wal, identity = await docker.sandbox.add_volume(), self._context.identity
        async with aclosing(source.take(replay.mark.end - replay.start)) as own, aclosing(wal_tar(replay, own)) as tar:
            await docker.volume_data.fill(wal, tar)
        revision, image = await self._server_image(docker, replay)
        idle = ContainerImage(image=image_of(revision.spec), entrypoint=("sleep", "2147483647"), command=(), user="0")
        mounts = (MountSpec(target=_VOLUME, source=volume), MountSpec(target=_WAL, source=wal, read_only=True))
        workload = Workload(
            allocation=_ID,
            service=revision.spec.id,
            revision=revision.revision,
            template=revision.template,
            slot=0,
            cluster=identity.cluster,
            node=identity.node,
            spec=ServiceSpec(name=revision.spec.name, project=revision.spec.project, source=idle, mounts=mounts),
        )
        await recover((await docker.sandbox.start(workload, image.id)).exec, replay, _VOLUME, _WAL)

    async def _server_image(self, docker: DockerRuntime, replay: Replay) -> tuple[RevisionRecord, LocalImage]:
        """Prefer the image that wrote the WAL, because the service may have another major version by now."""
        if (record := self._cluster.replica.state.services.get(ServiceId(replay.mark.service))) is None:
            raise NotFoundError(f"only {replay.mark.service} can replay the WAL, and it was removed")
        if (writer := record.find(SpecRevision(replay.mark.revision))) is not None:
            with suppress(OrcaError):
                return writer, await _image(docker, writer.spec)
        revision = serving_revision(record) or record.current
        return revision, await _image(docker, revision.spec)

    @asynccontextmanager
    async def _sandbox(self, docker: DockerRuntime, subject: str) -> AsyncGenerator[None]:
        async with self._turn:
            try:
                await self._clean_up(docker)
                await self._marker.touch()
                yield
            except (OSError, ValueError) as error:
                raise NotAvailableError(f"cannot prepare the files of {subject}: {error}") from error
            finally:
                with trio.move_on_after(_CLEANUP_S, shield=True), suppress(OrcaError):
                    await self._clean_up(docker)
                self._ended.notify()

    async def _run(self, docker: DockerRuntime, request: RunTrial, pieces: AsyncIterator[bytes]) -> Result:
        if (record := self._cluster.replica.state.services.get(request.service)) is None:
            raise NotFoundError("the service was removed meanwhile")
        revision = serving_revision(record) or record.current
        credentials = self._cluster.secrets.credentials
        revision = replace(revision, spec=await credentials.reveal(revision.spec))
        spec, source = revision.spec, _Splitter(pieces)
        scratch, contents = {}, {part.name: TarSummary() for part in request.parts}
        for part in request.parts:
            async with aclosing(source.take(part.size_bytes)) as own, checked_tar(own, contents[part.name]) as tar:
                scratch[part.name] = await docker.sandbox.add_volume()
                await docker.volume_data.fill(scratch[part.name], tar)
            if (files := contents[part.name].files) != part.files:
                raise NotAvailableError(f"{part.name} has {files} files in the repository instead of {part.files}")
            for replay in (replay for replay in request.replays if replay.volume == part.name):
                await self._recover(docker, replay, scratch[part.name], source)
            if contents[part.name].is_single_file:
                scratch[part.name] = f"{await docker.sandbox.directory_of(scratch[part.name])}/{SINGLE_FILE_NAME}"
        image = await _image(docker, spec)
        volumes = volumes_of(spec, request.slot)
        for volume in volumes:
            if volume.id not in scratch and not volume.path:
                scratch[volume.id] = await docker.sandbox.add_volume()
        workload = await self._workload(revision, request.slot, scratch)
        values = [one.decode(errors="replace") for one in workload.secrets.values()]
        return await TrialHealth(
            container=await docker.sandbox.start(workload, image.id),
            spec=spec,
            probes=probes_of(spec, (await docker.inventory.with_settings(image)).healthcheck),
            volumes={one.id: (one.mount.target, contents.get(one.id, TarSummary())) for one in volumes},
            expects_postgres=any(one.served_by == spec.id for one in request.parts),
            redact=lambda text: credentials.mask_text(spec.id, without_secrets(text, values)),
        ).judge()

    async def _workload(self, revision: RevisionRecord, slot: int, scratch: dict[str, str]) -> Workload:
        spec, identity = revision.spec, self._context.identity
        await self._cluster.blob_sharing.ensure(blobs_of(spec))
        secrets = self._cluster.secrets.values.of_revision(revision)
        return Workload(
            allocation=_ID,
            service=spec.id,
            revision=revision.revision,
            template=revision.template,
            slot=slot,
            cluster=identity.cluster,
            node=identity.node,
            spec=replace(spec, mounts=tuple(await self._mounts(spec, slot, scratch))),
            files_dir=await trio.to_thread.run_sync(self._files.write, _ID, spec, secrets),
            secrets=secrets,
        )

    async def _mounts(self, spec: ServiceSpec, slot: int, scratch: dict[str, str]) -> list[MountSpec]:
        """Of the host's paths only single read-only files stay: a directory may hold a socket, or real data."""
        restored = {volume.mount.target for volume in volumes_of(spec, slot) if volume.id in scratch}
        bundles = {target: bundle for target, bundle in bundle_labels(spec).items() if target not in restored}
        spec = with_private_copies(with_bundle_labels(spec, bundles))

        mounts = [one for one in spec.mounts if one.kind is MountKind.TMPFS]
        for volume in volumes_of(spec, slot):
            mount = volume.mount
            if volume.id in scratch:
                source = scratch[volume.id]
                kind = MountKind.BIND if source.startswith("/") else MountKind.VOLUME
                mounts.append(MountSpec(target=mount.target, kind=kind, source=source, read_only=mount.read_only))
            elif mount.read_only:
                path = str(await self._binds.resolve(volume.path))
                if (await inspect_path(path)).kind is PathKind.FILE:
                    mounts.append(MountSpec(target=mount.target, kind=MountKind.BIND, source=path, read_only=True))
        for index, mount in enumerate(spec.mounts):
            if mount.content is not None:
                destination = self._root / _ID / f"mount-{index}"
                await trio.to_thread.run_sync(unpack_bundle, self._context.blobs.path(mount.content), destination)
                mounts.append(replace(mount, source=str(destination), content=None))
        return mounts


async def _image(docker: DockerRuntime, spec: ServiceSpec) -> LocalImage:
    await docker.fetch_image(spec, lambda _: None)
    name, pin = image_of(spec), pin_of(spec)
    if (image := await (docker.inventory.find(name, pin) if pin.digest else docker.inventory.inspect(name))) is None:
        raise NotFoundError(f"image {name} is not on the node")
    return image


class _Splitter:
    """Cuts a stream into parts of known sizes."""

    def __init__(self, pieces: AsyncIterator[bytes]) -> None:
        self._pieces, self._rest = pieces, b""

    async def take(self, size: int) -> AsyncGenerator[bytes]:
        while size and (piece := self._rest or await anext(self._pieces, b"")):
            piece, self._rest = piece[:size], piece[size:]
            size -= len(piece)
            yield piece
