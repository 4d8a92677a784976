"""Read a path from the snapshots of a project that this node owns. No symbolic link is followed."""

import os
import stat
import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from consensus.state.records.failover import FailoverGroup
from node.app_data.earlier_files.location import Location
from node.app_data.earlier_files.members import MISSING, Members, behind_link, entry_of, listing_of, stream_of
from node.app_data.history.rpc import FindSnapshot, HistoryReply, ListSnapshots, Query
from node.app_data.volumes.transfer.local_volumes import on_disk
from node.runtime.volume_tar_validation import CHUNK_BYTES
from orca.errors import ConflictError, InvalidRequestError, NotAvailableError
from orca.host import safe_paths
from orca.model.failover.reports import SnapshotId
from orca.model.restores.earlier_files import FileEntry, Listing, Version

ID_PREFIX: Final = "snapshot-"


@dataclass(frozen=True)
class SnapshotFiles:
    """`path_of` returns the directory of a group's snapshot. Methods raise OrcaError."""

    ask: Callable[[Query], Awaitable[HistoryReply]]
    path_of: Callable[[str, SnapshotId], Path]

    async def versions(self, group: FailoverGroup, location: Location) -> tuple[Version, ...]:
        """Return the snapshots that have the volume, newest first, each with what it has at the path."""
        history = (await self.ask(ListSnapshots(group=group.id))).history
        versions = []
        for kept in reversed(history.entries):
            root = _root_of(self.path_of(group.id, kept.snapshot), location)
            entry = await on_disk(_entry_at, root, location.parts)
            if entry is not None:
                name = ID_PREFIX + kept.snapshot.name
                versions.append(Version(id=name, at_ms=kept.at_ms, until_ms=kept.current_until_ms, entry=entry))
        return tuple(versions)

    async def listing(self, group: FailoverGroup, location: Location, version: str) -> Listing:
        """Return what one snapshot has at the path."""
        root = await self._pinned_root(group, location, version)
        return await on_disk(listing_of, _headers(root, location.parts, with_children=True))

    @asynccontextmanager
    async def read(
        self, group: FailoverGroup, location: Location, version: str, *, is_raw: bool = False
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the path as a tar archive, or if it `is_raw` the content of a file."""
        root = await self._pinned_root(group, location, version)
        async with stream_of(_members(root, location.parts), is_raw=is_raw) as chunks:
            yield chunks

    async def _pinned_root(self, group: FailoverGroup, location: Location, version: str) -> Path:
        """Keep the snapshot from being thinned out while it is read, and return the volume's directory in it."""
        snapshot = SnapshotId(*map(int, version.removeprefix(ID_PREFIX).split("-")))
        reply = await self.ask(FindSnapshot(group=group.id, snapshot=snapshot))
        if reply.found is None:
            raise _expired()
        return _root_of(self.path_of(group.id, snapshot), location)


def _expired() -> NotAvailableError:
    return NotAvailableError("that snapshot has just expired", hint="try again, which takes the one before it")


def _root_of(snapshot: Path, location: Location) -> Path:
    # The data directory may be behind a link of the host's own.
    return Path(os.path.realpath(snapshot), location.volume.partition("/")[2])


def _entry_at(root: Path, parts: tuple[str, ...]) -> FileEntry | None:
    """Return what is at the path; None if the snapshot lacks the whole volume."""
    try:
        header = next(_headers(root, parts, with_children=False), None)
    except InvalidRequestError:  # a link is in the way
        return MISSING
    if header is not None:
        return entry_of(header)
    return MISSING if os.path.lexists(root) else None


def _headers(root: Path, parts: tuple[str, ...], *, with_children: bool) -> Iterator[tarfile.TarInfo]:
    """Yield the header of the path, if it exists, and then those of its children. Raises OSError."""
    path = root.joinpath(*parts)
    try:
        with safe_paths.Directory(path.parent) as parent:
            header = _header(parent.pinned / path.name, path.name)
    except FileNotFoundError, NotADirectoryError:
        return
    except safe_paths.UntrustedLinkError:
        raise behind_link(parts) from None
    yield header

    if with_children and header.isdir():
        with safe_paths.Directory(path) as directory:
            for child in directory.pinned.iterdir():
                yield _header(child, f"{path.name}/{child.name}")


def _header(path: Path, name: str) -> tarfile.TarInfo:
    status = path.lstat()
    header = tarfile.TarInfo(name)
    header.type = safe_paths.TAR_TYPES.get(stat.S_IFMT(status.st_mode), tarfile.FIFOTYPE)
    header.size, header.mtime = status.st_size, status.st_mtime
    if header.issym():
        header.linkname = os.fsdecode(safe_paths.link_target(path))
    return header


def _members(root: Path, parts: tuple[str, ...]) -> Members:
    path = root.joinpath(*parts)
    try:
        if next(_headers(root, parts, with_children=False), None) is None:
            return
        for member, file in safe_paths.tar_members(path, path.name):
            yield member, iter(()) if file is None else iter(partial(file.read, CHUNK_BYTES), b"")
    except OSError as error:
        raise ConflictError(f"cannot read the snapshot: {error.strerror}") from error

    # A full pool drops even a pinned snapshot, and a walk leaves out what is removed meanwhile.
    if not os.path.lexists(root):
        raise _expired()
