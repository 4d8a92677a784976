"""Find and describe the SQLite databases in a snapshot. Nothing can change that, so no file turns into a link."""

import os
import shutil
import subprocess
import sys
from collections import deque
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

import trio

from node.app_data.backups.repository.integrity_report import CHECK_S
from node.app_data.backups.tar_summary import SQLITE_MAGIC, printable
from node.workloads.inspection.servers import DESCRIBE_S, parse_description, with_verdict
from orca import safe_paths
from orca.child_processes import run_program
from orca.errors import NotAvailableError
from orca.model.updates.findings import DatabaseFinding

_DEPTH_MAX: Final = 4
_ENTRIES_MAX: Final = 200
"""A larger directory has uploads or code. Clients may be waiting, so the search leaves it out."""
_DIRECTORIES_MAX: Final = 500
_DATABASES_MAX: Final = 20
_PAGE_BYTES_MIN: Final = 512


async def describe_sqlite_files(snapshot: Path, scratch: Path, *, verifies: bool) -> dict[str, DatabaseFinding]:
    """Return the databases by name. Each is read from a copy in `scratch`. Raises NotAvailableError."""
    findings = {}
    try:
        for path in await trio.to_thread.run_sync(_find, snapshot):
            name = f"SQLite {printable(str(path.relative_to(snapshot)))}"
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
    """Search the directories that are nearest to the top of the volumes. Blocks."""
    found = []
    directories = deque([snapshot])
    for _ in range(_DIRECTORIES_MAX):
        if not directories:
            break
        directory = directories.popleft()
        depth = len(directory.relative_to(snapshot).parts)
        with os.scandir(directory) as listing:
            entries = list(listing if depth <= 1 else islice(listing, _ENTRIES_MAX + 1))
        if depth > 1 and len(entries) > _ENTRIES_MAX:
            continue

        for entry in sorted(entries, key=lambda entry: entry.name):
            if entry.is_dir(follow_symlinks=False) and depth < _DEPTH_MAX:
                directories.append(Path(entry.path))
            elif entry.is_file(follow_symlinks=False) and _is_database(Path(entry.path)):
                found.append(Path(entry.path))
    return found[:_DATABASES_MAX]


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
    listed = await run_program([*command, "tables"], cwd=directory, stderr=subprocess.STDOUT, limit_s=DESCRIBE_S)
    finding = DatabaseFinding() if listed.returncode else parse_description(listed.stdout.decode(errors="replace"))
    if not verifies:
        return finding
    checked = await run_program(command, cwd=directory, stderr=subprocess.STDOUT, limit_s=CHECK_S)
    return with_verdict(finding, checked.returncode, checked.stdout.decode(errors="replace"))
