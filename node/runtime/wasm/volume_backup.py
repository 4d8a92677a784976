"""Back up and restore Wasm volumes, which are host directories, as tar archives."""

import os
import shutil
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import IO

import trio

from node.runtime.bind_source_inspection import inspect_path
from node.runtime.volume_place import VolumePlace
from node.runtime.volume_tar_validation import CHUNK_BYTES, FILES, entries, spooled
from node.runtime.wasm.mounts import VOLUME_NAME
from orca.errors import ConflictError, InvalidRequestError, NotFoundError, RuntimeFailedError
from orca.host import safe_paths
from orca.model.ids import ProjectName


class WasmVolumeData:
    """The volumes under one directory."""

    def __init__(self, volumes_dir: Path) -> None:
        self._volumes_dir = volumes_dir

    async def has(self, project: ProjectName, volume: str) -> bool:
        """Return whether the volume exists."""
        is_name = VOLUME_NAME.fullmatch(volume) is not None
        return is_name and await trio.Path(self._volumes_dir / project / volume).is_dir()

    async def fingerprint(self, project: ProjectName, volume: str) -> str:
        """Return the identity of the volume's directory, or empty if it is missing."""
        return (await inspect_path(str(self._volumes_dir / project / volume))).fingerprint

    async def create(self, project: ProjectName, volume: str) -> None:
        """Create the volume unless it exists."""
        try:
            await trio.Path(self._volumes_dir / project / volume).mkdir(mode=0o700, parents=True, exist_ok=True)
        except OSError as error:
            raise ConflictError(f"cannot create volume {volume}: {error.strerror}") from error

    async def locate(self, project: ProjectName, volume: str) -> VolumePlace:
        """Return where the volume's files are. Raises NotFoundError."""
        return VolumePlace(Path(await trio.Path(await self._existing(project, volume)).resolve()))

    @asynccontextmanager
    async def read(self, project: ProjectName, volume: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the volume as a tar with its files under `volume/`. Raises NotFoundError or RuntimeFailedError."""
        directory = await self._existing(project, volume)
        async with aclosing(_in_threads(_packed(directory))) as pieces:
            yield pieces

    async def write(self, project: ProjectName, volume: str, pieces: AsyncIterator[bytes], *, overwrite: bool) -> None:
        """Restore the volume from a gzipped tar; `overwrite` allows replacing existing files.

        Raises ConflictError if it is not empty, InvalidRequestError, NotFoundError or RuntimeFailedError.
        """
        directory = await self._existing(project, volume)
        if not overwrite and await trio.to_thread.run_sync(lambda: any(directory.iterdir())):
            raise ConflictError(
                f"volume {volume} has files that would be lost", hint="use `--overwrite` to replace them"
            )
        async with spooled(pieces, self._volumes_dir) as spool:
            await trio.to_thread.run_sync(_replace, directory, spool)

    async def _existing(self, project: ProjectName, volume: str) -> Path:
        if not await self.has(project, volume):
            raise NotFoundError(f"project {project} has no volume {volume} on this node")
        return self._volumes_dir / project / volume


async def _in_threads(pieces: Iterator[bytes]) -> AsyncGenerator[bytes]:
    while piece := await trio.to_thread.run_sync(next, pieces, b""):
        yield piece


def _packed(directory: Path) -> Iterator[bytes]:
    try:
        for member, content in safe_paths.tar_members(directory.resolve(), FILES):
            if not member.isdev():  # a restore would reject it
                yield member.tobuf(tarfile.PAX_FORMAT, "utf-8", "surrogateescape")
            if content is not None:
                yield from _exactly(member.size, content)
    except OSError as error:
        raise RuntimeFailedError(f"cannot read volume {directory.name}: {error}") from error
    yield bytes(2 * tarfile.BLOCKSIZE)


def _exactly(size: int, file: IO[bytes]) -> Iterator[bytes]:
    """Yield exactly `size` bytes plus block padding, even if the file changes while it is read."""
    left = size
    while left and (piece := file.read(min(left, CHUNK_BYTES))):
        left -= len(piece)
        yield piece
    while left:
        piece = bytes(min(left, CHUNK_BYTES))
        left -= len(piece)
        yield piece
    if size % tarfile.BLOCKSIZE:
        yield bytes(-size % tarfile.BLOCKSIZE)


def _replace(directory: Path, packed: IO[bytes]) -> None:
    """Unpack next to the volume and then swap, so that it changes only if every file was extracted."""
    beside = directory.with_name(f".{directory.name}.new")
    safe_paths.discard(beside)
    beside.mkdir(mode=0o700)
    try:
        with tarfile.open(fileobj=packed, mode="r:gz") as tar:
            for entry in entries(tar):
                _unpack(tar, entry, beside)
        old = directory.with_name(f".{directory.name}.old")
        safe_paths.discard(old)
        directory.rename(old)
        try:
            (beside / FILES).rename(directory)
        except OSError:
            old.rename(directory)
            raise
        safe_paths.discard(old)
    finally:
        safe_paths.discard(beside)


def _unpack(tar: tarfile.TarFile, entry: tarfile.TarInfo, root: Path) -> None:
    """Extract one entry, owned by the node's user, without following links or replacing files.

    `extractall` is unsafe: links have bypassed its filter (CVE-2025-4517).
    """
    path = root / entry.name
    if entry.isdir():
        path.mkdir(mode=entry.mode & 0o755 | 0o700)
    elif entry.issym():
        path.symlink_to(entry.linkname)  # WASI prevents guests from following it out of the volume
    elif entry.islnk():
        os.link(root / entry.linkname, path, follow_symlinks=False)
    elif (content := tar.extractfile(entry)) is not None:
        with content, path.open("xb") as file:
            shutil.copyfileobj(content, file)
        path.chmod(entry.mode & 0o755 | 0o600)
        os.utime(path, (entry.mtime, entry.mtime))
    else:
        raise InvalidRequestError(f"{entry.name[:200]!r} is a device or a pipe, which Wasm volumes do not support")
