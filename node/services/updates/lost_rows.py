"""Find the tables whose rows a release has lost. No I/O.

A table may lose all its rows only if the present release empties it too, the user has exempted it, or another table
has gained the same rows (`moved_rows`). That table may be in another database, as when a release migrates to a
new file.

A release may also leave a database as it is, and put a second one like it beside it. That is either a backup or its
successor, so each of the two must have the rows.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.records.updates import UpdateRecord
from node.services.updates.moved_rows import TableChange, unmoved
from orca.model.updates.findings import (
    SQLITE_PREFIX,
    TABLES_MAX,
    DatabaseFinding,
    Findings,
    is_exempt_file,
    is_exempt_table,
)
from orca.model.updates.progress import UpdatePhase

_NAMED_MAX: Final = 5


def with_routine_tables(
    before: Findings, control: Mapping[str, DatabaseFinding], *, has_restarted: bool
) -> dict[str, DatabaseFinding]:
    """Return the databases of the `control`, with the tables that it has emptied since `before`.

    A first start may purge a few old rows of any table. One that still shrinks once the control `has_restarted` is a
    queue, which the release will finish.
    """
    databases = dict(control)
    for name, database in control.items():
        earlier = before.databases.get(name)
        if earlier is None or not database.is_readable:
            continue
        routine = set(earlier.routine_tables)
        for table in earlier.filled_tables:
            rows = _rows(database, table)
            if not rows or (has_restarted and rows < _rows(earlier, table)):
                routine.add(table)
        databases[name] = replace(database, routine_tables=tuple(sorted(routine)))
    return databases


def with_passing_rows(
    databases: Mapping[str, DatabaseFinding], readings: Sequence[Mapping[str, DatabaseFinding]]
) -> dict[str, DatabaseFinding]:
    """Return the `databases` at the shutting. A table that was empty in one of the last `readings` is a routine.

    Connections that were open before the project was shut still make requests. Some apps have a row for each that is in
    progress, as Synapse does, which is gone after any restart.
    """
    marked = {}
    for name, database in databases.items():
        were_empty = {table for reading in readings if name in reading for table in reading[name].empty_tables}
        routine = were_empty.intersection(database.filled_tables).union(database.routine_tables)
        marked[name] = replace(database, routine_tables=tuple(sorted(routine)))
    return marked


def lost_rows(before: Findings, after: Findings, exempt: Collection[str] = ()) -> Iterator[str]:
    """Describe the databases in which tables have lost all their rows."""
    copies = _copies(before, after)
    originals = {name: database for name, database in after.databases.items() if name not in copies}
    yield from _lost_rows(before, Findings(databases=originals), exempt)

    for name, original in copies.items():
        as_original = Findings(databases={name: before.databases[original]})
        yield from _lost_rows(as_original, Findings(databases={name: after.databases[name]}), exempt)


def _copies(before: Findings, after: Findings) -> dict[str, str]:
    """Return the new databases that have most tables of one that still has its rows, each with the name of that one."""
    copies = {}
    for name, database in after.databases.items():
        if name in before.databases:
            continue
        tables = {*database.filled_tables, *database.empty_tables}
        alike = [other for other, earlier in before.databases.items() if _has_most(tables, earlier.filled_tables)]
        # With several, the app keeps a database for each user or each day, and a new one starts empty.
        if len(alike) == 1 and alike[0] in after.databases:
            (original,) = alike
            if _has_most(after.databases[original].filled_tables, before.databases[original].filled_tables):
                copies[name] = original
    return copies


def _has_most(tables: Collection[str], wanted: Collection[str]) -> bool:
    return 2 * len(set(wanted).intersection(tables)) > len(wanted)


def _lost_rows(before: Findings, after: Findings, exempt: Collection[str]) -> Iterator[str]:
    lost: dict[str, list[str]] = {}
    for loss in unmoved(list(_losses(before, after)), list(_gains(before, after))):
        is_routine = loss.table in before.databases[loss.database].routine_tables
        file = loss.database.removeprefix(SQLITE_PREFIX)
        if is_routine or is_exempt_table(loss.table, exempt) or is_exempt_file(file, exempt):
            continue
        lost.setdefault(loss.database, []).append(loss.table)

    for name, tables in lost.items():
        yield f"{name} has lost all rows of {', '.join(sorted(tables)[:_NAMED_MAX])}"


def late_excuse(update: UpdateRecord, findings: Findings) -> str:
    """Return an excuse for an undone release if the earlier one, which has these `findings`, loses the same rows.

    The control cannot show that for a table that had no rows when it was copied.
    """
    if update.phase is not UpdatePhase.RETURNING or update.control is None:
        return ""
    losses = "; ".join(lost_rows(update.baseline, findings, update.exempt))
    if not losses or not update.failure.startswith(f"{losses}."):
        return ""
    return "the earlier release has emptied the same tables, so the new one is not refused; try it again"


def _losses(before: Findings, after: Findings) -> Iterator[TableChange]:
    for name, earlier in before.databases.items():
        # A file that is gone has no tables. Other checks report a server that is gone, or cannot be read.
        database = after.databases.get(name, DatabaseFinding(is_readable=not earlier.service))
        if not database.is_readable:
            continue
        is_cut_short = len(database.filled_tables) + len(database.empty_tables) >= TABLES_MAX
        for table in earlier.filled_tables:
            is_gone = table not in database.empty_tables
            if table not in database.filled_tables and not (is_gone and is_cut_short):
                yield TableChange(name, table, _rows(earlier, table), is_gone, earlier.checksums.get(table))


def _gains(before: Findings, after: Findings) -> Iterator[TableChange]:
    for name, database in after.databases.items():
        earlier = before.databases.get(name, DatabaseFinding(is_readable=True))
        for table in database.filled_tables:
            rows = _rows(database, table) - _rows(earlier, table)
            if earlier.is_readable and rows > 0:
                is_new = table not in earlier.filled_tables and table not in earlier.empty_tables
                earlier_checksums = earlier.checksums.get(table) if table in earlier.filled_tables else ()
                yield TableChange(name, table, rows, is_new, database.checksums.get(table), earlier_checksums)


def _rows(database: DatabaseFinding, table: str) -> int:
    """Return the rows of a table. Before schema 7, all that is known is whether it has any."""
    return database.rows.get(table, int(table in database.filled_tables))
