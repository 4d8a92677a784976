"""Measure the disks that hold a node's directories. Blocks."""

import shutil
from collections.abc import Iterator
from pathlib import Path

from orca.model.nodes.disk_usage import DiskView


def disks_of(*paths: str) -> Iterator[DiskView]:
    """Yield each distinct disk that holds one of `paths`, skipping inaccessible paths."""
    seen: list[int] = []
    for path in filter(None, paths):
        try:
            device, disk = Path(path).stat().st_dev, shutil.disk_usage(path)
        except OSError:
            continue
        if device not in seen:
            seen.append(device)
            yield DiskView(path=path, free_bytes=disk.free, total_bytes=disk.total)


def other_disks(data_path: Path, directories: tuple[str, ...]) -> tuple[DiskView, ...]:
    """Return the disks that hold one of `directories`, except that of `data_path`."""
    return tuple(disk for disk in disks_of(str(data_path), *directories) if disk.path != str(data_path))
