"""Start the replica of a preview like that of its source, without letting it reach or endanger the source."""

import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import psutil
import structlog
import trio
from msgspec.structs import replace

from consensus.state.queries.volumes.groups import is_inside
from orca.model.ids import ProjectName
from orca.model.spec.connectivity import replica_names, with_options
from orca.model.spec.job_derivation import is_run
from orca.model.spec.service import MountKind, MountSpec, ServiceSpec

_log = structlog.get_logger("orca.previews")
OOM_SCORE: Final = 1000
"""The highest there is. When the host runs out of memory, the kernel kills such a process before any larger one."""


async def as_preview_of(source: ProjectName, spec: ServiceSpec, slot: int) -> ServiceSpec:
    """Return `spec` as replica `slot` runs it in a preview of `source`."""
    # Files and data may refer to a container as `shop-db-1`. The preview's networks are its own, and so is that name.
    if not is_run(spec):
        spec = replace(spec, aliases=(*spec.aliases, *replica_names(replace(spec, project=source), slot)))

    mounts = await trio.to_thread.run_sync(lambda: tuple(_harmless_mounts(spec)), abandon_on_cancel=True)
    return with_options(replace(spec, mounts=mounts), oom_score_adj=OOM_SCORE, oom_kill_disable=False)


def _harmless_mounts(spec: ServiceSpec) -> Iterator[MountSpec]:
    """Yield the mounts of `spec`, so that nothing on the host can be changed through a read-only bind. Blocks."""
    for mount in spec.mounts:
        if mount.kind is not MountKind.BIND or mount.content is not None:
            yield mount
        elif channel := find_channel(mount.source):
            _log.warning("a rehearsal runs without a bind mount that leads to a socket", service=spec.id, path=channel)
        else:
            yield mount
            yield from _inner_mounts(mount, spec)


def find_channel(path: str) -> str:
    """Return a socket, pipe or device at or below `path`; empty if there is none. Read-only mounts let those write."""
    try:
        mode = Path(path).stat().st_mode
        if not stat.S_ISDIR(mode):
            return "" if stat.S_ISREG(mode) else path

        directories = [path]
        while directories:
            for entry in _entries(directories.pop()):
                if entry.is_dir(follow_symlinks=False):
                    directories.append(entry.path)
                elif not (entry.is_symlink() or entry.is_file()):
                    return entry.path
    except FileNotFoundError:
        return ""  # the start reports that
    except OSError:
        return path  # what cannot be searched may have one
    return ""


def _entries(directory: str) -> list[os.DirEntry[str]]:
    try:
        return list(os.scandir(directory))
    except FileNotFoundError:  # production has deleted it meanwhile
        return []


def _inner_mounts(outer: MountSpec, spec: ServiceSpec) -> Iterator[MountSpec]:
    """Yield a read-only bind for each file system inside `outer`. Before Docker 25, those would stay writable."""
    directory = os.path.realpath(outer.source)
    targets = [mount.target for mount in spec.mounts] + [file.target for file in spec.files]
    deeper_targets = [target for target in targets if len(target) > len(outer.target)]
    for point in sorted({partition.mountpoint for partition in psutil.disk_partitions(all=True)} - {directory}):
        if not is_inside(point, directory):
            continue
        target = outer.target.rstrip("/") + point.removeprefix(directory)
        if not any(is_inside(target, covered) for covered in deeper_targets):
            yield replace(outer, source=point, target=target)
