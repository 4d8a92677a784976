"""Recognize the databases in a volume by the names and first bytes of its files. No I/O."""

import enum
import posixpath
import tarfile
from dataclasses import dataclass, field
from typing import Final

from node.runtime.sqlite_log import SQLITE_MAGIC
from orca.model.backups.views import SINGLE_FILE_NAME

HEAD_BYTES: Final = 20
_FRM_MAGIC, _FRM_MEMORY = b"\xfe\x01", b"\x06"
_UNSAFE_TABLES: Final = (".MYI", ".MAI", ".ARZ", ".CSM")
_SYSTEM_SCHEMAS: Final = frozenset({"mysql", "sys", "performance_schema"})


class Database(enum.Enum):
    """A database whose files Orca recognizes, with its name for users."""

    POSTGRES = "Postgres"
    MYSQL = "MariaDB or MySQL"
    MONGO = "MongoDB"
    REDIS = "Redis"
    SQLITE = "SQLite"


_DIRECTORY_MARKS: Final = {
    "/global/pg_control": Database.POSTGRES,
    "/ibdata1": Database.MYSQL,
    "/aria_log_control": Database.MYSQL,
    "/WiredTiger.wt": Database.MONGO,
}


@dataclass
class TarSummary:
    """The contents of a volume's archive, by the names of its entries.

    `databases` has the data directories of servers, and the files of SQLite and Redis.
    """

    files: int = 0
    databases: dict[str, Database] = field(default_factory=dict)
    links: dict[str, str] = field(default_factory=dict)
    """The targets of symbolic links."""
    running_postgres: set[str] = field(default_factory=set)
    unlogged_relations: int = 0
    logs: set[str] = field(default_factory=set)
    """The directories that have an InnoDB redo log or a WiredTiger journal."""
    memory_tables: list[str] = field(default_factory=list)
    described_tables: set[str] = field(default_factory=set)
    """The tables of MySQL 8 that are not InnoDB's. Those that are not among `tables_with_files` are in memory."""
    tables_with_files: set[str] = field(default_factory=set)
    linked_tables: list[str] = field(default_factory=list)
    """InnoDB tables with a DATA DIRECTORY of their own."""
    is_single_file: bool = False
    """Whether the volume is a file that is mounted by itself."""
    has_crash_unsafe_tables: bool = False
    redis_saved_at_s: dict[str, int] = field(default_factory=dict)
    """The times of Redis's dumps. Its other files in `databases` are append-only files."""

    def add(self, entry: tarfile.TarInfo, head: bytes) -> None:
        """Count one entry, whose content starts with the `HEAD_BYTES` in `head`."""
        self.files += not entry.isdir()
        self.is_single_file = self.files == 1 and entry.isreg() and entry.name.partition("/")[2] == SINGLE_FILE_NAME
        if entry.issym():
            self.links[entry.name] = entry.linkname
        elif entry.isreg():
            for suffix, kind in _DIRECTORY_MARKS.items():
                if entry.name.endswith(suffix):
                    self.databases[entry.name.removesuffix(suffix)] = kind
            if head.startswith(SQLITE_MAGIC):
                self.databases[entry.name] = Database.SQLITE
            self._add_server_file(entry.name, head)
            self._add_redis_file(entry, head)

    def paths(self, kind: Database) -> list[str]:
        """Return the databases of one kind."""
        return sorted(path for path, found in self.databases.items() if found is kind)

    def _add_server_file(self, path: str, head: bytes) -> None:
        directory, name = posixpath.split(path)
        above, directory_name = posixpath.split(directory)
        table = f"{directory_name}.{name.rpartition('.')[0]}"
        if name == "postmaster.pid":
            self.running_postgres.add(directory)
        elif name.endswith("_init") and name.removesuffix("_init").isdigit() and directory_name.isdigit():
            self.unlogged_relations += 1
        elif name == "ib_logfile0":
            self.logs.add(directory)
        elif name.startswith(("#ib_redo", "WiredTigerLog.")):
            self.logs.add(above)
        elif name.endswith(".frm") and head.startswith(_FRM_MAGIC) and head[3:4] == _FRM_MEMORY:
            self.memory_tables.append(table)
        elif name.endswith(".isl"):
            self.linked_tables.append(table)
        elif name.endswith(".sdi") and directory_name not in _SYSTEM_SCHEMAS:
            self.described_tables.add(table.rpartition("_")[0])
        elif name.endswith(_UNSAFE_TABLES) and directory_name not in _SYSTEM_SCHEMAS:
            self.has_crash_unsafe_tables = True
            self.tables_with_files.add(table)

    def _add_redis_file(self, entry: tarfile.TarInfo, head: bytes) -> None:
        name = posixpath.basename(entry.name)
        if name.startswith(("temp-", "temp_")) or name.endswith((".base.rdb", ".base.aof", ".incr.aof")):
            return  # still being written, or listed by a manifest
        if name.endswith((".aof.manifest", ".aof")):
            self.databases[entry.name] = Database.REDIS
        elif head.startswith((b"REDIS0", b"VALKEY")) and head[6:9].isdigit():
            self.databases[entry.name] = Database.REDIS
            self.redis_saved_at_s[entry.name] = int(entry.mtime)


def printable(name: str) -> str:
    """Return the end of a name as one line of valid text."""
    return "".join(character if character.isprintable() else "?" for character in name[-160:])


def shown_path(path: str) -> str:
    """Return the name of an entry for users, relative to the volume."""
    return printable(path.partition("/")[2] or ".")


def describe_database(path: str, kind: Database) -> str:
    """Name a database for users."""
    return kind.value if shown_path(path) == "." else f"{kind.value} {shown_path(path)}"
