"""Stream a build context as a tar archive, without the entries that the node still has from the last build.

Only names and sizes are kept in memory. File contents are read in chunks in a worker thread, at the receiver's pace.
"""

import hashlib
import os
import posixpath
import stat
import tarfile
import time
from collections.abc import AsyncGenerator, Generator, Iterator, Sequence
from contextlib import closing
from itertools import chain
from pathlib import Path
from tempfile import TemporaryFile
from typing import Final

import msgspec
import trio

from orca.client import NodeClient
from orca.commands.build_context import ContextEntry, context_entries
from orca.commands.build_requests import request_of
from orca.errors import InvalidRequestError, NotFoundError
from orca.image_build_fingerprint import read_source
from orca.model.images.build import STAMP_BYTES, BuildSpec, ContextListing
from orca.model.images.build_request import ImageBuild

KEPT_FROM_ENTRIES: Final = 500
KEPT_FROM_BYTES: Final = 8 * 2**20
"""A context below both is sent whole, which is as fast as asking the node about it."""
KEPT_ENTRIES_MAX: Final = 250_000
SETTLED_NS: Final = 3 * 10**9
"""A file that has just changed can change again and keep its times. Some file systems count in steps of 2 s."""
_CHUNK_BYTES: Final = 1 << 18
_BLOCK_BYTES: Final = 512


async def missing_entries(
    client: NodeClient, build: BuildSpec, request: ImageBuild
) -> tuple[ImageBuild, list[ContextEntry]]:
    """Return the request to send, and the entries for its archive. Raises OrcaError."""
    listed_at_ns = time.time_ns()
    entries = await trio.to_thread.run_sync(context_entries, build, request)
    is_large = len(entries) >= KEPT_FROM_ENTRIES or sum(entry.size for entry in entries) >= KEPT_FROM_BYTES
    if not is_large or len(entries) > KEPT_ENTRIES_MAX:
        return request, entries

    stamps = stamps_of(entries, request.dockerfile, listed_at_ns)
    listing = ContextListing(
        tag=request.tag, project=request.project, other_count=len(request.options.local_contexts), stamps=stamps
    )
    try:
        reply = await client.claim_context(listing)
    except NotFoundError:  # the node has yet to be upgraded
        return request, entries
    if not reply.claim:
        return request, entries
    return msgspec.structs.replace(request, claim=reply.claim), [entries[index] for index in reply.missing]


def stamps_of(entries: Sequence[ContextEntry], dockerfile: str, listed_at_ns: int) -> bytes:
    """Return the stamps of `entries`. The Dockerfile and whatever may still be changing get new ones each time."""
    dockerfile = posixpath.normpath(dockerfile)
    stamps = []
    for entry in entries:
        status = entry.status
        modified_ns, changed_ns = status.st_mtime_ns, status.st_ctime_ns
        is_recent = abs(listed_at_ns - modified_ns) < SETTLED_NS or abs(listed_at_ns - changed_ns) < SETTLED_NS
        if is_recent or entry.name == dockerfile:
            stamps.append(os.urandom(STAMP_BYTES))
        else:
            facts = f"{status.st_mode} {entry.size} {status.st_ino} {modified_ns} {changed_ns} {entry.name}"
            stamps.append(hashlib.blake2s(os.fsencode(facts), digest_size=STAMP_BYTES).digest())
    return b"".join(stamps)


async def archive_chunks(entries: Sequence[ContextEntry]) -> AsyncGenerator[bytes]:
    """Yield the tar stream of `entries`. Raises InvalidRequestError if a file disappears or shrinks."""
    # A trip to a thread costs more than a small file does, so each one fills a whole chunk.
    with closing(_archive(entries)) as chunks:
        while chunk := await trio.to_thread.run_sync(next, chunks, b""):
            yield chunk


async def source_digest(build: BuildSpec) -> str:
    """Hash the source of `build` as the node would. Raises InvalidRequestError."""
    request = await trio.to_thread.run_sync(request_of, build)
    entries = await trio.to_thread.run_sync(context_entries, build, request)
    with TemporaryFile(prefix="orca-plan-") as spool:
        await trio.to_thread.run_sync(spool.writelines, _archive(entries))
        spool.seek(0)
        return (await trio.to_thread.run_sync(read_source, spool, request)).digest


def _archive(entries: Sequence[ContextEntry]) -> Generator[bytes]:
    """Yield the tar archive in chunks. Blocks."""
    pending = bytearray()
    for entry in entries:
        size = entry.size
        try:
            for piece in chain([_header(entry)], _content(entry.path, size), [bytes(-size % _BLOCK_BYTES)]):
                pending += piece
                if len(pending) >= _CHUNK_BYTES:
                    yield bytes(pending)
                    pending.clear()
        except OSError as error:
            raise InvalidRequestError(f"cannot read {entry.path}: {error.strerror}") from error
    yield bytes(pending) + bytes(2 * _BLOCK_BYTES)


def _header(entry: ContextEntry) -> bytes:
    info = tarfile.TarInfo(entry.name)
    info.mode = stat.S_IMODE(entry.status.st_mode)
    info.mtime = int(entry.status.st_mtime)
    if stat.S_ISDIR(entry.status.st_mode):
        info.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(entry.status.st_mode):
        info.type = tarfile.SYMTYPE
        info.linkname = str(Path(entry.path).readlink())
    else:
        info.size = entry.size
    return info.tobuf(tarfile.PAX_FORMAT)


def _content(path: str, size: int) -> Iterator[bytes]:
    if not size:
        return
    descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
    try:
        while size:
            piece = os.read(descriptor, min(size, _CHUNK_BYTES))
            if not piece:
                raise InvalidRequestError(f"{path} shrank during the upload; try again")
            size -= len(piece)
            yield piece
    finally:
        os.close(descriptor)
