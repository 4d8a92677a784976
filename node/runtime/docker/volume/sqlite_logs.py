"""The logs of a SQLite database that is mounted as a single file. They are beside it, in the container."""

import os
import posixpath
import shutil
import tarfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path, PurePosixPath
from tempfile import TemporaryFile
from typing import IO, TYPE_CHECKING, Any

from node.runtime.docker.running_containers import running_writers
from node.runtime.sqlite_log import JOURNAL_MAGIC, LOG_SUFFIXES
from orca.errors import ConflictError
from orca.host import safe_paths

if TYPE_CHECKING:
    import docker


def fetch_log(source: str, log: IO[bytes], spool_dir: Path | None, client: docker.APIClient) -> bool:
    """Copy the write-ahead log of the host's file `source` into `log`, if a running container has one. Blocks.

    Returns False if a transaction is being written into the file itself. Raises ConflictError if several containers
    each have a log, since no file then has the whole database.
    """
    has_log = False
    for container in running_writers(source, client):
        for target in (mount["Destination"] for mount in container["Mounts"] if mount.get("Source") == source):
            with TemporaryFile(dir=spool_dir) as found:
                if _download(client, container["Id"], f"{target}-journal", found, spool_dir):
                    found.seek(0)
                    if found.read(len(JOURNAL_MAGIC)) == JOURNAL_MAGIC:
                        return False
                found.truncate(0)
                found.seek(0)
                if not _download(client, container["Id"], f"{target}-wal", found if has_log else log, spool_dir):
                    continue
            if has_log:
                raise ConflictError(
                    f"several containers write to {source}, each with a SQLite log of its own",
                    hint="mount its directory instead",
                )
            has_log = True
    return True


def retire_logs(layer: Path, target: str, mounts: Sequence[Mapping[str, Any]] = ()) -> None:
    """Rename the logs beside a restored database at `target`, which they would corrupt. Blocks; raises OSError.

    They are in the `layer` of the stopped container, unless one of its `mounts` has the directory of `target`.
    """
    database = PurePosixPath(posixpath.normpath("/" + target.lstrip("/")))
    sources = {PurePosixPath("/"): layer.resolve()}
    sources |= {PurePosixPath(mount["Destination"]): Path(mount["Source"]) for mount in mounts if mount.get("Source")}
    mount_point = next(directory for directory in database.parents if directory in sources)
    directory = sources[mount_point] / database.parent.relative_to(mount_point)

    absent = (FileNotFoundError, NotADirectoryError, safe_paths.UntrustedLinkError)
    for name in (database.name + suffix for suffix in LOG_SUFFIXES):
        with suppress(*absent), safe_paths.Directory(directory) as parent:
            os.rename(name, f"{name}.before-restore", src_dir_fd=parent.descriptor, dst_dir_fd=parent.descriptor)


def _download(client: docker.APIClient, container: str, path: str, target: IO[bytes], spool_dir: Path | None) -> bool:
    """Return whether `path` is a file with any content."""
    import docker.errors

    try:
        chunks, _ = client.get_archive(container, path)
    except docker.errors.NotFound:
        return False

    with TemporaryFile(dir=spool_dir) as archive:
        archive.writelines(chunks)
        archive.seek(0)
        with tarfile.open(fileobj=archive, mode="r:") as tar:
            member = tar.next()
            content = tar.extractfile(member) if member is not None and member.isreg() and member.size else None
            if content is not None:
                shutil.copyfileobj(content, target)
    return content is not None
