"""The logs of a SQLite database that is mounted as a single file. They are beside it, in the container."""

import posixpath
import shutil
import tarfile
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, TYPE_CHECKING

from node.runtime.docker.ownership import LABEL_ALLOCATION
from node.runtime.docker.running_containers import running_writers
from node.runtime.sqlite_log import JOURNAL_MAGIC, LOG_SUFFIXES, RETIRED_SUFFIX
from orca.errors import ConflictError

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


def retire_logs(source: str, spool_dir: Path | None, client: docker.APIClient) -> None:
    """Set aside the logs that stopped replicas have for `source`, which would corrupt a restored file. Blocks."""
    for container in client.containers(all=True, filters={"label": LABEL_ALLOCATION}):
        for mount in container.get("Mounts") or ():
            if mount.get("Source") == source and mount.get("RW"):
                for suffix in LOG_SUFFIXES:
                    _retire(client, container["Id"], mount["Destination"] + suffix, spool_dir)


def _retire(client: docker.APIClient, container: str, path: str, spool_dir: Path | None) -> None:
    """The engine cannot rename a file, so this copies the log and leaves an empty one, which SQLite ignores."""
    with TemporaryFile(dir=spool_dir) as log, TemporaryFile(dir=spool_dir) as archive:
        member = _download(client, container, path, log, spool_dir)
        if member is None:
            return

        log.seek(0)
        with tarfile.open(fileobj=archive, mode="w") as tar:
            tar.addfile(member.replace(name=member.name + RETIRED_SUFFIX), log)
            member.size = 0
            tar.addfile(member)
        archive.seek(0)
        client.put_archive(container, posixpath.dirname(path), archive)


def _download(
    client: docker.APIClient, container: str, path: str, target: IO[bytes], spool_dir: Path | None
) -> tarfile.TarInfo | None:
    """Copy the file at `path` into `target` and return its header; None unless it is a file with any content."""
    import docker.errors

    try:
        chunks, _ = client.get_archive(container, path)
    except docker.errors.NotFound:
        return None

    with TemporaryFile(dir=spool_dir) as archive:
        archive.writelines(chunks)
        archive.seek(0)
        with tarfile.open(fileobj=archive, mode="r:") as tar:
            member = tar.next()
            content = tar.extractfile(member) if member is not None and member.isreg() and member.size else None
            if content is not None:
                shutil.copyfileobj(content, target)
    return None if content is None else member
