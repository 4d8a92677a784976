"""Move a server's data out of a container that had no volume for it; see `orca.model.apps.data_paths`.

The data travels in that container's saved layer. The deploy that adds the volume changes the container, so the rest of
the layer is dropped, as in any deploy. A node that cannot reach layers, as without root, saves the engine's archive of
the data instead. Functions raise OSError or OrcaError.
"""

import os
from collections.abc import AsyncGenerator
from contextlib import aclosing
from pathlib import Path
from typing import Final

import trio

from node.runtime.docker import DockerRuntime
from node.runtime.docker.container.own_files import OwnFiles
from node.workloads.own_files import layers
from node.workloads.own_files.policy import SavedLayer
from orca.host import safe_paths
from orca.model.apps.data_paths import data_path_of, is_covered
from orca.model.ids import AllocationId
from orca.model.spec.service import ServiceSpec

_ARCHIVE: Final = "data.tar"
_CHUNK_BYTES: Final = 2**20


def lacks_volume(own_files: OwnFiles, spec: ServiceSpec) -> bool:
    """Return whether a container is from before its service, which now has `spec`, got the volume."""
    mounted = [mount["Destination"] for mount in own_files.container.get("Mounts") or ()]
    return bool(data_path_of(spec)) and not is_covered(data_path_of(spec), mounted)


async def write_archive(docker: DockerRuntime, allocation: AllocationId, spec: ServiceSpec, directory: Path) -> None:
    """Put the data of a stopped container into `directory`. Raises NotFoundError if it has none."""
    async with (
        docker.files.read(allocation, f"{data_path_of(spec)}/.") as chunks,
        await trio.open_file(directory / _ARCHIVE, "wb") as archive,
    ):
        async for chunk in chunks:
            await archive.write(chunk)


async def has_server_data(saved: SavedLayer, files: Path, spec: ServiceSpec) -> bool:
    """Return whether a saved layer has anything where `spec` has the volume. A container with the volume has not."""
    if not data_path_of(spec):
        return False

    def has_entries() -> bool:
        try:
            # The container may have planted a link on the way, which would lead to the host's files.
            with safe_paths.Directory(_directory_in(files, spec)) as directory:
                return any(directory.pinned.iterdir())
        except FileNotFoundError, NotADirectoryError, safe_paths.UntrustedLinkError:
            return False

    return saved.is_archive or await trio.to_thread.run_sync(has_entries)


async def move_into_volume(
    saved: SavedLayer, files: Path, spec: ServiceSpec, docker: DockerRuntime, allocation: AllocationId
) -> None:
    """Give the data of a saved layer that `has_server_data` to a container that has never run."""
    path = data_path_of(spec)
    if saved.is_archive:
        async with aclosing(_chunks_of(files / _ARCHIVE)) as archived:
            await docker.files.write(allocation, path, archived)
    else:
        # The layer has only the mount points of these, which must not replace what is mounted.
        targets = [mount.target for mount in spec.mounts] + [file.target for file in spec.files]
        mount_points = [target.removeprefix(path) for target in targets if is_covered(target, [path])]
        async with layers.archive_of(_directory_in(files, spec), mount_points) as chunks:
            await docker.files.write(allocation, path, aiter(chunks))

    await trio.to_thread.run_sync(os.sync)  # only the engine knows on which disk the volume is
    await layers.remove_trees(_directory_in(files, spec))


async def _chunks_of(path: Path) -> AsyncGenerator[bytes]:
    async with await trio.open_file(path, "rb") as file:
        while chunk := await file.read(_CHUNK_BYTES):
            yield chunk


def _directory_in(files: Path, spec: ServiceSpec) -> Path:
    return files.resolve() / data_path_of(spec).lstrip("/")
