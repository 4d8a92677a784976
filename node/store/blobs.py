"""Content-addressed files: WebAssembly modules and other blobs that specs refer to by digest."""

import errno
import hashlib
import os
import re
import time
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import BinaryIO, Final

import trio

from node.store.data_directory import make_private_directory
from orca.errors import InvalidRequestError, NotAvailableError, OrcaError, PayloadTooLargeError, StoreFullError
from orca.host.atomic_files import sync_directory
from orca.model.ids import BlobDigest
from orca.model.units import format_bytes

BLOB_BYTES_MAX: Final = 512 * 2**20
MIN_AGE_S: Final = 3600.0
"""A blob is uploaded before the spec that uses it; no deploy takes an hour between the two."""
_CATCH_UP_RETRY_S: Final = 60.0
SWEEP_S: Final = 3600.0

_DIGEST: Final = re.compile(r"sha256:([0-9a-f]{64})")
_NAME: Final = re.compile(r"sha256-([0-9a-f]{64})")
_CHUNK_BYTES: Final = 2**20


class BlobStore:
    """A directory of blobs. Every file in it is complete and matches its digest."""

    def __init__(self, path: Path, *, bytes_max: int = BLOB_BYTES_MAX) -> None:
        """Create the directory and remove unfinished uploads. Blocks briefly.

        `path` must be inside a locked data directory. Raises `InvalidConfigError`.
        """
        self._path = path
        self._incoming = path / "incoming"
        self._bytes_max = bytes_max
        self._uploads = 0
        make_private_directory(path)
        make_private_directory(self._incoming)
        for left in self._incoming.iterdir():
            left.unlink()

    async def put(self, source: bytes | AsyncIterable[bytes], digest: BlobDigest) -> Path:
        """Durably store `source`, which must hash to `digest`, and return its path.

        The caller sets the deadline and closes the stream on failure. Raises `InvalidRequestError` on a digest
        mismatch, `PayloadTooLargeError` or `StoreFullError`; nothing is stored in those cases.
        """
        path = self.path(digest)
        if self.has(digest):
            # Refresh its age, so that `remove_unused` keeps it.
            await trio.to_thread.run_sync(os.utime, path)
            return path
        self._uploads += 1
        incoming = self._incoming / str(self._uploads)
        is_kept = False
        try:
            with _translated(path):
                await self._receive(source, incoming, digest)
                await trio.to_thread.run_sync(self._finish, incoming, path)
            is_kept = True
        finally:
            if not is_kept:
                incoming.unlink(missing_ok=True)
        return path

    def path(self, digest: BlobDigest) -> Path:
        """Return the blob's path, whether or not it exists. Raises `InvalidRequestError` for an invalid digest."""
        match = _DIGEST.fullmatch(digest)
        if match is None:
            raise InvalidRequestError(f"invalid digest {digest[:100]!r}: expected sha256: and 64 hex digits")
        return self._path / f"sha256-{match[1]}"

    def has(self, digest: BlobDigest) -> bool:
        """Return whether the blob is stored."""
        return self.path(digest).is_file()

    def digests(self) -> tuple[BlobDigest, ...]:
        """Return the digests of all stored blobs, sorted."""
        names = sorted(entry.name for entry in self._path.iterdir())
        return tuple(BlobDigest(name.replace("-", ":", 1)) for name in names if _NAME.fullmatch(name))

    async def run_garbage_collection(
        self, used: Callable[[], frozenset[BlobDigest]], catch_up: Callable[[], Awaitable[object]]
    ) -> None:
        """Remove unused blobs now and then every hour. `catch_up` makes `used` current, or raises OrcaError."""
        while True:
            try:
                # A node that has just started, or is cut off, may not know the revisions that use its blobs.
                await catch_up()
            except OrcaError:
                await trio.sleep(_CATCH_UP_RETRY_S)
                continue
            await self.remove_unused(used())
            await trio.sleep(SWEEP_S)

    async def remove_unused(
        self, keep: frozenset[BlobDigest], *, min_age_s: float = MIN_AGE_S
    ) -> tuple[BlobDigest, ...]:
        """Remove blobs that are not in `keep` and were last stored over `min_age_s` ago; return their digests."""
        return await trio.to_thread.run_sync(self._remove_unused, keep, min_age_s)

    def _remove_unused(self, keep: frozenset[BlobDigest], min_age_s: float) -> tuple[BlobDigest, ...]:
        removed = []
        for digest in self.digests():
            path = self.path(digest)
            if digest in keep or time.time() - path.stat().st_mtime < min_age_s:
                continue
            path.unlink()
            removed.append(digest)
        return tuple(removed)

    async def _receive(self, source: bytes | AsyncIterable[bytes], incoming: Path, digest: BlobDigest) -> None:
        hasher = hashlib.sha256()
        size = 0
        fd = os.open(incoming, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        with os.fdopen(fd, "wb", buffering=0) as file:
            gathered = bytearray()
            async with aclosing(_chunks(source)) as chunks:
                async for chunk in chunks:
                    size += len(chunk)
                    if size > self._bytes_max:
                        raise PayloadTooLargeError(f"{digest} is larger than {format_bytes(self._bytes_max)}")
                    gathered += chunk
                    if len(gathered) >= _CHUNK_BYTES:
                        await trio.to_thread.run_sync(_write, file, bytes(gathered), hasher)
                        gathered.clear()
            await trio.to_thread.run_sync(_write, file, bytes(gathered), hasher)
            found = f"sha256:{hasher.hexdigest()}"
            if found != digest:
                raise InvalidRequestError(f"digest mismatch: got {found}, expected {digest} ({size} bytes received)")
            await trio.to_thread.run_sync(os.fsync, file.fileno())

    def _finish(self, incoming: Path, path: Path) -> None:
        incoming.rename(path)
        sync_directory(self._path)


@contextmanager
def _translated(path: Path) -> Iterator[None]:
    """Convert disk errors to OrcaErrors."""
    try:
        yield
    except OSError as error:
        if error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
            raise StoreFullError(f"no disk space for {path}: {error.strerror}") from error
        raise NotAvailableError(f"cannot store {path}: {error.strerror}") from error


async def _chunks(source: bytes | AsyncIterable[bytes]) -> AsyncGenerator[bytes]:
    if isinstance(source, bytes):
        for start in range(0, len(source), _CHUNK_BYTES):
            yield source[start : start + _CHUNK_BYTES]
        return
    async for chunk in source:
        yield chunk


def _write(file: BinaryIO, piece: bytes, hasher: hashlib._Hash) -> None:
    hasher.update(piece)
    rest = memoryview(piece)
    while rest:
        written = file.write(rest)
        rest = rest[written:]
