"""A separate process that runs SQLite's integrity check on the file `database` in its working directory.

It prints what it found, and exits with 0, `DAMAGED` or `UNCHECKED`. An application wrote the file, so a process of root
first confines itself to the directory and gives up its rights. It uses only the standard library. With the
argument `tables`, it describes each table instead, within the limits of `list_tables` in the next arguments.
"""

import contextlib
import os
import sqlite3
import sys
import zlib
from pathlib import Path
from typing import Final

FILE: Final = "database"
DAMAGED, UNCHECKED = 3, 4  # as `integrity_report` reads them
_NOBODY: Final = 65534
_JOURNAL_MAGIC: Final = bytes.fromhex("d9d505f920a163d7")
_NEWER_SYNTAX: Final = ("syntax error", "unknown table option", "no such")


def _confine() -> None:
    if os.geteuid() == 0:
        for path in (Path(), *Path().iterdir()):
            os.chown(path, _NOBODY, _NOBODY)
        os.chroot(".")
        os.setgroups([])
        os.setgid(_NOBODY)
        os.setuid(_NOBODY)


def _names_super_journal() -> bool:
    """SQLite would open, and might delete, the file that such a journal names."""
    with contextlib.suppress(OSError), Path(f"{FILE}-journal").open("rb") as journal:
        journal.seek(-len(_JOURNAL_MAGIC), os.SEEK_END)
        return journal.read() == _JOURNAL_MAGIC
    return False


def check() -> tuple[int, str]:
    """Recover the database from its journal or WAL, as the application would, and check it."""
    if _names_super_journal():
        return UNCHECKED, "it was in a transaction with another database"
    try:
        with contextlib.closing(sqlite3.connect(FILE)) as database:
            database.text_factory = lambda text: text.decode(errors="replace")
            database.execute("pragma temp_store = memory")
            problems = [row[0] for row in database.execute("pragma integrity_check(3)")]
    except sqlite3.Error as error:
        is_corrupt = error.sqlite_errorname.startswith(("SQLITE_CORRUPT", "SQLITE_NOTADB"))
        is_understood = not any(words in str(error) for words in _NEWER_SYNTAX)
        return DAMAGED if is_corrupt and is_understood else UNCHECKED, str(error)
    return (0, "") if problems == ["ok"] else (DAMAGED, "; ".join(problems))


def _checksums(database: sqlite3.Connection, quoted_table: str, columns_max: int, length_max: int) -> list[int]:
    """Return the sum of the hashes of each column's values."""
    columns = database.execute(f'select * from "{quoted_table}" limit 0').description[:columns_max]  # noqa: S608
    names = [column[0].replace('"', '""') for column in columns]
    sums = ", ".join(f'coalesce(sum(crc32(substr(cast("{name}" as blob), 1, {length_max}))), 0)' for name in names)
    return list(database.execute(f'select {sums} from "{quoted_table}"').fetchone())  # noqa: S608 - it is quoted


def list_tables(rows_max: int, checksum_rows_max: int, columns_max: int, length_max: int) -> tuple[int, str]:
    """Return a line for each ordinary table with the number of its rows, and one with its checksums if it is small."""
    if _names_super_journal():
        return UNCHECKED, ""
    lines = []
    try:
        with contextlib.closing(sqlite3.connect(FILE)) as database:
            database.execute("pragma temp_store = memory")
            database.create_function("crc32", 1, lambda value: zlib.crc32(value or b""))
            ordinary = "type = 'table' and rootpage > 0 and name not glob 'sqlite_*'"
            for (table,) in database.execute(f"select name from sqlite_master where {ordinary}").fetchall():  # noqa: S608
                quoted = table.replace('"', '""')
                query = f'select count(*) from (select 1 from "{quoted}" limit ?)'  # noqa: S608 - it is quoted
                (rows,) = database.execute(query, (rows_max,)).fetchone()
                lines.append(f"rows {rows} {table}")
                if 0 < rows <= checksum_rows_max:
                    with contextlib.suppress(sqlite3.Error):  # a generated column may need a function of the app
                        sums = _checksums(database, quoted, columns_max, length_max)
                        lines.append(f"sums {','.join(map(str, sums))} {table}")
    except sqlite3.Error:
        return UNCHECKED, ""
    return 0, "\n".join(lines)


if __name__ == "__main__":
    _confine()
    _code, _text = list_tables(*map(int, sys.argv[2:])) if sys.argv[1:2] == ["tables"] else check()
    sys.stdout.buffer.write(_text.encode(errors="replace"))
    sys.exit(_code)
