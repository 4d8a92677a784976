"""Integrity and schema checks that run before LMDB maps a store."""

import os
import stat
from pathlib import Path

import msgspec
from lmdb import verify

from orca.errors import UNREADABLE, StoreCorruptError

SCHEMA_VERSION = 2
"""Version 2 moved the Raft log from LMDB to its own file; an older release would see an empty log."""
_FORMAT = "orca-store"
RECOVERY_HINT = "move the data directory aside and rejoin as a new node, or restore a backup if no other node is left"


class Schema(msgspec.Struct, frozen=True, kw_only=True):
    """The store's format; `version` increases with each incompatible change."""

    format: str
    version: int


def encode_schema() -> bytes:
    """Return the schema record that this release writes."""
    return msgspec.json.encode(Schema(format=_FORMAT, version=SCHEMA_VERSION))


def check_schema(record: bytes | None, data_path: Path) -> None:
    """Raise `StoreCorruptError` unless this release can read the schema in `record`."""
    if record is None:
        raise StoreCorruptError(f"{data_path} is an LMDB file, but not an Orca store: {RECOVERY_HINT}")
    try:
        schema = msgspec.json.decode(record, type=Schema)
    except UNREADABLE as error:
        raise StoreCorruptError(f"{data_path} has an unreadable schema record ({error}): {RECOVERY_HINT}") from error
    if schema.format != _FORMAT or schema.version < 1:
        raise StoreCorruptError(f"{data_path} has format {schema.format!r} and is not an Orca store: {RECOVERY_HINT}")
    if schema.version > SCHEMA_VERSION:
        raise StoreCorruptError(
            f"{data_path} has schema version {schema.version}, but this release supports up to {SCHEMA_VERSION}: "
            "it was written by a newer version of Orca; start that version"
        )


def check_files(store_path: Path) -> Path:
    """Verify every page of `data.mdb` (about 3 s per GiB in use) and return its path.

    Also makes the files private. Raises `StoreCorruptError`.
    """
    data_path = store_path / "data.mdb"
    try:
        found = data_path.lstat()
    except OSError as error:
        raise StoreCorruptError(f"{data_path} cannot be read ({error.strerror}): {RECOVERY_HINT}") from error
    if not stat.S_ISREG(found.st_mode):
        raise StoreCorruptError(f"{data_path} is not a regular file: {RECOVERY_HINT}")
    if found.st_uid != os.geteuid():
        raise StoreCorruptError(
            f"{data_path} is owned by user {found.st_uid}, but this process runs as {os.geteuid()}; change its owner"
        )
    if found.st_size == 0:
        raise StoreCorruptError(f"{data_path} is empty: {RECOVERY_HINT}")
    try:
        findings: list[str] = verify.verify(os.fspath(data_path), subdir=False)  # type: ignore[no-untyped-call]
    except verify.VerifyError as error:
        raise StoreCorruptError(f"{data_path} is not a complete LMDB file ({error}): {RECOVERY_HINT}") from error
    except OSError as error:
        raise StoreCorruptError(f"{data_path} cannot be read ({error.strerror}): {RECOVERY_HINT}") from error
    if findings:
        more = f" and {len(findings) - 1} more" if len(findings) > 1 else ""
        raise StoreCorruptError(f"{data_path} is corrupt ({findings[0]}{more}): {RECOVERY_HINT}")
    make_files_private(store_path)
    return data_path


def make_files_private(store_path: Path) -> None:
    """Set mode 0700 on the directory and 0600 on its files."""
    store_path.chmod(0o700)
    for name in ("data.mdb", "lock.mdb"):
        path = store_path / name
        if path.exists() and stat.S_IMODE(path.stat().st_mode) != 0o600:
            path.chmod(0o600)
