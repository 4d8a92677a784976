"""Find a path in a project's snapshots and backups, and copy it to this host."""

import posixpath
import tarfile
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import IO, NamedTuple

import msgspec
import trio
from msgspec.structs import asdict, replace

from orca.client.earlier_files import EarlierFileCalls
from orca.commands.copy.transfer import local_placement, store_archive, unpack
from orca.commands.name_resolution import resolve_service, split_slot
from orca.errors import InvalidRequestError, NodeUnreachableError, NotAvailableError, NotFoundError, OrcaError
from orca.messages.times import format_time
from orca.model.ids import DEFAULT_PROJECT, ProjectName
from orca.model.replicas.paths import ReplicaPathKind
from orca.model.restores.earlier_files import FileQuery, Listing, Version, VersionQuery
from orca.model.services.views import ServiceView


class Versions(NamedTuple):
    """The snapshots and backups of `volume`, newest first. `failures` say why some may be missing."""

    volume: str
    found: list[Version]
    other_volumes: tuple[str, ...]
    failures: list[OrcaError]


class CopiedVersion(msgspec.Struct, frozen=True, kw_only=True):
    """A finished copy: its source, the path that was written, the size of the archive, and the skipped devices."""

    version: Version
    path: str
    bytes: int
    skipped: tuple[str, ...] = ()


def resolve_path(name: str, path: str, services: Sequence[ServiceView]) -> tuple[ProjectName, FileQuery]:
    """Return the project and the query for `web:/path`, `web.2:/path` or `shop/volume:/path`."""
    path = posixpath.normpath(path)
    for service_name, slot in filter(None, [(name, 0), split_slot(name)]):
        try:
            service = resolve_service(service_name, services)
        except NotFoundError:
            continue
        return service.project, FileQuery(name=service.name, path=path, slot=slot)

    project, _, volume = name.rpartition("/")
    return ProjectName(project or DEFAULT_PROJECT), FileQuery(name=volume, path=path)


def version_at(versions: Versions, at: int | str) -> Version:
    """Return the backup with that ID, or the latest version with nothing from after that time. Raises OrcaError."""
    if isinstance(at, str):
        fitting = [version for version in versions.found if version.backup == at]
        problem = f"{versions.volume} has no backup {at}"
    else:
        fitting = [version for version in versions.found if version.at_ms <= at]
        problem = f"{versions.volume} has no snapshot or backup from before {format_time(at)}"
        # A snapshot that was still current at the time of a later backup has the same data, and is read at once.
        fitting.sort(key=lambda version: (-min(version.until_ms, at), bool(version.backup)))
    if fitting:
        return fitting[0]
    if versions.failures:
        raise versions.failures[0]
    raise NotFoundError(problem, hint=f"the oldest is of {format_time(versions.found[-1].at_ms)}")


@dataclass(frozen=True)
class EarlierPath:
    """One path through time. `on_search` is called before a backup is read, which takes as long as its download."""

    calls: EarlierFileCalls
    project: ProjectName
    query: FileQuery
    on_search: Callable[[Version], None]

    async def versions(self) -> Versions:
        """Return the snapshots and the backups. Either will do if the other cannot be listed. Raises OrcaError."""
        replies, failures = [], list[OrcaError]()
        for ask in (self.calls.snapshots, self.calls.backups):
            try:
                replies.append(await ask(self.project, self.query))
            except (NodeUnreachableError, NotAvailableError) as error:
                failures.append(error)

        found = [version for reply in replies for version in reply.versions]
        if not found and failures:
            raise failures[0]
        if not found:
            raise NotFoundError(
                f"there is no snapshot or backup of a volume {replies[0].volume}",
                hint="see `orca volume ls`; a project needs `x-orca: {history: true}`, failover or a backup repository",
            )
        found.sort(key=lambda version: -version.at_ms)
        return Versions(replies[0].volume, found, replies[0].other_volumes, failures)

    async def listing(self, version: Version) -> Listing:
        """Return what `version` has at the path."""
        if version.backup:
            self.on_search(version)
        return await self.calls.listing(self.project, self._query_of(version))

    async def search(self, versions: Versions) -> list[Version]:
        """Return the versions whose entry is known. Backups are read, newest first, until a version has the path."""
        known = []
        is_found = False
        for version in _distinct(versions.found):
            entry = version.entry
            if entry is None and not is_found:
                entry = (await self.listing(version)).entry
            if entry is not None:
                known.append(replace(version, entry=entry))
                is_found = is_found or entry.kind is not ReplicaPathKind.MISSING
        return known

    async def download(
        self, candidates: Sequence[Version], source: str, destination: str | IO[bytes], *, keeps_owner: bool
    ) -> CopiedVersion | None:
        """Copy the path from the first of `candidates` that has it; None if none has. `source` is the path as typed."""
        for version in _distinct(candidates):
            if version.entry is not None and version.entry.kind is ReplicaPathKind.MISSING:
                continue
            if version.backup:
                self.on_search(version)
            with tempfile.TemporaryFile() as archive:
                try:
                    chunks = self.calls.read(self.project, self._query_of(version))
                    size = await store_archive(chunks, archive if isinstance(destination, str) else destination)
                except NotFoundError:
                    continue
                if not isinstance(destination, str):
                    return CopiedVersion(version=version, path="-", bytes=size)

                kind = await trio.to_thread.run_sync(_kind_of_root, archive)
                placement = await local_placement(source, kind, destination)
                path, skipped = await unpack(archive, placement, has_root=True, keeps_owner=keeps_owner)
                return CopiedVersion(version=version, path=path, bytes=size, skipped=skipped)
        return None

    def _query_of(self, version: Version) -> VersionQuery:
        return VersionQuery(**asdict(self.query), version=version.id)


def _distinct(versions: Sequence[Version]) -> list[Version]:
    """Return each version once. A backup keeps the last data of a volume that it could not read itself."""
    return list({version.id: version for version in versions}.values())


def _kind_of_root(archive: IO[bytes]) -> ReplicaPathKind:
    archive.seek(0)
    try:
        with tarfile.open(fileobj=archive, mode="r:") as tar:
            root = tar.next()
    except tarfile.TarError as error:
        raise InvalidRequestError(f"received an invalid archive: {error}") from error
    return ReplicaPathKind.DIRECTORY if root is not None and root.isdir() else ReplicaPathKind.FILE
