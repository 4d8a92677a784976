"""A replicated Postgres under writes from every host: updates, partitions and lost copies lose no acknowledged row."""

import time

import pytest

from tests.support.apps.neighbour import Neighbour
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.registry import PGDATA
from tests.support.hosts.replicated_postgres import SERVICE, Ledger
from tests.support.hosts.volumes import disk_path, owners

pytestmark = pytest.mark.steps
VOLUME = "ledger/data"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True) as running:
        yield running


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def ledger(cluster, neighbour):
    return Ledger(cluster)


def test_existing_database_gets_standbys_that_overwrite_nothing(cluster, ledger):
    ledger.deploy()
    ledger.create_table()
    ledger.check()
    (before,) = cluster.replicas(SERVICE)
    other = cluster.others(before.host)[0]
    other.docker("volume", "create", "orca-ledger-data")
    directory = other.docker("volume", "inspect", "-f", "{{.Mountpoint}}", "orca-ledger-data").strip()
    (unrelated := disk_path(other, directory) / "notes").write_text("kept")
    ledger.database["x-orca"] = {"postgres": {"standbys": 2}}
    ledger.attempt("--detach").good()
    wait_for(lambda: any("other data" in one["problem"] for one in ledger.view()["members"]), "a standby refuses")
    assert unrelated.read_text() == "kept"
    ledger.check()
    unrelated.unlink()
    cluster.ready_replicas(SERVICE)
    assert ledger.settle() is before.host
    ledger.check()
    assert ledger.sql("select sync_state from pg_stat_replication where state = 'streaming'") == ["quorum"] * 2


def test_restart_keeps_unlogged_tables_and_a_switchover_says_that_it_does_not(cluster, ledger):
    primary, epoch = ledger.settle(), ledger.view()["epoch"]
    ledger.sql("create unlogged table carts as select generate_series(1, 1000) id")
    cluster.orca("restart", SERVICE)
    assert (ledger.settle(), ledger.view()["epoch"]) == (primary, epoch)
    ledger.check()
    assert ledger.sql("select count(*) from carts") == ["1000"]
    assert "loses its unlogged tables" in cluster.orca("switchover", SERVICE).err
    ledger.check()
    ledger.sql("drop table carts")
    wait_for(lambda: not ledger.view()["unreplicated"], "only the primary has nothing")


def test_update_switches_over_once_and_can_lower_a_limit(cluster, ledger):
    before, epoch = ledger.settle(), ledger.view()["epoch"]
    ledger.sql("alter system set work_mem = '77MB'")
    ledger.deploy(command=["postgres", "-c", "max_connections=40"])
    assert ledger.settle() is not before
    assert ledger.view()["epoch"] == epoch + 1
    ledger.check()
    assert ledger.sql("show max_connections") == ["40"]
    assert ledger.sql("show work_mem") == ["77MB"]
    query = ("psql", "-U", "app", "-Atc", "select pg_is_in_recovery()")
    assert cluster.orca("exec", SERVICE, "--", *query).out.strip() == "f"


def test_restore_of_its_own_dump_stops_at_an_error_and_cuts_no_client_off(cluster, ledger):
    primary, epoch = ledger.settle(), ledger.view()["epoch"]
    restore = "pg_dumpall --clean --if-exists --roles-only | psql -q -v ON_ERROR_STOP=1"
    client = ("docker", "exec", *primary.container_ids("ledger/client"))
    assert "current user cannot be dropped" in primary.run(*client, "sh", "-c", restore).err
    ledger.sql("drop database postgres")
    wait_for(lambda: ledger.sql("select rolname from pg_roles where rolname like 'orca%'"), "Orca has its role again")
    ledger.check()
    assert (ledger.settle(), ledger.view()["epoch"]) == (primary, epoch)


def test_cut_off_primary_without_its_daemon_acknowledges_nothing_and_rejoins(cluster, ledger, neighbour):
    old = ledger.settle()
    others = cluster.others(old)
    losses = cluster.live[0].json("doctor", "--if-lost")[
        "nodes"
    ]  # its exit code says that nothing stays down or is lost
    assert [one["name"] for one in losses if one["down_s"]] == [old.name]
    assert f"{SERVICE}: {old.name} primary, " in cluster.orca("status").out
    assert cluster.orca("volume", "ls").out.count("Postgres standby") == 2
    old.kill()
    for host in others:
        old.network.block("-s", host.address)
        host.network.block("-s", old.address)
    cut_at = time.time()
    assert ledger.settle(standbys=1, host=others[0]) in others
    ledger.check(others)  # their open connections have no timeout, so they must have been reset
    assert max(ledger.writes(old)) < cut_at
    for host in cluster.hosts:
        host.network.unblock()
    ledger.check(others)
    assert max(ledger.writes(old)) < cut_at
    neighbour.check()
    cluster.heal()
    assert ledger.settle(host=others[0]) in others
    ledger.check()
    (replica,) = old.containers(SERVICE)
    (password,) = (
        one.partition("=")[2] for one in replica["Config"]["Env"] if one.startswith("ORCA_POSTGRES_PASSWORD")
    )
    assert password not in cluster.orca("logs", SERVICE).out
    assert "pg_rewind: Done!" in old.run("docker", "logs", *old.container_ids(SERVICE)).err
    assert f"{SERVICE} failed over from {old.name}" in cluster.orca("events").out


def test_losing_only_the_quorum_changes_nothing(cluster, ledger):
    primary, epoch = ledger.settle(), ledger.view()["epoch"]
    for host in cluster.others(primary):
        host.kill()
    wait_for(lambda: not primary.ask("/v1/status")["leader"], "the quorum is lost")
    ledger.check()
    cluster.heal()
    assert (ledger.settle(), ledger.view()["epoch"]) == (primary, epoch)


def test_changes_that_would_endanger_the_data_are_refused(cluster, ledger):
    host, starts = cluster.hosts[0], cluster.container_starts()
    assert "pg_dumpall" in ledger.attempt(image="postgres:16").err
    assert "postgres.standbys" in host.orca("scale", f"{SERVICE}=3").err
    assert "orca switchover" in host.orca("volume", "move", VOLUME, "--to", host.name).err
    assert cluster.container_starts() == starts


def test_update_that_rejects_logins_says_so_and_leaves_the_primary_alone(cluster, ledger):
    primary = ledger.settle()
    before = primary.container_ids(SERVICE)
    ledger.attempt("--detach", command=["postgres", "-c", "session_preload_libraries=absent"]).good()
    wait_for(lambda: any("absent" in one["problem"] for one in ledger.view()["members"]), "a standby names the cause")
    ledger.check()
    cluster.orca("rollback", SERVICE)
    assert ledger.settle().container_ids(SERVICE) == before


def test_primary_whose_volume_is_pruned_is_replaced_and_rebuilt(cluster, ledger):
    old = ledger.settle()
    old.kill()
    old.docker("rm", "--force", *old.container_ids(SERVICE))
    old.docker("volume", "rm", "orca-ledger-data")
    cluster.heal()
    ledger.check()
    assert ledger.settle() is not old


def test_drain_switches_over_and_the_member_resumes_afterward(cluster, ledger):
    old = ledger.settle()
    cluster.orca("drain", old.name)
    assert not old.containers(SERVICE)
    ledger.check(cluster.others(old))
    cluster.orca("undrain", old.name)
    assert ledger.settle() is not old
    assert f"is on {old.name}" in cluster.orca("switchover", SERVICE, "--to", old.name).out
    assert ledger.settle() is old
    ledger.check()


def test_ending_replication_keeps_the_copy_of_the_primary(cluster, ledger):
    if (view := ledger.view())["primary"] == view["members"][0]["node"]:
        cluster.orca("switchover", SERVICE)
    primary = ledger.settle()
    ledger.database |= {"x-orca": {}}
    assert "needs your consent" in ledger.attempt().err
    assert "ends the Postgres standbys" in ledger.attempt("--yes").good().err
    assert [one.host for one in cluster.ready_replicas(SERVICE)] == [primary]
    assert owners(cluster, VOLUME) == [primary.name]
    ledger.check()


def test_plain_volumes_leave_a_database_that_docker_alone_can_run(cluster, ledger):
    ledger.deploy(**{"x-orca": {"postgres": {"standbys": 2}}})
    ledger.settle()
    cluster.orca("switchover", SERVICE)
    primary = ledger.settle()
    ledger.check()
    (server,) = primary.containers(SERVICE)
    primary.docker("tag", server["Image"], "plain-postgres")

    assert f"kept volume {VOLUME} on {primary.name}\n" in cluster.orca("down", "ledger", "--plain-volumes", "-y").out

    primary.docker("run", "--detach", "--name", "plain", "--volume", f"orca-ledger-data:{PGDATA}", "plain-postgres")
    psql = ("docker", "exec", "plain", "psql", "-U", "app", "-qAtc")
    wait_for(lambda: primary.run(*psql, "insert into entries values ('plain')").code == 0, "it accepts writes")
    assert ledger.acknowledged.keys() <= set(primary.run(*psql, "select name from entries").good().out.split())
