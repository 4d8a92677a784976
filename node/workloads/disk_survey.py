"""Measure what uses this node's disk, and say how to free each part."""

import shlex
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import trio

from consensus.state.cluster import ClusterState
from consensus.state.records.volume_transfers import Cleanup
from node.app_data.backups.coverage import mounts_by_volume
from node.app_data.failover.setup import Failover
from node.app_data.volumes.transfer.local_volumes import disk_usage, on_disk
from node.core.host.disks import other_disks
from node.runtime.docker.image.inventory import ImageInventory
from node.workloads.log_archive.store import DIRECTORY_NAME as LOG_ARCHIVE
from orca.errors import OrcaError
from orca.model.ids import NodeId, ProjectName
from orca.model.nodes.disk_usage import DiskReply, Usage, UsageKind
from orca.model.replicas.own_files import SET_ASIDE_DIRECTORY

MEASURE_S: Final = 60.0
"""What is not measured by then is listed without a size."""
_LISTED_APART: Final = frozenset({"pool", "volumes", LOG_ARCHIVE, SET_ASIDE_DIRECTORY})


@dataclass(frozen=True, kw_only=True)
class DiskSurvey:
    """`images` is None on a node without Docker."""

    node: NodeId
    name: str
    data_path: Path
    state: Callable[[], ClusterState]
    failover: Failover
    images: ImageInventory | None
    engine_directories: Callable[[], tuple[str, ...]]

    async def run(self) -> DiskReply:
        """Measure all parts at once."""
        usage: list[Usage] = []

        async def add(measure: Callable[[], Awaitable[list[Usage]]]) -> None:
            usage.extend(await measure())

        async with trio.open_nursery() as nursery:
            for measure in (self._volumes, self._pool, self._set_aside, self._engine, self._data_directory):
                nursery.start_soon(add, measure)

        usage.sort(key=lambda one: (-(one.size_bytes or 0), one.kind.value, one.name))
        disk = await on_disk(shutil.disk_usage, self.data_path)
        engine_disks = await on_disk(other_disks, self.data_path, self.engine_directories())
        return DiskReply(
            name=self.name,
            path=str(self.data_path),
            total_bytes=disk.total,
            free_bytes=disk.free,
            usage=tuple(usage),
            engine_disks=engine_disks,
        )

    async def _volumes(self) -> list[Usage]:
        try:
            sizes = await self.failover.volume_sizes(MEASURE_S)
        except OrcaError:
            return [Usage(kind=UsageKind.VOLUME, size_bytes=None)]

        state = self.state()
        mounted = mounts_by_volume(state)
        usage = []
        for volume, size in sizes.items():
            project = ProjectName(volume.partition("/")[0])
            group = state.failover.get(project)
            is_standby = group is not None and group.owner != self.node and volume in group.volume_ids
            to_free = ""  # nothing is suggested for the data of a service
            if project in state.project_copies:
                to_free = f"orca down {project} --volumes"
            elif volume not in mounted:
                to_free = f"orca volume rm {volume}"
            kind = UsageKind.STANDBY if is_standby else UsageKind.VOLUME
            usage.append(Usage(kind=kind, name=volume, size_bytes=size, to_free=to_free))
        return usage

    async def _pool(self) -> list[Usage]:
        driver = self.failover.driver
        usage = []
        if reserve := driver.unused_file_bytes():
            to_free = "volumes grow into it; see failover.free_bytes_min in cluster.toml"
            usage.append(Usage(kind=UsageKind.POOL_RESERVE, size_bytes=reserve, to_free=to_free))

        for project, size in (await driver.history_sizes(MEASURE_S)).items():
            to_free = "deploy with a shorter `history.keep`"
            if (restore := self.state().restores.get(project)) is not None and restore.replaced:
                to_free = f"orca restore {project} --forget, or {to_free}"
            usage.append(Usage(kind=UsageKind.HISTORY, name=project, size_bytes=size, to_free=to_free))
        return usage

    async def _set_aside(self) -> list[Usage]:
        places = [
            (Path(leftover.place), leftover.volume.id, f"orca volume rm {leftover.volume.id} --set-aside")
            for leftover in self.state().leftovers.values()
            if leftover.node == self.node and leftover.action is Cleanup.KEEP and leftover.place
        ]
        for path in await on_disk(sorted, (self.data_path / SET_ASIDE_DIRECTORY).glob("*")):
            places.append((path, path.name, f"on the host: rm -r {shlex.quote(str(path))}"))

        deadline = trio.current_time() + MEASURE_S
        return [
            Usage(kind=UsageKind.SET_ASIDE, name=name, size_bytes=await _size(path, deadline), to_free=to_free)
            for path, name, to_free in places
        ]

    async def _engine(self) -> list[Usage]:
        if self.images is None:
            return []
        deadline = trio.current_time() + MEASURE_S
        images = cache = files = logs = None
        with trio.move_on_at(deadline), suppress(OrcaError):
            images, cache, files, root = await self.images.space()
            logs = await _size(Path(root, "containers"), deadline)
        return [
            Usage(kind=UsageKind.IMAGES, size_bytes=images, to_free="on the host: docker image prune"),
            Usage(kind=UsageKind.BUILD_CACHE, size_bytes=cache, to_free="on the host: docker builder prune"),
            Usage(kind=UsageKind.OWN_FILES, size_bytes=files, to_free="orca restart --fresh SERVICE discards them"),
            Usage(kind=UsageKind.LOGS, name="Docker", size_bytes=logs, to_free="deploy with a lower `max-size`"),
        ]

    async def _data_directory(self) -> list[Usage]:
        deadline = trio.current_time() + MEASURE_S
        archive = await _size(self.data_path / LOG_ARCHIVE, deadline)
        paths = await on_disk(lambda: sorted(self.data_path.iterdir()))
        sizes = [await _size(path, deadline) for path in paths if path.name not in _LISTED_APART]
        return [
            Usage(kind=UsageKind.LOGS, name="archive", size_bytes=archive, to_free="lower logs.disk_bytes_max"),
            Usage(kind=UsageKind.NODE, size_bytes=sum(filter(None, sizes)) if trio.current_time() < deadline else None),
        ]


async def _size(path: Path, deadline: float) -> int | None:
    with trio.move_on_at(deadline):
        parent = await trio.Path(path.parent).resolve()  # the host's own links may lead to these directories
        return await disk_usage(Path(parent, path.name))
    return None
