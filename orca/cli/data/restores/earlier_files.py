"""The parts of `orca cp` and `orca restore --list` that work on a path in snapshots and backups."""

import shlex
import sys
from collections.abc import AsyncGenerator, Sequence
from contextlib import asynccontextmanager
from functools import partial
from itertools import groupby

from orca.cli.output.console import Console
from orca.cli.output.text_layout import Column, clean
from orca.cli.parser_and_dispatch import Session
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.commands.copy.earlier import EarlierPath, Versions, resolve_path, version_at
from orca.errors import NotFoundError
from orca.messages.times import exact_time, format_time
from orca.model.replicas.paths import ReplicaPathKind
from orca.model.restores.earlier_files import FileEntry, Listing, Version
from orca.model.units import format_bytes


async def copy_earlier(
    session: Session, name: str, path: str, destination: str, at: int | str | None, *, keeps_owner: bool
) -> None:
    """Copy the path as it was `at` a time or in a backup, or else as it was when it last existed."""
    console = session.console
    target = sys.stdout.buffer if destination == "-" else destination
    async with _opened(session, name, path) as (earlier, versions):
        candidates = versions.found if at is None else [version_at(versions, at)]
        copied = await earlier.download(candidates, path, target, keeps_owner=keeps_owner)
    if copied is None:
        raise _never_existed(path, versions) if at is None else _absent(name, path, candidates[0])

    for skipped in copied.skipped:
        console.warning(f"skipped {clean(skipped)}, which is a device or pipe")
    if console.as_json:
        console.data(copied)
    elif destination != "-":
        console.note(clean(f"copied {format_bytes(copied.bytes)} from {_describe(copied.version)} to {copied.path}"))


async def list_earlier(session: Session, name: str, path: str, at: int | str | None) -> None:
    """Print the entries at the path as they were `at` a time or in a backup, or else how the path has changed."""
    async with _opened(session, name, path) as (earlier, versions):
        if at is None:
            _show_versions(f"{name}:{path}", await earlier.search(versions), versions, session.console)
            return
        version = version_at(versions, at)
        listing = await earlier.listing(version)
    if listing.entry.kind is ReplicaPathKind.MISSING:
        raise _absent(name, path, version)
    _show_listing(listing, version, session.console)


@asynccontextmanager
async def _opened(session: Session, name: str, path: str) -> AsyncGenerator[tuple[EarlierPath, Versions]]:
    console = session.console
    async with session.client() as client:
        project, query = resolve_path(name, path, (await client.services()).services)
    async with session.client(timeout_s=TRANSFER_TIMEOUT_S) as client:
        earlier = EarlierPath(client.about_earlier_files, project, query, partial(_show_search, console))
        versions = await earlier.versions()
        for failure in versions.failures:
            console.warning(f"some versions could not be searched: {clean(failure.message)}")
        for mount_point in versions.other_volumes:
            console.warning(f"{clean(mount_point)} is another volume, whose files are left out; name it by itself")
        yield earlier, versions


def _show_search(console: Console, version: Version) -> None:
    console.note(f"reading {_describe(version)}", "dim")


def _describe(version: Version) -> str:
    kind = f"backup {clean(version.backup)}" if version.backup else "the snapshot"
    return f"{kind} of {format_time(version.at_ms)}"


def _absent(name: str, path: str, version: Version) -> NotFoundError:
    command = f"orca restore --list {shlex.quote(f'{name}:{path}')}"
    return NotFoundError(f"{path} is not in {_describe(version)}", hint=f"`{command}` shows when it existed")


def _never_existed(path: str, versions: Versions) -> NotFoundError:
    oldest = format_time(versions.found[-1].at_ms)
    return NotFoundError(f"no snapshot or backup of {versions.volume} has {path}; the oldest is of {oldest}")


def _show_versions(location: str, known: Sequence[Version], versions: Versions, console: Console) -> None:
    """Print a row for each period in which the path did not change, newest first."""
    existing = [version for version in known if version.entry and version.entry.kind is not ReplicaPathKind.MISSING]
    if not existing:
        raise _never_existed(location, versions)
    if console.as_json:
        console.data({"volume": versions.volume, "last_existed_ms": existing[0].until_ms, "versions": known})
        return

    rows = []
    for entry, grouped in groupby(known, key=lambda version: version.entry):
        period = list(grouped)
        assert entry is not None, "these versions have been read"
        selector = period[0].backup or exact_time(period[0].at_ms)
        rows.append((format_time(period[-1].at_ms), format_time(period[0].until_ms), *_cells(entry), clean(selector)))
    console.table([Column(title) for title in ("FROM", "UNTIL", "SIZE", "MODIFIED", "--at")], rows)

    if existing[0] is not known[0]:
        command = f"orca cp --last {shlex.quote(location)} ."
        console.line(clean(f"it last existed at {format_time(existing[0].until_ms)}; `{command}` copies it"))
    if unread := len({version.id for version in versions.found}) - len(known):
        console.line(f"older backups that were not read: {unread}; add --at with an ID from `orca backup ls`", "dim")


def _show_listing(listing: Listing, version: Version, console: Console) -> None:
    if console.as_json:
        console.data(listing)
        return
    entries = listing.children if listing.entry.kind is ReplicaPathKind.DIRECTORY else (listing.entry,)
    console.line(f"in {_describe(version)}:", "dim")
    console.table([Column("SIZE"), Column("MODIFIED"), Column("NAME")], [(*_cells(one), _name(one)) for one in entries])
    if listing.unlisted:
        console.line(f"and {listing.unlisted} more, which `orca cp` copies too")


def _cells(entry: FileEntry) -> tuple[str, str]:
    """Return the size, or else the kind, and the time of the last change."""
    if entry.kind is ReplicaPathKind.MISSING:
        return "missing", ""
    size = format_bytes(entry.size_bytes) if entry.kind is ReplicaPathKind.FILE else entry.kind.value
    return size, format_time(entry.modified_ms)


def _name(entry: FileEntry) -> str:
    return clean(f"{entry.name} -> {entry.link_target}" if entry.link_target else entry.name)
