"""Turn the members that a snapshot or backup has at a path into a listing or a download."""

import tarfile
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, closing
from itertools import chain
from typing import TYPE_CHECKING, Final

import trio

from node.app_data.backups.tar_streams import END_MARKER, write_entry
from node.app_data.backups.thread_streams import stream_from_thread
from orca.errors import InvalidRequestError, NotFoundError
from orca.model.replicas.paths import ReplicaPathKind
from orca.model.restores.earlier_files import CHILDREN_MAX, FileEntry, Listing
from orca.model.units import WallMs

if TYPE_CHECKING:
    from orca.backups.encryption import Sink

type Members = Generator[tuple[tarfile.TarInfo, Iterator[bytes]]]
"""Headers with their content, parents first. The first is the path itself. Iterating blocks and raises OrcaError."""
MISSING: Final = FileEntry(name="", kind=ReplicaPathKind.MISSING)


def behind_link(parts: Sequence[str]) -> InvalidRequestError:
    """Return the error for a path that leads through a link, whose target may be anywhere in the container."""
    return InvalidRequestError(
        f"/{'/'.join(parts)} in the volume leads through a symbolic link", hint="name the path that the link points to"
    )


def entry_of(member: tarfile.TarInfo) -> FileEntry:
    """Describe a member by the last part of its name."""
    kind = ReplicaPathKind.FILE
    if member.isdir():
        kind = ReplicaPathKind.DIRECTORY
    elif member.issym():
        kind = ReplicaPathKind.SYMLINK
    return FileEntry(
        name=_readable(member.name.rpartition("/")[2]),
        kind=kind,
        size_bytes=member.size if member.isreg() else 0,
        modified_ms=WallMs(int(member.mtime * 1000)),
        link_target=_readable(member.linkname) if member.issym() else "",
    )


def _readable(name: str) -> str:
    """JSON cannot carry the bytes of a name that are not UTF-8."""
    return name.encode(errors="surrogateescape").decode(errors="replace")


def listing_of(members: Iterable[tarfile.TarInfo]) -> Listing:
    """Return the first member with the entries directly below it. Blocks."""
    remaining = iter(members)
    root = next(remaining, None)
    if root is None:
        return Listing(entry=MISSING)

    children: dict[str, FileEntry] = {}
    unlisted = 0
    for member in remaining:
        if member.name.count("/") != 1:
            continue
        if len(children) < CHILDREN_MAX:
            children[member.name] = entry_of(member)
        else:
            unlisted += 1
    return Listing(entry=entry_of(root), children=tuple(children[name] for name in sorted(children)), unlisted=unlisted)


@asynccontextmanager
async def stream_of(members: Members, *, is_raw: bool) -> AsyncGenerator[AsyncIterator[bytes]]:
    """Stream a tar archive, or if it `is_raw` the content of a file. Raises OrcaError, if it can before any byte."""
    with closing(members):
        first = await trio.to_thread.run_sync(next, members, None)
        if first is None:
            raise NotFoundError("no such file or directory")
        if is_raw and not first[0].isreg():  # a link may point anywhere, and is never followed
            raise InvalidRequestError("that path is not a regular file", hint="download the directory that has it")

        def write_content(sink: Sink) -> None:
            for _, content in chain([first], members):  # only their end shows that the snapshot has lasted
                for chunk in content:
                    sink.write(chunk)

        def write_archive(sink: Sink) -> None:
            for member, content in chain([first], members):
                write_entry(member, content, sink.write)
            sink.write(END_MARKER)

        async with stream_from_thread(write_content if is_raw else write_archive) as chunks:
            yield chunks
