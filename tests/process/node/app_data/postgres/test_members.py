"""The scripts in a member's container, with BusyBox's tools, Postgres 18 and a user who does not own the volume."""

import contextlib
import shutil
import subprocess
from importlib.resources import files

import pytest
import trio

from consensus.postgres.failover import PATIENCE_MS
from consensus.postgres.group import GroupPhase
from node.app_data.postgres.container import SESSION_FILES, SUPERVISOR_FILES
from orca.model.postgres import MemberFault, PrimaryState
from tests.support.postgres_members import PGDATA, members, why_no_members

pytestmark = pytest.mark.long
needs_members = pytest.mark.skipif(bool(why_no_members()), reason=why_no_members())
UNNAMED_USER = 4321
AWAIT_THIRD_ROW = "do $$ begin while (select count(*) from rows) < 3 loop perform pg_sleep(0.1); end loop; end $$"


@pytest.mark.skipif(not shutil.which("shellcheck"), reason="needs shellcheck")
@pytest.mark.parametrize("names", [SUPERVISOR_FILES, SESSION_FILES])
def test_script_passes_shellcheck(names):
    text = "".join(files("node.app_data.postgres").joinpath(name).read_text() for name in names)
    done = subprocess.run(["shellcheck", "-"], input=text, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


@contextlib.asynccontextmanager
async def running(user=None):
    """With `user`, the data exists already and belongs to that user."""
    async with members() as site:
        if user is not None:
            site.user = user
            await site.primary.create_plain_database()
        for server in site.servers:
            await server.start()
        await site.settle()
        await site.primary.sql("create table rows as select 1 id")
        yield site


def fill(server):
    with contextlib.suppress(OSError), (server.volume / "filler").open("ab", buffering=0) as file:
        while True:
            file.write(bytes(2**20))


@needs_members
async def test_failed_init_script_is_reported_and_runs_again_on_an_empty_directory():
    async with members(1) as site:
        server = site.primary
        script = server.directory / "initdb.d/schema.sh"
        script.write_text("docker_process_sql -c 'create table rows(id int)' -c 'select misspelled'")
        await server.start()
        await site.until(lambda: server.report and server.report.is_refused, "the deploy is to fail")
        assert "misspelled" in server.report.problem
        assert not list(server.data.iterdir())
        await server.kill()
        script.write_text("docker_process_sql -c 'create table rows(id int)' -c 'insert into rows values (1)'")
        await server.start()
        await site.until(lambda: server.decision and not server.decision.waiting, "it is ready")
        assert await server.sql("table rows") == "1"


@needs_members
async def test_owner_cannot_cut_clients_off_and_a_switchover_carries_the_configuration():
    async with running() as site:
        first, epoch = site.primary, site.group.epoch
        await first.sql("alter database template1 set statement_timeout = 1", "drop database postgres")
        for damage in ("drop role orca_g1", "alter role orca_g1 nosuperuser password 'other'"):
            await first.sql(damage)
            with trio.fail_after(60):
                while await first.sql("select rolsuper from pg_roles where rolname = 'orca_g1'") != "t":
                    assert not first.decision.waiting
                    await first.sql("insert into rows values (2)")
                    await trio.sleep(0.3)
        assert (site.primary, site.group.epoch) == (first, epoch)
        await first.sql(
            "create unlogged table carts(id int)", "select pg_create_physical_replication_slot('feed', true)"
        )
        await site.until(lambda: len(first.report.unreplicated) == 2, "it names what no standby has")
        await site.settle()
        await first.sql("alter system set work_mem = '77MB'")
        site.switch_over(site.standbys[0])
        await site.until(lambda: site.primary is not first, "a standby takes over")
        await site.settle()
        assert await site.primary.sql("show work_mem") == "77MB"
        assert "pg_basebackup" not in first.log
        await site.until(lambda: not list((first.data / "pg_replslot").iterdir()), "the former primary has no slot")
        login = await trio.run_process(
            first.inside("psql", "-w", "-U", "app", "-c", ""), check=False, capture_stderr=True
        )
        assert b"no password supplied" in login.stderr


@needs_members
async def test_switchover_waits_for_a_standby_whose_replay_is_slow():
    async with running() as site:
        successor, slow = site.standbys
        replay = await slow.sql("select pid from pg_stat_activity where backend_type = 'startup'")
        await trio.run_process(slow.inside("kill", "-STOP", replay))

        site.switch_over(successor)
        await site.until(lambda: site.group.phase is GroupPhase.ELECTING, "the primary has stopped")
        await trio.sleep(PATIENCE_MS / 1000 + 1)
        site.advance()
        assert site.group.phase is GroupPhase.ELECTING

        site.has_leader = False  # so that the outcome does not depend on this machine's speed
        await trio.run_process(slow.inside("kill", "-CONT", replay))
        await site.until(lambda: slow.report.final and successor.report.final, "both standbys have reported")
        site.has_leader = True
        await site.settle()
        assert site.primary is successor
        assert await successor.sql("insert into rows values (2)", "select count(*) from rows") == "2"


@needs_members
async def test_primary_without_its_daemon_stays_until_it_hangs():
    async with running() as site:
        first = site.primary
        first.stop_daemon()
        lsn = await first.sql("select pg_current_wal_flush_lsn()")
        await trio.sleep(7)
        assert await first.sql("select pg_current_wal_flush_lsn()") != lsn
        assert (site.primary, {one.report.primary for one in site.standbys}) == (first, {PrimaryState.WORKS})
        await trio.run_process(first.inside("sh", "-c", f"kill -STOP $(head -n 1 {PGDATA}/postmaster.pid)"))
        await site.until(lambda: site.primary is not first, "a standby takes over")
        await site.settle(1)
        assert await site.primary.sql("insert into rows values (2)", "select count(*) from rows") == "2"


@needs_members
async def test_full_disk_neither_keeps_the_primary_nor_blocks_a_failover():
    async with running() as site:
        first = site.primary
        await site.until(lambda: all(shutil.disk_usage(one.volume).used > 10**8 for one in site.servers), "reserves")
        fill(first)
        await site.until(lambda: site.primary is not first, "a standby takes over")
        (first.volume / "filler").unlink()
        await site.settle()
        await site.until(lambda: first.report.fault is MemberFault.NONE, "it has recovered")
        second, (full, other) = site.primary, sorted(site.standbys, key=lambda one: one is first)
        fill(full)
        await site.until(
            lambda: list(site.group.guarantors.values()) == [other.name], "the full standby does not count"
        )
        await second.sql("insert into rows values (2)")
        await second.kill()
        await site.until(lambda: site.primary is other, "the other standby takes over")
        await site.settle(1)
        assert await other.sql("insert into rows values (3)", "select count(*) from rows") == "3"


@needs_members
async def test_primary_resumes_after_a_crash_but_not_from_an_earlier_snapshot():
    async with running(user=UNNAMED_USER) as site:
        first, snapshot = site.primary, site.primary.directory / "snapshot"
        site.has_leader = False  # so that no failover overtakes the restarts
        await first.kill()
        await trio.run_process(["cp", "-a", first.data, snapshot])
        await first.start()
        await site.until(lambda: first.decision and not first.decision.waiting, "it resumes")
        await first.sql("insert into rows values (2)")
        await first.kill()
        shutil.rmtree(first.data)
        await trio.run_process(["cp", "-a", snapshot, first.data])
        await first.start()
        await site.until(lambda: first.report and "snapshot" in first.report.problem, "it stays stopped")
        site.has_leader = True
        await site.until(lambda: site.primary is not first, "a standby takes over")
        await site.settle()
        await site.primary.sql("insert into rows values (3)")
        await first.sql("set statement_timeout = '60s'", AWAIT_THIRD_ROW)
