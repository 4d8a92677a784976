"""Prepare the directories that a guest sees as WASI preopens.

WASI can only preopen directories, so the spec's files are copied into one directory per target directory. Those
are next to the originals, which are in memory if one is a secret.
"""

import re
import shutil
import tempfile
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Final

from node.runtime.interface import Workload
from node.runtime.wasm.guest_setup import Mount
from orca.errors import RuntimeFailedError
from orca.host.safe_paths import Directory
from orca.model.ids import split_service_id
from orca.model.spec.service import MountKind, MountSpec

VOLUME_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")


def prepare_mounts(
    workload: Workload, binds: Mapping[str, Path], volumes_dir: Path, scratch: Path
) -> tuple[Mount, ...]:
    """Create and open the directories for one start, and return their mounts. Blocks.

    `binds` has the resolved path of each bind source. `scratch` holds the instance's tmpfs mounts and is deleted when
    it exits. Raises `RuntimeFailedError`.
    """
    try:
        mounts = [
            Mount(
                directory=_open(workload, mount, binds, volumes_dir, scratch),
                target=mount.target,
                is_read_only=mount.read_only,
            )
            for mount in workload.spec.mounts
        ]
        return (*mounts, *_prepare_files(workload))
    except OSError as error:
        raise RuntimeFailedError(f"cannot prepare the mounts of {workload.service}: {error}") from error


def _open(
    workload: Workload, mount: MountSpec, binds: Mapping[str, Path], volumes_dir: Path, scratch: Path
) -> Directory:
    match mount.kind:
        case MountKind.VOLUME:
            if VOLUME_NAME.fullmatch(mount.source) is None:
                raise RuntimeFailedError(f"invalid volume name {mount.source!r}: use letters, digits, '_', '.' and '-'")
            project, _ = split_service_id(workload.service)
            directory = volumes_dir / project / mount.source
            directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        case MountKind.BIND:
            try:
                return Directory(binds[mount.source])
            except (FileNotFoundError, NotADirectoryError) as error:
                raise RuntimeFailedError(
                    f"{mount.source} is not a directory on this node; a Wasm module can mount only directories"
                ) from error
        case MountKind.TMPFS:
            scratch.mkdir(mode=0o700, parents=True, exist_ok=True)
            directory = Path(tempfile.mkdtemp(dir=scratch))
    return Directory(directory.resolve())  # no workload can write to its parents


def _prepare_files(workload: Workload) -> list[Mount]:
    taken = {mount.target.rstrip("/") for mount in workload.spec.mounts}
    directories: dict[str, Path] = {}
    for index, file in enumerate(workload.spec.files):
        target = PurePosixPath(file.target)
        parent = str(target.parent)
        if parent.rstrip("/") in taken:
            raise RuntimeFailedError(
                f"{file.target} is inside a mount; a Wasm module's files must be in a separate directory"
            )
        if parent not in directories:
            directories[parent] = Path(workload.files_dir) / f"preopen-{len(directories)}"
            shutil.rmtree(directories[parent], ignore_errors=True)
            directories[parent].mkdir(mode=0o700)
        copied = directories[parent] / target.name
        shutil.copyfile(Path(workload.files_dir) / str(index), copied)
        copied.chmod(file.mode & 0o700)
    return [
        Mount(directory=Directory(path.resolve()), target=target, is_read_only=True)
        for target, path in directories.items()
    ]
