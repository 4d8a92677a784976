"""SQLite's own check of the databases in a volume's archive."""

import io
import sqlite3
import tarfile
from contextlib import closing

import pytest

from node.app_data.backups.repository.integrity_report import IntegrityReport
from node.app_data.backups.repository.part_inspection import PartInspection
from orca.errors import NotAvailableError

TABLE = """create table notes(id integer primary key, tag); create index tags on notes(tag);
with recursive n(i) as (select 1 union all select i + 1 from n where i < 5000)
insert into notes select i, 'a' from n;"""


@pytest.fixture
def database(tmp_path):
    with closing(sqlite3.connect(tmp_path / "notes", isolation_level=None)) as connection:
        connection.executescript(f"pragma synchronous = off; {TABLE}")
        yield connection


def files_in(directory):
    return {path.name: path.read_bytes() for path in directory.glob("notes*")}


async def inspect(directory, files):
    archive, report, passed_on = io.BytesIO(), IntegrityReport(), []
    with tarfile.open(fileobj=archive, mode="w") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(f"volume/{name}")
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))

    async def collect(chunk):
        passed_on.append(chunk)

    try:
        await PartInspection(directory / "scratch").run(lambda send: send(archive.getvalue()), collect, report)
    finally:
        assert not (directory / "scratch").exists()
    assert passed_on == [archive.getvalue()]
    return report.notes()


async def test_torn_database_fails(database, tmp_path):
    before = files_in(tmp_path)["notes"]
    database.execute("update notes set tag = 'b'")
    after = files_in(tmp_path)["notes"]
    with pytest.raises(NotAvailableError, match="SQLite notes failed integrity_check"):
        await inspect(tmp_path, {"notes": before[:20480] + after[20480:]})
    with pytest.raises(NotAvailableError, match="SQLite notes failed integrity_check"):
        await inspect(tmp_path, {"notes": after[:20480]})


@pytest.mark.parametrize("journal_mode", ["delete", "wal"])
async def test_database_in_the_middle_of_a_transaction_is_recovered_first(database, tmp_path, journal_mode):
    database.executescript(f"pragma journal_mode = {journal_mode}; pragma cache_size = 2; pragma synchronous = normal")
    database.execute("begin")
    database.execute("update notes set tag = hex(randomblob(20))")
    files = files_in(tmp_path)
    assert await inspect(tmp_path, files) == ["SQLite notes passed integrity_check"]
    if journal_mode == "delete":
        with pytest.raises(NotAvailableError):
            await inspect(tmp_path, {"notes": files["notes"]})


async def test_database_that_needs_the_applications_code_is_reported_as_not_checked(database, tmp_path):
    database.create_collation("natural_order", lambda left, right: (left > right) - (left < right))
    database.execute("create index ordered on notes(tag collate natural_order)")
    (note,) = await inspect(tmp_path, files_in(tmp_path))
    assert note.startswith("not checked: SQLite notes, because no such collation")
