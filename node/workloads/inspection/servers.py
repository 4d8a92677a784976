"""Describe the database servers in a container, with the programs of its image.

Each script prints lines of a key and a value, which `parse_description` reads. It only reads from the server.
"""

import re
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from node.app_data.backups.postgres_backup import CONNECT, OpenExec, run_script
from node.app_data.backups.repository.integrity_report import CHECK_S, DAMAGED
from node.app_data.backups.server_scripts import MYSQL_LOGIN
from node.app_data.backups.tar_summary import Database, printable
from node.workloads.trials.integrity_checks import CHECKS, Run
from orca.errors import ConflictError
from orca.model.updates.findings import (
    CHECKSUM_CHARACTERS,
    CHECKSUM_COLUMNS,
    CHECKSUM_ROWS_MAX,
    ROWS_MAX,
    TABLES_MAX,
    DatabaseFinding,
)

DESCRIBE_S: Final = 60.0
_DAMAGE_MAX: Final = 300
_CHECKSUMS: Final = re.compile(r"^sums ((?:-?[0-9]{1,15},)*-?[0-9]{1,15}) (.+)$", re.MULTILINE)
# Before version 15, Postgres does not know the version of a database's default collation, which is that of libc.
_POSTGRES: Final = rf"""
query() {{ psql -XAtwq -v ON_ERROR_STOP=1 "$@"; }}
export PGDATABASE=template1 PGOPTIONS='-c search_path=pg_catalog -c lock_timeout=5s'
echo "major $(cut -d . -f 1 "$PGDATA/PG_VERSION")"
query -c "select 'identity ' || system_identifier from pg_control_system()" || exit
defaults() {{
  query -c "select distinct format('collation %s %s', datcollate, coalesce($1, 'none')) from pg_database $2"
}}
defaults 'pg_database_collation_actual_version(oid)' 2>/dev/null ||
  defaults "nullif('$(getconf GNU_LIBC_VERSION | tr -dc 0-9.)', '')" "where datcollate !~ '^(C|POSIX)($|[.])'"
query -c 'select datname from pg_database where datallowconn and not datistemplate' | while IFS= read -r PGDATABASE; do
  query <<'END' || exit
select format('collation %s %s', collname, coalesce(pg_collation_actual_version(oid), 'none')) from pg_collation
  where collprovider <> 'd' and oid in (select unnest(indcollation) from pg_index);
select format('select %L || count(*) || %L from (select from only %s limit {ROWS_MAX}) as counted',
    'rows ', ' ' || current_database() || '.' || oid::regclass, oid::regclass)
  from pg_class where relkind = 'r' and relpersistence = 'p' and oid >= 16384 order by 1 limit {TABLES_MAX} \gexec
\set ON_ERROR_STOP off
select format('select %L || concat_ws(%L, %s) || %L from (select * from only %s
      limit {CHECKSUM_ROWS_MAX + 1}) as sampled having count(*) between 1 and {CHECKSUM_ROWS_MAX}',
    'sums ', ',', (
      select string_agg(format('coalesce(sum(hashtext(left(%I::text, {CHECKSUM_CHARACTERS}) collate "C")), 0)',
          attname), ', ' order by attnum)
        from (select attname, attnum from pg_attribute where attrelid = pg_class.oid and attnum > 0 and not attisdropped
          order by attnum limit {CHECKSUM_COLUMNS}) as first_columns),
    ' ' || current_database() || '.' || oid::regclass, oid::regclass)
  from pg_class where relkind = 'r' and relpersistence = 'p' and oid >= 16384 order by oid::regclass::text
  limit {TABLES_MAX} \gexec
END
done
"""  # noqa: S608 - only constants are inserted
_MYSQL: Final = rf"""
log_in || exit
query() {{ "$client" --user="$user" -NB --raw "$@"; }}
query -e "select concat('directory ', @@datadir)" || exit
query <<'END' | query || exit
select concat('select concat(''rows '', count(*), ', quote(concat(' ', table_schema, '.', table_name)),
    ') from (select 1 from `', replace(table_schema, '`', '``'), '`.`', replace(table_name, '`', '``'),
    '` limit {ROWS_MAX}) as counted;')
  from information_schema.tables
  where table_type in ('BASE TABLE', 'SYSTEM VERSIONED') and coalesce(engine, '') not in ('MEMORY', 'BLACKHOLE')
    and table_schema not in ('information_schema', 'performance_schema', 'mysql', 'sys') order by 1 limit {TABLES_MAX};
END
query <<'END' | query --force || true
set session group_concat_max_len = 65536;
select concat('select concat(''sums '', concat_ws('','', ',
    group_concat('coalesce(sum(crc32(left(`', replace(column_name, '`', '``'), '`, {CHECKSUM_CHARACTERS}))), 0)'
      order by ordinal_position),
    '), ', quote(concat(' ', table_schema, '.', table_name)), ') from (select ',
    group_concat('`', replace(column_name, '`', '``'), '`'), ' from `', replace(table_schema, '`', '``'), '`.`',
    replace(table_name, '`', '``'), '` limit {CHECKSUM_ROWS_MAX + 1}) as sampled ',
    'having count(*) between 1 and {CHECKSUM_ROWS_MAX};')
  from information_schema.columns
  where ordinal_position <= {CHECKSUM_COLUMNS}
    and table_schema not in ('information_schema', 'performance_schema', 'mysql', 'sys')
    and (table_schema, table_name) not in (select table_schema, table_name from information_schema.views)
  group by table_schema, table_name order by table_schema, table_name limit {TABLES_MAX};
END
"""  # noqa: S608 - only constants are inserted
_DESCRIPTIONS: Final = {Database.POSTGRES: CONNECT + _POSTGRES, Database.MYSQL: MYSQL_LOGIN + _MYSQL}


async def describe_server(kind: Database, open_exec: OpenExec, verify_with: Run | None) -> DatabaseFinding:
    """Describe one server. `verify_with` runs its integrity check, which may write to it. Raises OrcaError."""
    finding = DatabaseFinding()
    description = ""
    if kind in _DESCRIPTIONS:
        with trio.move_on_after(DESCRIBE_S), suppress(ConflictError):
            description = await run_script(open_exec, "sh", _DESCRIPTIONS[kind])
            finding = parse_description(description)

    # The check of Redis reads a file, which may end in the middle of a command while the server is in use.
    if verify_with is None or kind is Database.REDIS:
        return finding
    _, script = CHECKS[kind]
    with trio.move_on_after(CHECK_S):
        outcome = await verify_with(("sh", "-c", script, "sh", *_values(description, "directory")[:1]))
        return with_verdict(finding, outcome.exit_code, outcome.output)
    return finding


def parse_description(description: str) -> DatabaseFinding:
    """Return what the lines of a script say. They come from an app's container, so they may be anything."""
    major = "".join(_values(description, "major")[:1])
    collations: dict[str, set[str]] = {}
    for value in _values(description, "collation"):
        name, _, version = value.rpartition(" ")
        collations.setdefault(name, set()).add(version)

    rows = {}
    for value in _values(description, "rows"):
        count, _, table = value.partition(" ")
        if count.isdecimal():
            rows[table] = int(count[:9])

    checksums = {}
    for sums, table in _CHECKSUMS.findall(description):
        if rows.get(table):
            checksums[table] = tuple(map(int, sums.split(",")[:CHECKSUM_COLUMNS]))

    return DatabaseFinding(
        is_readable=True,
        identity="".join(_values(description, "identity")[:1]),
        major=int(major[:3]) if major.isdecimal() else 0,
        collations={name: ", ".join(sorted(versions)) for name, versions in collations.items()},
        filled_tables=tuple(table for table, count in rows.items() if count),
        empty_tables=tuple(table for table, count in rows.items() if not count),
        rows={table: count for table, count in rows.items() if count},
        checksums=checksums,
    )


def with_verdict(finding: DatabaseFinding, exit_code: int, output: str) -> DatabaseFinding:
    """Add the outcome of an integrity check."""
    if exit_code == DAMAGED:
        return replace(finding, damage=" ".join(output.split())[:_DAMAGE_MAX] or "no details")
    return replace(finding, is_verified=exit_code == 0)


def _values(description: str, key: str) -> tuple[str, ...]:
    lines = [line for line in description.splitlines() if line.startswith(f"{key} ")]
    return tuple(printable(line.removeprefix(f"{key} ")) for line in lines[:TABLES_MAX])
