"""A database with its log applied equals what SQLite itself recovers from the two files."""

import io
import random
import sqlite3
import tarfile
from contextlib import closing

import pytest

from node.runtime.single_file_archive import SINGLE_FILE, archive_of_file


def write_at_random(database, rng):
    database.execute(f"pragma page_size = {rng.choice((512, 4096, 65536))}")
    database.executescript("pragma journal_mode = wal; pragma synchronous = off; pragma cache_size = 2")
    database.execute("create table rows (content)")
    for _ in range(rng.randrange(1, 30)):
        database.execute("begin")
        for _ in range(rng.randrange(5)):
            database.execute("insert into rows values (?)", (rng.randbytes(rng.randrange(9000)),))
        database.execute("delete from rows where rowid % 7 = ?", (rng.randrange(20),))
        database.execute(rng.choice(("commit", "commit", "rollback")))
        database.execute(rng.choice(("select 1",) * 8 + ("pragma wal_checkpoint", "vacuum")))


def recovered(directory, file, log):
    directory.mkdir()
    (directory / "db").write_bytes(file)
    (directory / "db-wal").write_bytes(log)
    with closing(sqlite3.connect(directory / "db")) as database:
        database.execute("pragma wal_checkpoint(truncate)")
    return (directory / "db").read_bytes()


@pytest.mark.parametrize("seed", range(25))
async def test_archive_has_the_committed_transactions_also_if_the_log_is_torn(tmp_path, seed):
    rng = random.Random(seed)
    with closing(sqlite3.connect(tmp_path / "live", isolation_level=None)) as database:
        write_at_random(database, rng)
        file, log = (tmp_path / "live").read_bytes(), (tmp_path / "live-wal").read_bytes()
    if seed % 2:
        log = log[:-100] + bytes(100)
    (tmp_path / "mounted").write_bytes(file)

    archive = b"".join([chunk async for chunk in archive_of_file(tmp_path / "mounted", io.BytesIO(log))])

    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        assert tar.extractfile(SINGLE_FILE).read() == recovered(tmp_path / "reference", file, log)
