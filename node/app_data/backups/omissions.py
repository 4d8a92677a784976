"""Name the data of an application that the copy of its volume does not hold. Never blocks."""

import posixpath
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from node.app_data.backups.tar_summary import Database, TarSummary, printable, shown_path
from node.runtime.volume_tar_validation import FILES
from orca.messages.times import format_time

_NAMES_MAX: Final = 5
_REDIS_DIRECTORY: Final = "/data"
_YEAR_9999_S: Final = 253_370_764_800


@dataclass(frozen=True, kw_only=True)
class Servers:
    """The services that use a volume. `targets` are where they mount it, and `running` the databases that they run.

    `postgres` has what a Postgres reported about itself, by `postgres_backup.describe_server`.
    """

    targets: Collection[str] = ()
    running: Collection[Database] = ()
    postgres: dict[str, list[str]] | None = None


def omissions(summary: TarSummary, servers: Servers) -> list[str]:
    """Return one phrase for each kind of data that a restore would not bring back."""
    found = [*_postgres(summary, servers), *_mysql(summary), *_mongo(summary, servers), *_redis(summary, servers)]
    outside = [
        f"{shown_path(name)} -> {printable(target)}"
        for name, target in sorted(summary.links.items())
        if not name.endswith(".sock") and _leads_outside(name, target, servers.targets)
    ]
    if outside:
        found.append(f"the targets of symbolic links that lead out of the volume: {listed(outside)}")
    return found


def listed(names: Sequence[str]) -> str:
    """Join the first few names, and count the others."""
    more = f" and {len(names) - _NAMES_MAX} more" if len(names) > _NAMES_MAX else ""
    return ", ".join(map(printable, names[:_NAMES_MAX])) + more


def _leads_outside(name: str, target: str, mount_targets: Collection[str]) -> bool:
    path = posixpath.normpath(posixpath.join(posixpath.dirname(name), target))
    return not any(f"{path}/".startswith(f"{root.rstrip('/')}/") for root in (FILES, *mount_targets))


def _postgres(summary: TarSummary, servers: Servers) -> Iterator[str]:
    reported = servers.postgres or {}
    if tables := reported.get("unlogged"):
        yield f"the rows of unlogged tables, which Postgres empties in a restore: {listed(tables)}"
    elif summary.unlogged_relations and (summary.running_postgres or servers.postgres is not None):
        yield "the rows of unlogged tables, which Postgres empties in a restore"
    if slots := reported.get("slot"):
        yield f"the logical replication slots of Postgres, whose subscribers must start over: {listed(slots)}"
    for directory in summary.paths(Database.POSTGRES):
        for name, target in sorted(summary.links.items()):
            is_wal = name == f"{directory}/pg_wal"
            is_tablespace = posixpath.dirname(name) == f"{directory}/pg_tblspc"
            if (is_wal or is_tablespace) and _leads_outside(name, target, servers.targets):
                part = "the WAL" if is_wal else "a tablespace"
                yield f"{part} of Postgres in {printable(target)}, which must be restored from the same backup"


def _mysql(summary: TarSummary) -> Iterator[str]:
    directories = summary.paths(Database.MYSQL)
    # MySQL 8 shortens a table's name in that of its description.
    described = [
        name
        for name in summary.described_tables
        if not any(table.startswith(name) for table in summary.tables_with_files)
    ]
    if directories and (in_memory := sorted([*summary.memory_tables, *described])):
        yield f"the rows of MEMORY tables: {listed(in_memory)}"
    if directories and summary.linked_tables:
        names = listed(summary.linked_tables)
        yield f"tables whose DATA DIRECTORY is outside the volume: {names}"
    if directories and not summary.logs:
        yield "InnoDB's redo log, which is outside the volume and must be restored from the same backup"


def _mongo(summary: TarSummary, servers: Servers) -> Iterator[str]:
    if Database.MONGO in servers.running and (directories := summary.paths(Database.MONGO)):
        if summary.logs.issuperset(directories):
            yield "the last 100 ms of MongoDB's writes, unless they were made with `j: true`"
        else:
            yield "MongoDB's writes since its last checkpoint, because the volume has no journal"


def _redis(summary: TarSummary, servers: Servers) -> Iterator[str]:
    has_append_only_file = len(summary.paths(Database.REDIS)) > len(summary.redis_saved_at_s)
    if Database.REDIS not in servers.running or has_append_only_file:
        return
    if summary.redis_saved_at_s:
        saved_at_s = min(max(0, *summary.redis_saved_at_s.values()), _YEAR_9999_S)
        what = f"what Redis has had only in memory since its save at {format_time(saved_at_s * 1000)}"
    elif _REDIS_DIRECTORY in servers.targets or not summary.files:
        what = "what Redis has in memory, none of which is saved in this volume"
    else:
        return  # it saves to another volume, if at all
    yield f"{what}; start it with `--appendonly yes` once `redis-cli config set appendonly yes` has written that file"
