"""Failovers, forks, gaps and retention of the WAL archive, on Postgres 18 with BusyBox's tools and on restic."""

import math
import shutil

import pytest
import trio

from node.app_data.backups.repository import wal_shipper
from node.app_data.backups.repository.wal_archive import WalArchive
from orca.errors import ConflictError
from tests.support.postgres_members import members, why_no_members
from tests.support.wal_archive import Archive, now_ms

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(why_no_members()) or not shutil.which("restic"), reason="needs members and restic"),
]
ROWS = "select string_agg(name, ' ' order by name) from rows"


@pytest.fixture(autouse=True)
def running_container(monkeypatch):
    monkeypatch.setattr(wal_shipper, "containers_writing", lambda *_: ["db"])


async def instant():
    await trio.sleep(0.01)
    at_ms = now_ms()
    await trio.sleep(0.01)
    return at_ms


async def test_history_goes_on_across_a_failover_and_a_new_runner_and_ends_before_a_dropped_database(tmp_path):
    async with members() as site:
        for server in site.servers:
            await server.start()
        await site.settle()
        archive = Archive(tmp_path, site.primary)
        await archive.restic.create()
        await site.primary.sql("create table rows as select 'a' name", "create database other")
        await archive.make_base()
        await site.primary.sql("insert into rows values ('b')")
        before_failover = await instant()

        site.switch_over(site.standbys[0])
        await site.until(lambda: site.primary is not archive.server, "another member is the primary")
        await site.settle()
        archive.server, archive.shipper = site.primary, wal_shipper.WalShipper()
        await site.primary.sql("insert into rows values ('c')")
        before_drop = await instant()
        await site.primary.sql("drop database other", "delete from rows")
        assert (await archive.ship()).bundle.mark.timeline == 2
        assert len(await archive.periods()) == 1
        assert await site.primary.sql("select count(*) from pg_replication_slots") == "0"

        site.has_leader = False
        for server in site.standbys:
            await server.kill()
        assert await archive.restore(before_drop) == before_drop
        assert await archive.server.sql(ROWS, r"\c other", "select 1") == "a b c\n1"
        assert await archive.restore(before_failover) == before_failover
        assert await archive.server.sql(ROWS, "select pg_is_in_recovery()", "show restore_command") == "a b\nf"


async def test_rolled_back_server_and_lost_wal_begin_new_histories_that_are_never_mixed(tmp_path):
    async with members(1) as site:
        server, snapshot = site.primary, tmp_path / "snapshot"
        await server.create_plain_database()
        await server.start(is_plain=True)
        archive = Archive(tmp_path, server)
        await archive.restic.create()
        await server.sql("create table rows as select 'a' name")
        await archive.make_base()
        assert await server.sql("show wal_keep_size") == "63MB", "a quarter of the disk at most"
        await server.kill()
        await trio.run_process(["cp", "-a", server.data, snapshot])
        await server.start(is_plain=True)
        await server.sql("insert into rows values ('first')")
        idle = await instant()
        first = (await archive.ship()).bundle

        await archive.replace_data(snapshot)
        await server.sql("insert into rows values ('second')", "create table wide as select generate_series(1, 9999)")
        track = await archive.ship()
        assert (track.bundle.parent, track.base_at_ms, track.bundle.mark.timeline) == ("", 0, first.mark.timeline)
        assert track.behind_since is not None
        in_gap = await instant()
        await archive.make_base()

        (tmp_path / "repository").rename(tmp_path / "unmounted")
        assert "no repository" in (await archive.ship()).failure
        (tmp_path / "unmounted").rename(tmp_path / "repository")
        await server.sql("insert into rows values ('third')")
        second = (await archive.ship()).bundle
        assert len(await archive.periods()) == 2, "an outage within wal_keep_size leaves no gap"

        await server.sql(*("insert into wide values (1)", "select pg_switch_wal()") * 6, "checkpoint")
        assert not (await archive.ship()).bundle.parent, "the server has removed WAL"
        await archive.source.release()
        assert await server.sql("select count(*) from pg_file_settings where name = 'wal_keep_size'") == "0"

        with pytest.raises(ConflictError, match="recovery ended before configured recovery target"):
            await archive.restore(math.inf, lambda point: point._replace(at_ms=now_ms()))
        assert await archive.restore(in_gap) == first.mark.until_ms >= idle
        assert await server.sql(ROWS) == "a first"

        catalog = await archive.restic.catalog()
        needed = WalArchive(catalog).needed(("c", 1), now_ms())
        unneeded = [snapshot for name, snapshot in catalog.snapshots.items() if name not in needed]
        await archive.restic.delete([*unneeded, *catalog.superseded(("c", 1))])
        assert [period.until_ms for period in await archive.periods()] == [second.mark.until_ms]
        assert await archive.restore(math.inf) == second.mark.until_ms
        assert await server.sql(ROWS) == "a second third"


async def test_restore_ends_at_the_last_commit_before_its_time(tmp_path):
    reset = "begin; delete from rows; select setval('rows_id_seq', 1)"
    state = (ROWS, "select last_value > 1 from rows_id_seq", "select string_agg(gid, ' ') from pg_prepared_xacts")
    async with members(1) as site:
        server = site.primary
        await server.create_plain_database()
        with (server.data / "postgresql.conf").open("a") as file:
            file.write("max_prepared_transactions = 5\n")
        await server.start(is_plain=True)
        archive = Archive(tmp_path, server)
        await archive.restic.create()
        await server.sql("create table rows (id serial primary key, name text)")
        await server.sql("insert into rows (name) values ('a'), ('b')")
        await archive.make_base()

        # Only an abort and Orca's own commits lie between the base backup and this time.
        await server.sql(f"{reset}; rollback")
        await archive.ship()
        without_commit = await instant()

        await server.sql("select setval('rows_id_seq', 1000)", "insert into rows (name) values ('c')")
        for name in ("d", "undone", "open"):
            await server.sql(f"begin; insert into rows (name) values ('{name}'); prepare transaction '{name}'")
        await server.sql("commit prepared 'd'", "rollback prepared 'undone'")
        before_reset = await instant()
        await server.sql(f"{reset}; commit")
        await server.sql("commit prepared 'open'")
        await archive.ship()

        await archive.restore(without_commit)
        assert await server.sql(*state) == "a b\nt"
        assert await server.sql("select last_value < 1000 from rows_id_seq") == "t"
        await archive.restore(before_reset)
        assert await server.sql(*state) == "a b c d\nt\nopen"
        await archive.restore(math.inf)
        assert await server.sql(*state) == "open\nf"
