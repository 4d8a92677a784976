"""A backup names what it leaves out, and pauses only when that is short."""

import tarfile

import pytest

from node.app_data.backups.omissions import Servers, omissions
from node.app_data.backups.snapshots.pass_policy import Step, next_step
from node.app_data.backups.tar_summary import Database, TarSummary

POSTGRES = {"global/pg_control": b""}
MARIADB = {"ibdata1": b"", "ib_logfile0": b""}
DUMP = {"dump.rdb": b"REDIS0010"}


def summary_of(files):
    """Each value is the start of a file, or the target of a link."""
    summary = TarSummary()
    for name, content in files.items():
        entry = tarfile.TarInfo(f"volume/{name}")
        if isinstance(content, str):
            entry.type, entry.linkname, content = tarfile.SYMTYPE, content, b""
        summary.add(entry, content)
    return summary


@pytest.mark.parametrize(
    ("files", "running", "expected"),
    [
        (POSTGRES | {"base/5/16384_init": b"", "postmaster.pid": b""}, [], "unlogged tables"),
        (POSTGRES | {"pg_wal": "/wal"}, [], "the WAL of Postgres in /wal"),
        (POSTGRES | {"pg_tblspc/16400": "/fast"}, [], "a tablespace of Postgres in /fast"),
        (MARIADB | {"shop/carts.frm": b"\xfe\x01\x0a\x06"}, [], "MEMORY tables: shop.carts"),
        (MARIADB | {"shop/orders.isl": b"/other"}, [], "DATA DIRECTORY is outside the volume: shop.orders"),
        (MARIADB | {"shop/carts_361.sdi": b"{"}, [], "MEMORY tables: shop.carts"),
        ({"ibdata1": b""}, [], "redo log"),
        (DUMP, [Database.REDIS], "only in memory since its save at 1970-01-01T00:00:00Z"),
        ({}, [Database.REDIS], "none of which is saved"),
        ({"WiredTiger.wt": b""}, [Database.MONGO], "no journal"),
        ({"app.db": "../../var/app.db"}, [], "app.db -> ../../var/app.db"),
        ({"bad\n\udcff": "/database"}, [], "bad?? -> /database"),
    ],
)
def test_data_outside_the_copy_is_named(files, running, expected):
    assert expected in omissions(summary_of(files), Servers(targets={"/data"}, running=running))[0]


@pytest.mark.parametrize(
    ("files", "running"),
    [
        (POSTGRES | {"base/5/16384_init": b""}, []),
        (POSTGRES | {"pg_tblspc/16400": "/data/fast"}, []),
        (MARIADB | {"shop/orders.frm": b"\xfe\x01\x0a\x0c", "mysql.sock": "/run/mysqld.sock"}, [Database.MYSQL]),
        (MARIADB | {"shop/log_362.sdi": b"{", "shop/log.MYI": b""}, []),
        (DUMP, []),
        (DUMP | {"appendonlydir/appendonly.aof.manifest": b"file"}, [Database.REDIS]),
        ({"releases/current": "../v2"}, []),
    ],
)
def test_complete_copy_has_no_omissions(files, running):
    assert omissions(summary_of(files), Servers(targets={"/data"}, running=running)) == []


@pytest.mark.parametrize(
    ("passes_s", "pauses_s", "can_pause", "expected"),
    [
        ([60], [], True, Step.PASS),
        ([60, 0.2], [], True, Step.PAUSE),
        ([60, 8], [], True, Step.PASS),
        ([60, 8, 7], [], True, Step.PAUSE),
        ([60, 50], [], True, Step.GIVE_UP),
        ([60, 9, 9], [9], True, Step.GIVE_UP),
        ([1, 1], [], False, Step.PASS),
        ([1] * 20, [], False, Step.GIVE_UP),
    ],
)
def test_pause_comes_once_the_passes_stop_shrinking_and_only_if_it_is_short(passes_s, pauses_s, can_pause, expected):
    assert next_step(passes_s, pauses_s, can_pause=can_pause) is expected
