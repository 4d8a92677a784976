"""Move files between this host and a replica as a tar archive."""

import os
import posixpath
import shutil
import tarfile
import tempfile
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, aclosing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import IO, Final

import msgspec
import trio

from orca.client.replica_files import ReplicaFileCalls
from orca.commands.copy.paths import names_directory, place
from orca.errors import InvalidRequestError, NotFoundError
from orca.host import safe_paths
from orca.host.tar_extraction import extract
from orca.model.ids import AllocationId
from orca.model.replicas.paths import Placement, ReplicaPathKind

CHUNK_BYTES: Final = 2**20
"""A trip to a thread costs more than copying a smaller chunk does."""
_in_thread = partial(trio.to_thread.run_sync, abandon_on_cancel=True)


class Copied(msgspec.Struct, frozen=True, kw_only=True):
    """A finished copy: the path that was written, the size of the archive, and the special files that were skipped.

    A `warning` says that no standby has confirmed the files.
    """

    allocation: AllocationId
    path: str
    bytes: int
    skipped: tuple[str, ...] = ()
    warning: str = ""


@dataclass(frozen=True)
class Transfer:
    """Copies to and from one replica. A local file object stands for a tar stream.

    `follows_link` applies to the source path itself. With `keeps_owner`, files keep their user and group IDs; otherwise
    they belong to root in the replica, and to the current user on this host.
    """

    files: ReplicaFileCalls
    allocation: AllocationId
    follows_link: bool = False
    keeps_owner: bool = False

    async def download(self, source: str, destination: str | IO[bytes]) -> Copied:
        """Copy `source` from the replica. Raises NotFoundError or InvalidRequestError."""
        path, kind = await self._resolve(source, follows=self.follows_link or names_directory(source))
        chunks = self.files.read(self.allocation, path)
        if not isinstance(destination, str):
            return Copied(allocation=self.allocation, path="-", bytes=await store_archive(chunks, destination))
        placement = await local_placement(source, kind, destination)
        with tempfile.TemporaryFile() as archive:
            size = await store_archive(chunks, archive)
            written, skipped = await unpack(archive, placement, has_root=path != "/", keeps_owner=self.keeps_owner)
        return Copied(allocation=self.allocation, path=written, bytes=size, skipped=skipped)

    async def upload(self, source: str | IO[bytes], destination: str) -> Copied:
        """Copy `source` to the replica. Raises NotFoundError or InvalidRequestError."""
        remote = await self._resolve(destination, follows=True)
        with tempfile.TemporaryFile() as archive:
            try:
                if isinstance(source, str):
                    follows = self.follows_link or names_directory(source)
                    path, kind = await _in_thread(partial(_resolve_local, source, follows=follows))
                    placement = place(source, kind, destination, *remote)
                    await _in_thread(self._pack, path, placement.name, archive)
                elif remote[1] is ReplicaPathKind.DIRECTORY:
                    placement = Placement(remote[0], "")
                    await _in_thread(shutil.copyfileobj, source, archive)
                else:
                    raise InvalidRequestError(f"cannot extract an archive into {destination}: not a directory")
            except OSError as error:
                raise InvalidRequestError(f"cannot read {error.filename or source}: {error.strerror}") from error
            size = archive.tell()
            archive.seek(0)
            async with aclosing(_chunks(archive)) as chunks:
                warning = await self.files.write(self.allocation, placement.directory, chunks)
        return Copied(allocation=self.allocation, path=_joined(placement), bytes=size, warning=warning)

    async def _resolve(self, path: str, *, follows: bool) -> tuple[str, ReplicaPathKind]:
        path = posixpath.normpath(path)
        found = await self.files.stat(self.allocation, path)
        if follows and found.kind is ReplicaPathKind.SYMLINK:
            return found.link_target, (await self.files.stat(self.allocation, found.link_target)).kind
        return path, found.kind

    def _pack(self, path: str, name: str, archive: IO[bytes]) -> None:
        real = Path(path).parent.resolve() / Path(path).name if name else Path(path).resolve()
        with tarfile.TarFile(fileobj=archive, mode="w", copybufsize=CHUNK_BYTES) as tar:
            for member, content in safe_paths.tar_members(real, name or "."):
                member.mtime = int(member.mtime)  # as `docker cp` does; a fraction needs a second header
                if not self.keeps_owner:
                    member.uid = member.gid = 0
                if name or member.name != ".":
                    member.name = member.name.removeprefix("./")
                    member.linkname = member.linkname.removeprefix("./") if member.islnk() else member.linkname
                    tar.addfile(member, content)


async def local_placement(source: str, kind: ReplicaPathKind, destination: str) -> Placement:
    """Decide where on this host `source` goes. Raises NotFoundError or InvalidRequestError."""
    local = await _in_thread(partial(_resolve_local, destination, follows=True))
    placement = place(source, kind, destination, *local)
    if not await trio.Path(placement.directory).is_dir():
        raise NotFoundError(f"cannot copy to {destination}: no such directory {placement.directory}")
    return placement


async def store_archive(download: AbstractAsyncContextManager[AsyncIterator[bytes]], archive: IO[bytes]) -> int:
    """Write a download into `archive`, and return its size."""
    size = 0
    pending = bytearray()
    async with download as chunks:
        async for chunk in chunks:
            pending += chunk
            if len(pending) >= CHUNK_BYTES:
                size += await _store(pending, archive)
                pending = bytearray()
    return size + await _store(pending, archive)


async def _store(content: bytearray, archive: IO[bytes]) -> int:
    try:
        return await _in_thread(archive.write, content)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise InvalidRequestError(
            f"cannot store the archive: {error.strerror}", hint="free some space, or set TMPDIR"
        ) from error


async def unpack(
    archive: IO[bytes], placement: Placement, *, has_root: bool, keeps_owner: bool
) -> tuple[str, tuple[str, ...]]:
    """Extract a stored archive. Return the path that was written, and the special files that were skipped."""
    archive.seek(0)
    skipped = await _in_thread(partial(extract, archive, placement, has_root=has_root, keeps_owner=keeps_owner))
    return _joined(placement), tuple(skipped)


def _resolve_local(text: str, *, follows: bool) -> tuple[str, ReplicaPathKind]:
    path = Path(os.path.realpath(text)) if follows else Path(text).absolute()
    try:
        if path.is_symlink():
            return str(path), ReplicaPathKind.SYMLINK
        if not path.exists():
            return str(path), ReplicaPathKind.MISSING
        return str(path), ReplicaPathKind.DIRECTORY if path.is_dir() else ReplicaPathKind.FILE
    except OSError as error:
        raise InvalidRequestError(f"cannot access {text}: {error.strerror}") from error


def _joined(placement: Placement) -> str:
    return posixpath.normpath(posixpath.join(placement.directory, placement.name))


async def _chunks(file: IO[bytes]) -> AsyncGenerator[bytes]:
    while chunk := await trio.to_thread.run_sync(file.read, CHUNK_BYTES):
        yield chunk
