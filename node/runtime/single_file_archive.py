"""Back up and restore a file that is mounted by itself, as a volume with only that file. Functions raise OSError."""

import os
import secrets
import shutil
import stat
import tarfile
from collections.abc import AsyncGenerator
from itertools import islice
from pathlib import Path
from typing import IO, Final

import trio

from node.runtime.sqlite_log import SQLITE_MAGIC, committed_pages
from node.runtime.volume_tar_validation import CHUNK_BYTES, FILES, entries
from orca.host import safe_paths
from orca.host.atomic_files import replacing, sync_directory
from orca.model.backups.views import SINGLE_FILE_NAME

SINGLE_FILE: Final = f"{FILES}/{SINGLE_FILE_NAME}"
_BATCH_BYTES: Final = 16 * CHUNK_BYTES


async def is_sqlite_file(path: Path) -> bool:
    """Return whether the file at `path`, which has no links, is a SQLite database."""
    with await trio.to_thread.run_sync(_open, path) as file:
        return await trio.to_thread.run_sync(file.read, len(SQLITE_MAGIC)) == SQLITE_MAGIC


async def archive_of_file(path: Path, sqlite_log: IO[bytes] | None = None) -> AsyncGenerator[bytes]:
    """Yield a tar of the file at `path`, which has no links. An unchanged file gives the same bytes.

    It includes the transactions that are only in `sqlite_log` so far.
    """
    with await trio.to_thread.run_sync(_open, path) as file:
        status = os.fstat(file.fileno())
        if not stat.S_ISREG(status.st_mode):
            raise OSError(f"{path} is no longer a file")
        directory = tarfile.TarInfo(FILES)
        directory.type = tarfile.DIRTYPE
        directory.mode = 0o755
        entry = tarfile.TarInfo(SINGLE_FILE).replace(
            mode=stat.S_IMODE(status.st_mode), uid=status.st_uid, gid=status.st_gid, mtime=int(status.st_mtime)
        )
        newer = (
            None if sqlite_log is None else await trio.to_thread.run_sync(committed_pages, sqlite_log, status.st_size)
        )
        entry.size = status.st_size if newer is None else newer.size_bytes
        yield directory.tobuf() + entry.tobuf()

        # A file that shrinks meanwhile leaves the archive cut off, and the reader tries again.
        bytes_left = entry.size
        while bytes_left:
            length = min(bytes_left, _BATCH_BYTES)
            chunk = await trio.to_thread.run_sync(file.read, length)
            if newer is not None:
                chunk = await trio.to_thread.run_sync(newer.applied_to, chunk, entry.size - bytes_left, length)
            if not chunk:
                return
            bytes_left -= len(chunk)
            yield chunk
        yield bytes(-entry.size % tarfile.BLOCKSIZE + 2 * tarfile.BLOCKSIZE)


def _open(path: Path) -> IO[bytes]:
    with safe_paths.Directory(path.parent) as parent:
        descriptor = os.open(path.name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=parent.descriptor)
    return os.fdopen(descriptor, "rb")


def has_single_file(packed: IO[bytes]) -> bool:
    """Return whether a valid gzipped archive is that of a single file. It blocks."""
    with tarfile.open(fileobj=packed, mode="r|gz") as tar:
        first = [(entry.name, entry.isreg()) for entry in islice(entries(tar), 3)]
    packed.seek(0)
    return first == [(FILES, False), (SINGLE_FILE, True)]


def restore_file(packed: IO[bytes], path: Path) -> None:
    """Put the single file of a gzipped archive in the place of a file, or of an empty directory. It blocks."""
    with tarfile.open(fileobj=packed, mode="r|gz") as tar, safe_paths.Directory(path.parent) as parent:
        entry = next(entry for entry in tar if entry.name == SINGLE_FILE)
        content = tar.extractfile(entry)
        assert content is not None, "it is a regular file"
        target = parent.pinned / path.name
        with replacing(target, target.with_name(f".orca-restore-{secrets.token_hex(8)}")) as draft:
            with draft.open("xb") as file:
                shutil.copyfileobj(content, file, _BATCH_BYTES)
                file.flush()
                if os.geteuid() == 0:
                    os.fchown(file.fileno(), entry.uid, entry.gid)
                os.fchmod(file.fileno(), entry.mode)
                os.utime(file.fileno(), (entry.mtime, entry.mtime))
                os.fsync(file.fileno())
            if target.is_dir(follow_symlinks=False):
                target.rmdir()
        sync_directory(parent.pinned)
