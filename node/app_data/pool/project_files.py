"""Leave a former owner the files that a user deploys from.

A bind such as `.:/app` is both the app's data and the user's checkout. Its place is empty once the pool is no longer
mounted over it, so it gets a copy of the files as they were last.
"""

import shutil
from pathlib import Path
from typing import Final

from node.app_data.pool import btrfs
from node.app_data.volumes.transfer.local_volumes import disk_usage, on_disk
from node.runtime.volume_directory import VolumeDirectory
from orca.errors import ConflictError

SOURCE_BYTES_MAX: Final = 256 * 2**20
"""A larger directory inside a project is taken for data, of which a copy could fill the host's disk."""
_SIGNS_OF_A_PROJECT: Final = ("*compose*.y*ml", "service*.toml", "Dockerfile*", "Containerfile", ".env", ".git")
_TRANSFER: Final = "project-files"
_FILES: Final = "files"


async def leave_project_files(live: Path, place: VolumeDirectory) -> bool:
    """Copy a bind's `live` data to its unmounted `place` if a user may deploy from it. Return whether it was copied.

    Files that the place already has are the host's own, and stay as they are. Raises OrcaError.
    """
    if await on_disk(place.has_data) or not await _may_be_deployed_from(live, place.path):
        return False

    await on_disk(place.delete_copy, _TRANSFER)  # an earlier attempt may have been interrupted
    try:
        staged = await on_disk(place.stage, _TRANSFER, _FILES)
        await _require_room(live, staged)
        await btrfs.run("cp", "--archive", "--reflink=auto", "--no-target-directory", live, staged / _FILES)
        await on_disk(place.install, _TRANSFER, _FILES, file=_FILES)
    finally:
        await on_disk(place.delete_copy, _TRANSFER)
    return True


async def _require_room(live: Path, target: Path) -> None:
    """A checkout may contain all of the app's data. The node's pool and its other projects need the disk too."""
    size_bytes = await disk_usage(live)
    usage = await on_disk(shutil.disk_usage, target)
    if size_bytes is not None and size_bytes > usage.free // 2:
        raise ConflictError("it would take more than half of the disk's free space; the owner has the files")


async def _may_be_deployed_from(live: Path, place: Path) -> bool:
    if not await on_disk(VolumeDirectory(live).has_data):
        return False
    if await on_disk(_is_project, live):
        return True
    if not await on_disk(lambda: any(map(_is_project, place.parents))):
        return False
    size_bytes = await disk_usage(live)
    return size_bytes is not None and size_bytes <= SOURCE_BYTES_MAX


def _is_project(directory: Path) -> bool:
    return directory.is_dir() and any(any(directory.glob(pattern)) for pattern in _SIGNS_OF_A_PROJECT)
