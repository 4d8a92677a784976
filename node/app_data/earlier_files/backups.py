"""Read a path from the backups in the repository. A backup has a volume as one tar archive, which is searched."""

import copy
import posixpath
import tarfile
from collections import defaultdict
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from typing import Final

import trio

from node.app_data.backups.repository.catalog import VOLUME, Catalog, Part
from node.app_data.backups.repository.session import RepositorySession
from node.app_data.backups.repository.wal_archive import lineage
from node.app_data.backups.tar_streams import incomplete_archive, read_entries
from node.app_data.backups.thread_streams import CHUNKS_AHEAD, iterate_in_thread, unwrap_single_exception
from node.app_data.earlier_files.location import Location
from node.app_data.earlier_files.members import Members, behind_link, listing_of, stream_of
from node.app_data.restores.backup_choice import own_backups
from node.runtime.single_file_archive import SINGLE_FILE
from node.runtime.volume_tar_validation import FILES
from orca.errors import NotAvailableError
from orca.model.restores.earlier_files import Listing, Version

ID_PREFIX: Final = "part-"
_REWRITTEN: Final = frozenset({"path", "linkpath", "size"})
"""tarfile derives these extended headers from the fields again."""
type _OpenArchive = Callable[[], Iterator[bytes]]


@dataclass(frozen=True)
class BackupFiles:
    """`session` opens the repository, which needs its credentials. Methods raise OrcaError."""

    session: Callable[[], RepositorySession]

    async def versions(self, location: Location, slot: int) -> tuple[Version, ...]:
        """Return the backups that have the volume, newest first. Of several replicas' data, it is that of `slot`."""
        session = self.session()
        catalog = await session.restic.catalog()
        catalog.require_complete()  # with a gap, older data would pass for the latest

        parts = _parts_of(session, catalog, location.volume)
        if len({part.copy for part, _ in parts}) > 1:
            parts = [(part, backup) for part, backup in parts if part.copy.partition("@")[0] == str(slot + 1)]
        versions = [
            Version(id=ID_PREFIX + part.id, at_ms=part.until_ms, until_ms=part.until_ms, backup=backup)
            for part, backup in parts
        ]
        return tuple(sorted(versions, key=lambda version: -version.at_ms))

    async def listing(self, location: Location, version: str) -> Listing:
        """Return what one backup has at the path."""
        async with self._members(location, version, keeps_links=False) as members:
            with closing(members):
                return await trio.to_thread.run_sync(listing_of, (member for member, _ in members))

    @asynccontextmanager
    async def read(
        self, location: Location, version: str, *, is_raw: bool = False
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the path as a tar archive, or if it `is_raw` the content of a file."""
        async with (
            self._members(location, version, keeps_links=True) as members,
            stream_of(members, is_raw=is_raw) as chunks,
        ):
            yield chunks

    @asynccontextmanager
    async def _members(self, location: Location, version: str, *, keeps_links: bool) -> AsyncGenerator[Members]:
        session = self.session()
        catalog = await session.restic.catalog()
        part_id = version.removeprefix(ID_PREFIX)
        # Any other part may belong to a project whose data this user may not read.
        if all(part.id != part_id for part, _ in _parts_of(session, catalog, location.volume)):
            raise NotAvailableError(f"that backup of {location.volume} is no longer in the repository")

        async def download(sender: trio.MemorySendChannel[bytes]) -> None:
            await session.restic.read(catalog.snapshots[part_id], sender.send)
            sender.close()  # after a failure it stays open, so that restic's error is the only one

        with unwrap_single_exception():
            async with trio.open_nursery() as nursery:

                def open_archive() -> Iterator[bytes]:
                    sender, receiver = trio.open_memory_channel[bytes](CHUNKS_AHEAD)
                    trio.from_thread.run_sync(nursery.start_soon, download, sender)
                    return iterate_in_thread(receiver)

                yield select_members(open_archive, location, keeps_links=keeps_links)
                nursery.cancel_scope.cancel()


def _parts_of(session: RepositorySession, catalog: Catalog, volume: str) -> list[tuple[Part, str]]:
    """Return this cluster's parts of `volume`, each with the ID of its backup. Backups can share a part."""
    return [
        (part, backup.id)
        for backup in own_backups(catalog, lineage(session.cluster, session.record))
        for part in backup.parts
        if part.kind == VOLUME and part.name == volume
    ]


def select_members(open_archive: _OpenArchive, location: Location, *, keeps_links: bool) -> Members:
    """Yield the members at the path, named from its last part on. Reading stops as soon as nothing more can follow.

    An archive has the content of a file with several names only under the first. If that is outside the path, or
    unless it `keeps_links`, the archive is read again for the content.
    """
    selected = "/".join((FILES, *location.parts))
    name = location.parts[-1] if location.parts else location.volume.partition("/")[2]
    lacking: dict[str, list[str]] = defaultdict(list)

    def renamed(path: str) -> str | None:
        return name + path.removeprefix(selected) if f"{path}/".startswith(f"{selected}/") else None

    for member, content in _entries(open_archive):
        if member.issym() and selected.startswith(f"{member.name}/"):
            raise behind_link(location.parts)
        new_name = renamed(member.name)
        if new_name is None:
            continue

        if not member.islnk():
            yield _named(member, new_name), content
        elif keeps_links and (first := renamed(member.linkname)):
            member.linkname = first
            yield _named(member, new_name), content
        else:
            lacking[member.linkname].append(new_name)
        if new_name == name and not member.isdir():
            break

    if lacking:
        yield from _linked_files(open_archive, lacking, keeps_links=keeps_links)


def _linked_files(open_archive: _OpenArchive, lacking: dict[str, list[str]], *, keeps_links: bool) -> Members:
    """Yield each file in `lacking` under its other names. Only the first of these gets the content."""
    for member, content in _entries(open_archive):
        names = lacking.pop(member.name, [])
        for name in names:
            header = _named(member, name)
            if keeps_links and name != names[0]:
                header.type, header.linkname, header.size = tarfile.LNKTYPE, names[0], 0
            yield header, content
        if not lacking:
            return
    raise NotAvailableError("the backup has a hard link to a file that it lacks")


def _entries(open_archive: _OpenArchive) -> Members:
    """Yield all entries with normalized names. A file that is mounted by itself is the root of its volume."""
    root: tarfile.TarInfo | None = None
    try:
        for member, content in read_entries(open_archive()):
            member.name = posixpath.normpath(member.name)
            if member.islnk():
                member.linkname = posixpath.normpath(member.linkname)
            if member.name == FILES:
                root = member  # the next entry shows whether it is a real directory
                continue

            if member.name == SINGLE_FILE:
                member.name = FILES
            elif root is not None:
                yield root, iter(())
            root = None
            yield member, content
    except tarfile.TarError as error:
        raise incomplete_archive(error) from error
    if root is not None:
        yield root, iter(())


def _named(member: tarfile.TarInfo, name: str) -> tarfile.TarInfo:
    header = copy.copy(member)
    header.name = name
    header.pax_headers = {key: value for key, value in member.pax_headers.items() if key not in _REWRITTEN}
    return header
