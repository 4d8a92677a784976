"""Check and prepare the mounts of a replica before each start."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

import trio
from msgspec.structs import replace

from consensus.state.commands import ReportMissingVolume
from node.app_data.backups.volumes import VolumeData
from node.app_data.volumes.config_bundles import unpack_bundle
from node.app_data.volumes.start_check import has_own_data, is_changing_place
from node.core.state.proposer import Log
from node.runtime.bind_source_inspection import inspect_path
from node.runtime.bind_sources import BindSources
from orca.errors import ConflictError, NotAvailableError, OrcaError
from orca.host.safe_paths import Directory
from orca.model.ids import AllocationId, BlobDigest, NodeId, ProjectName, dns_label
from orca.model.replicas.allocation import Allocation
from orca.model.sources.sent_files import files_labels
from orca.model.spec.service import MountKind, MountSpec, RuntimeKind, ServiceSpec
from orca.model.volumes.storage import (
    Volume,
    image_mounts,
    is_system_path,
    local_volumes,
    needs_exclusive_data,
    volumes_of,
    written_volumes,
)
from orca.timing.clock_rng_ids import Clock

REPORT_TIMEOUT_S: Final = 5.0


class EngineVolumes(Protocol):
    """Operations on volumes that only a container engine has."""

    async def adopt(self, allocation: AllocationId, slot: int) -> None:
        """Keep the anonymous volumes of a container as the image volumes of `slot`."""
        ...

    async def writers(self, project: ProjectName, source: str) -> dict[str, NodeId | None]:
        """Return the running containers that write to a volume or path, with their node if in this cluster."""
        ...

    async def exists(self, name: str) -> bool:
        """Return whether the engine has a volume with exactly this name."""
        ...

    async def compose_writers(self, name: str) -> dict[str, str]:
        """Return the running containers of Docker Compose that write to volume `name`, each with its service."""
        ...

    async def has(self, project: ProjectName, volume: str) -> bool:
        """Return whether a project's volume exists."""
        ...


class Mounts:
    """Turns the mounts of a spec into plain volumes and host paths that a runtime can mount.

    Bundles are unpacked below `files_dir/<allocation>`, which is deleted with the replica. `update_files` brings the
    tracked files in a replica's directories up to date.
    """

    def __init__(
        self,
        clock: Clock,
        replica: Log,
        volumes: Mapping[RuntimeKind, VolumeData],
        engine: EngineVolumes | None,
        files_dir: Path,
        blob_path: Callable[[BlobDigest], Path],
        update_files: Callable[[ServiceSpec], Awaitable[None]],
    ) -> None:
        self._update_files = update_files
        self._clock = clock
        self._replica = replica
        self._volumes = volumes
        self._engine = engine
        self._files_dir = files_dir
        self._binds = BindSources(files_dir.parent)
        self._blob_path = blob_path

    async def prepare(
        self, allocation: Allocation, spec: ServiceSpec, *, must_wait: bool = False, is_starting: bool = False
    ) -> ServiceSpec:
        """Return `spec` with resolved mounts. Raises NotAvailableError rather than start without known data.

        A replica that `must_wait` is only being prepared, so its volumes may have yet to come from the failover pool.
        Unless it `is_starting`, its predecessor may still run, and so tracked files stay as they are.
        """
        real = await self._resolve_binds(spec)
        if needs_exclusive_data(spec):
            await self._check_abandoned_writers(allocation, spec)
            await self._check_compose_writers(allocation, spec)
        group = self._replica.state.failover.get(spec.project)
        later = group.claimed_ids if must_wait and group is not None else frozenset()
        for volume in local_volumes(spec, allocation.slot):
            if volume.id not in later:
                await self._check(allocation, spec.runtime, volume)
        if is_starting and not must_wait:
            await self._update_files(spec)
        # The update creates these paths, and some of them are files.
        awaited = () if is_starting else files_labels(spec)
        for volume in volumes_of(spec, allocation.slot):
            is_due = volume.id not in later and volume.mount.target not in awaited
            if volume.path and is_due and not (await inspect_path(volume.path)).exists:
                await self._create_directory(allocation, volume, real[volume.path])
        for mount in spec.mounts:
            is_system_bind = mount.source in real and is_system_path(mount.source)
            if is_system_bind and not mount.must_exist and not (await inspect_path(mount.source)).exists:
                await _make_directory(real[mount.source])
        mounts = [await self._unpack(allocation, index, mount) for index, mount in enumerate(spec.mounts)]
        return replace(spec, mounts=(*mounts, *image_mounts(spec, allocation.slot)))

    async def _resolve_binds(self, spec: ServiceSpec) -> dict[str, Path]:
        """Return where each bind source leads. The engine would follow a link that another replica has planted."""
        sources = (one.source for one in spec.mounts if one.kind is MountKind.BIND and one.content is None)
        try:
            await self._binds.record(spec)
            return {
                path: await self._binds.resolve(path, is_strict=spec.runtime is RuntimeKind.WASM) for path in sources
            }
        except ConflictError as error:
            raise NotAvailableError(error.message) from error

    async def _check_abandoned_writers(self, allocation: Allocation, spec: ServiceSpec) -> None:
        """Containers outlive their node, so a host that is restored or joins again may still run the old writer."""
        if self._engine is None or spec.runtime is not RuntimeKind.DOCKER:
            return
        for volume in written_volumes(spec, allocation.slot):
            for container, node in (await self._engine.writers(volume.project, volume.path or volume.name)).items():
                if node not in {None, allocation.node} and node not in self._replica.state.nodes:
                    raise NotAvailableError(
                        f"a container of a removed node still writes to volume {volume.label}; "
                        f"run `docker stop {container}` on this host"
                    )

    async def _check_compose_writers(self, allocation: Allocation, spec: ServiceSpec) -> None:
        """A volume that came from Docker Compose may still, or again, be used by the same service there."""
        for volume in written_volumes(spec, allocation.slot):
            record = self._replica.state.volumes.get(volume.id)
            if self._engine is None or record is None or not record.engine_name:
                continue
            for container, service in (await self._engine.compose_writers(record.engine_name)).items():
                if dns_label(service) == spec.name:
                    raise NotAvailableError(
                        f"container {container} of Docker Compose still writes to volume {record.engine_name}; "
                        f"run `docker stop {container}` on this host"
                    )

    async def _check(self, allocation: Allocation, runtime: RuntimeKind, volume: Volume) -> None:
        record = self._replica.state.volumes.get(volume.id)
        location = None if record is None else record.location(allocation.node)
        if location is None or not location.fingerprint:
            return
        found = await take_fingerprint(volume, self._volumes[runtime])
        if has_own_data(self._replica.state, allocation.node, volume, found) and location.lost_at_ms is None:
            return
        if is_changing_place(self._replica.state, allocation.node, volume, location.fingerprint):
            raise NotAvailableError(f"volume {volume.label} is not yet in its place")
        report = ReportMissingVolume(at_ms=self._clock.wall(), volume=volume.id, allocation=allocation.id)
        with trio.move_on_after(REPORT_TIMEOUT_S), suppress(OrcaError):  # reported again at the next attempt
            await self._replica.propose(report)
        raise NotAvailableError(f"volume {volume.label} is missing on this node; not starting with an empty one")

    async def _create_directory(self, allocation: Allocation, volume: Volume, real: Path) -> None:
        mount, record = volume.mount, self._replica.state.volumes.get(volume.id)
        # Without a location, the other nodes were never checked, and one of them may have the data.
        is_planned = record is not None and bool(
            record.location(allocation.node) if mount.read_only else record.locations
        )
        if mount.shared or mount.must_exist or (mount.is_data and not is_planned):
            raise NotAvailableError(
                f"bind source {volume.path} does not exist on this node; correct the path, or mount or copy its "
                "files there, then deploy again. A new, empty directory would start the service without them"
            )
        await _make_directory(real)

    async def _unpack(self, allocation: Allocation, index: int, mount: MountSpec) -> MountSpec:
        if mount.content is None:
            return mount
        destination = self._files_dir / allocation.id / f"mount-{index}"
        try:
            await trio.to_thread.run_sync(unpack_bundle, self._blob_path(mount.content), destination)
        except (OSError, ValueError) as error:
            raise NotAvailableError(f"cannot unpack the files for {mount.target}: {error}") from error
        return replace(mount, source=str(destination), content=None)


async def take_fingerprint(volume: Volume, data: VolumeData) -> str:
    """Return the fingerprint of what is in the volume's place now; empty if nothing is."""
    if volume.path:
        return (await inspect_path(volume.path)).fingerprint
    return await data.fingerprint(volume.project, volume.name)


async def _make_directory(path: Path) -> None:
    def make() -> None:
        with Directory(path, create=0o777) as made:
            made.pinned.chmod(0o755)

    try:
        await trio.to_thread.run_sync(make)
    except OSError as error:
        raise NotAvailableError(f"cannot create bind source {path}: {error.strerror}") from error
