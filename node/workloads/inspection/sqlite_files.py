"""Find and describe the SQLite databases in a snapshot. Nothing can change that, so no file turns into a link."""

import shutil
import subprocess
import sys
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

import trio

from node.app_data.backups.repository.integrity_report import CHECK_S
from node.app_data.backups.tar_summary import printable
from node.runtime.sqlite_log import SQLITE_MAGIC
from node.workloads.inspection.servers import DESCRIBE_S, parse_description, with_verdict
from node.workloads.inspection.top_directories import top_directories
from orca.errors import NotAvailableError
from orca.host import safe_paths
from orca.host.child_processes import run_program
from orca.model.updates.findings import (
    CHECKSUM_CHARACTERS,
    CHECKSUM_COLUMNS,
    CHECKSUM_ROWS_MAX,
    ROWS_MAX,
    SQLITE_PREFIX,
    DatabaseFinding,
)

_DATABASES_MAX: Final = 20
_PAGE_BYTES_MIN: Final = 512


async def describe_sqlite_files(snapshot: Path, scratch: Path, *, verifies: bool) -> dict[str, DatabaseFinding]:
    """Return the databases by name. Each is read from a copy in `scratch`. Raises NotAvailableError."""
    findings = {}
    try:
        for path in await trio.to_thread.run_sync(_find, snapshot):
            name = SQLITE_PREFIX + printable(str(path.relative_to(snapshot)))
            findings[name] = DatabaseFinding()
            if await trio.to_thread.run_sync(_copy, path, scratch):
                with suppress(TimeoutError):
                    findings[name] = await _describe(scratch, verifies=verifies)
    except OSError as error:
        raise NotAvailableError(f"cannot check the SQLite databases: {error}") from error
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(safe_paths.discard, scratch)
    return findings


def _find(snapshot: Path) -> list[Path]:
    """Return the databases that are nearest to the top of the volumes. Blocks."""
    files = (file for _, files in top_directories(snapshot) for file in files)
    return list(islice(filter(_is_database, files), _DATABASES_MAX))


def _is_database(path: Path) -> bool:
    if path.stat().st_size % _PAGE_BYTES_MIN:
        return False
    with path.open("rb") as file:
        return file.read(len(SQLITE_MAGIC)) == SQLITE_MAGIC


def _copy(database: Path, scratch: Path) -> bool:
    """Copy a database with its log, and return whether there was room for that. Blocks."""
    from node.app_data.backups.repository.sqlite_check_process import FILE

    safe_paths.discard(scratch)
    scratch.mkdir(mode=0o700)
    for suffix in ("", "-wal", "-journal"):
        path = database.with_name(database.name + suffix)
        if path.is_symlink() or not path.is_file():
            continue
        if path.stat().st_size > shutil.disk_usage(scratch).free // 2:
            return False
        shutil.copyfile(path, scratch / f"{FILE}{suffix}")
    return True


async def _describe(directory: Path, *, verifies: bool) -> DatabaseFinding:
    from node.app_data.backups.repository import sqlite_check_process

    command = [sys.executable, "-I", "-S", sqlite_check_process.__file__]
    list_tables = [*command, "tables", *map(str, (ROWS_MAX, CHECKSUM_ROWS_MAX, CHECKSUM_COLUMNS, CHECKSUM_CHARACTERS))]
    listed = await run_program(list_tables, cwd=directory, stderr=subprocess.STDOUT, limit_s=DESCRIBE_S)
    finding = DatabaseFinding() if listed.returncode else parse_description(listed.stdout.decode(errors="replace"))
    if not verifies:
        return finding
    checked = await run_program(command, cwd=directory, stderr=subprocess.STDOUT, limit_s=CHECK_S)
    return with_verdict(finding, checked.returncode, checked.stdout.decode(errors="replace"))
