"""What the checks of an update have found in a project."""

from collections.abc import Iterable
from fnmatch import fnmatchcase
from typing import Final

import msgspec

ROWS_MAX: Final = 100_000
"""Rows are counted only up to this number, because clients may be waiting."""
CHECKSUM_ROWS_MAX: Final = 10_000
CHECKSUM_COLUMNS: Final = 8
CHECKSUM_CHARACTERS: Final = 64
"""For the same reason, checksums cover only smaller tables, their first columns, and the beginning of each value."""
TABLES_MAX: Final = 1000
SQLITE_PREFIX: Final = "SQLite "
"""A SQLite database is named by this and its path."""


class _Finding(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    pass


class PageFinding(_Finding, frozen=True, kw_only=True):
    """The last response for a page; a `status` of 0 means none. `location` is where its redirects have led."""

    status: int
    location: str = ""


class DatabaseFinding(_Finding, frozen=True, kw_only=True):
    """A database, whose server runs in `service` if it has one. Whatever could not be determined is empty.

    `identity` differs for a database that was recreated. `collations` has the version of each collation in use.
    """

    service: str = ""
    is_readable: bool = False
    identity: str = ""
    major: int = 0
    collations: dict[str, str] = {}
    filled_tables: tuple[str, ...] = ()
    empty_tables: tuple[str, ...] = ()
    rows: dict[str, int] = {}
    """The number of rows in each filled table."""
    checksums: dict[str, tuple[int, ...]] = {}
    """For each column of a filled table, the sum of the hashes of its values (schema 8)."""
    routine_tables: tuple[str, ...] = ()
    """In a baseline, the tables that the present release was seen to empty."""
    is_verified: bool = False
    """Whether it has passed its own integrity check. If it has failed that, `damage` says how."""
    damage: str = ""


class Findings(_Finding, frozen=True, kw_only=True):
    """The pages by their address, and the databases by their name for users."""

    pages: dict[str, PageFinding] = {}
    databases: dict[str, DatabaseFinding] = {}


def is_exempt_table(table: str, patterns: Iterable[str]) -> bool:
    """Return whether a pattern matches `table`, with or without its database and schema."""
    return any(fnmatchcase(f".{table}", f"*.{pattern}") for pattern in patterns)


def is_exempt_file(path: str, patterns: Iterable[str]) -> bool:
    """Return whether a pattern matches the name of a file, or its `path` from the volume up to any directory."""
    name = path.rpartition("/")[2]
    return any(fnmatchcase(name, pattern) or fnmatchcase(f"{path}/", f"{pattern}/*") for pattern in patterns)
