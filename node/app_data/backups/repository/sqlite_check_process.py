"""A separate process that runs SQLite's integrity check on the file `database` in its working directory.

It prints what it found, and exits with 0, `DAMAGED` or `UNCHECKED`. An application wrote the file, so a process of root
first confines itself to the directory and gives up its rights. It uses only the standard library. With the
argument `tables`, it prints the number of rows in each table instead, which it counts up to the next argument.
"""

import contextlib
import os
import sqlite3
import sys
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


def list_tables(rows_max: int) -> tuple[int, str]:
    """Return a line for each ordinary table, with the number of its rows."""
    if _names_super_journal():
        return UNCHECKED, ""
    lines = []
    try:
        with contextlib.closing(sqlite3.connect(FILE)) as database:
            database.execute("pragma temp_store = memory")
            ordinary = "type = 'table' and rootpage > 0 and name not glob 'sqlite_*'"
            for (table,) in database.execute(f"select name from sqlite_master where {ordinary}").fetchall():  # noqa: S608
                quoted = table.replace('"', '""')
                query = f'select count(*) from (select 1 from "{quoted}" limit ?)'  # noqa: S608 - it is quoted
                (rows,) = database.execute(query, (rows_max,)).fetchone()
                lines.append(f"rows {rows} {table}")
    except sqlite3.Error:
        return UNCHECKED, ""
    return 0, "\n".join(lines)


if __name__ == "__main__":
    _confine()
    _code, _text = list_tables(int(sys.argv[2])) if sys.argv[1:2] == ["tables"] else check()
    sys.stdout.buffer.write(_text.encode(errors="replace"))
    sys.exit(_code)
