"""Postgres under writes, on named, anonymous, image-declared and bind-mounted storage: updates, moves and host loss."""

import os
import re
import shutil
import time

import pytest

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.databases import (
    DATABASES,
    check_databases,
    deploy_apps,
    deploy_databases,
    replaced_stop_first,
    running_writers,
)
from tests.support.hosts.engines import current_docker
from tests.support.hosts.volumes import disk_path, docker_volumes, owners, view, volume_of, wait_for_cleanup
from tests.support.hosts.writer import assert_stored
from tests.support.service_files import worker

pytestmark = pytest.mark.steps
UPDATES = int(os.environ.get("ORCA_DATABASE_UPDATES", "1"))
"""A relative bind has the same path on the server as on the machine that deploys it."""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True) as running:
        yield running


@pytest.fixture(scope="module")
def writers(cluster):
    with running_writers(cluster, cluster.hosts[1]) as running:
        yield running


def test_running_database_below_its_mount_is_backed_up_and_a_new_one_fails_verification(cluster):
    """The layout of Postgres 18, with another superuser and a password on the socket."""
    host = cluster.hosts[0]

    def deploy_nested(directory):
        login = 'POSTGRES_USER = "app", POSTGRES_PASSWORD = "secret", POSTGRES_INITDB_ARGS = "--auth=scram-sha-256"'
        host.deploy(
            f'[[service]]\nname = "nested"\nimage = "postgres:15"\nvolumes = ["nested:/var/lib/postgresql"]\n'
            f'env = {{ PGDATA = "/var/lib/postgresql/{directory}", {login} }}\n'
        )
        (replica,) = cluster.ready_replicas("default/nested")
        ready = ("docker", "exec", replica.container["Id"], "pg_isready", "-h", "127.0.0.1")
        wait_for(lambda: replica.host.run(*ready).code == 0, "Postgres is up")
        return replica

    replica = deploy_nested("18/docker")
    cluster.create_recovery_key()
    host.path("/srv/restic").mkdir()
    manual = ("--every", "0", "--verify-every", "0", "--exclude", "nested-*")
    host.terminal.orca("backup", "repository", "/srv/restic", *manual).good()
    container = ("exec", "-e", "PGPASSWORD=secret", replica.container["Id"], "psql", "-U", "app", "-qAt")
    replica.host.docker(
        *container, "-c", "create unlogged table sessions as select 1", "-c", "create table orders as select 1"
    )
    (part,) = host.json("backup", "now")["made"]["parts"]
    assert (part["method"], part["pause_ms"]) == ("postgres", 0)
    assert [text.rpartition(": ")[2] for text in part["omissions"]] == ["app.public.sessions"]
    (trial,) = host.json("backup", "verify", "nested")["verifications"]
    assert (trial["is_healthy"], "passed pg_amcheck" in trial["note"]) == (True, True), trial
    assert trial["node_name"] != replica.host.name
    beside = "/var/lib/postgresql/app.db"
    replica.host.docker("exec", replica.container["Id"], "sh", "-c", f"echo SQLite format 3 > {beside}")
    assert [one["method"] for one in host.json("backup", "now")["made"]["parts"]] == ["snapshot"]
    replica.host.docker("exec", replica.container["Id"], "rm", beside)
    # pg_basebackup cannot read this dump, so a snapshot is made. It has a table whose only page is damaged.
    path = replica.host.docker(*container, "-c", "checkpoint", "-c", "select pg_relation_filepath('orders')").strip()
    damage = f"umask 077; echo > $PGDATA/dump.sql; yes | head -c 100 | dd of=$PGDATA/{path} conv=notrunc"
    replica.host.docker("exec", replica.container["Id"], "sh", "-c", damage)
    damaged = host.json("backup", "now")["made"]
    assert [one["method"] for one in damaged["parts"]] == ["snapshot"]
    assert "failed pg_amcheck" in host.orca("backup", "verify", "nested").out

    deploy_nested("19/docker")

    assert "created an empty one" in host.orca("backup", "verify", "nested", "--at", damaged["id"]).out
    cluster.orca("backup", "repository", "off")
    cluster.orca("rm", "nested", "--yes")
    wait_for(lambda: not host.ask("/v1/allocations")["allocations"], "the replica is gone")
    for volume in host.ask("/v1/volumes")["volumes"]:
        cluster.orca("volume", "rm", volume["name"], "--yes")


def bind_on(cluster, host):
    """Return the place of `./pg` on `host`. It is named after the data directory of the node that took its deploy."""
    return disk_path(host, f"{cluster.hosts[1].data}-projects/storage/pg")


def test_first_deploy_creates_the_bind_directory_only_on_the_host_that_receives_it(cluster, writers):
    host = cluster.hosts[1]
    deploy_databases(host, update=0)
    deploy_apps(host)
    assert check_databases(writers, update=0)["bind"].host is host
    assert (bind_on(cluster, host) / "PG_VERSION").exists()
    assert not any(bind_on(cluster, other).exists() for other in cluster.others(host))


@pytest.mark.parametrize("update", range(1, UPDATES + 1))
def test_update_through_any_host_loses_no_acknowledged_row(cluster, writers, update):
    with replaced_stop_first(cluster):
        deploy_databases(cluster.hosts[update % 3], update)
        check_databases(writers, update)


def test_move_transfers_the_database_and_loses_no_acknowledged_row(cluster, writers):
    target = cluster.hosts[0]
    for service in DATABASES:
        if owners(cluster, volume := volume_of(cluster, service)) != [target.name]:
            moved = cluster.hosts[2].orca("volume", "move", volume, "--to", target.name).good()
            assert f"to {target.name}" in moved.out
    assert {replica.host.name for replica in check_databases(writers, UPDATES).values()} == {target.name}
    (aside,) = wait_for_cleanup(cluster, volume_of(cluster, "storage/bind"))
    assert not bind_on(cluster, cluster.hosts[1]).exists()
    assert disk_path(cluster.hosts[1], aside["path"]).joinpath("PG_VERSION").exists()


def test_drain_with_volumes_empties_the_database_host_and_loses_no_acknowledged_row(cluster, writers):
    drained, apps, successor = cluster.hosts
    cluster.orca("cordon", apps.name)
    assert "no volumes left" in cluster.orca("drain", drained.name, "--with-volumes").out
    assert not drained.containers()
    for replica in check_databases(writers, UPDATES).values():
        assert replica.host is successor
        log = successor.run("docker", "logs", replica.container["Id"]).good().err
        assert "database system was shut down at" in log, log
    wait_for(lambda: not docker_volumes(drained), "the drained host has deleted its volumes")
    assert cluster.orca("volume", "ls").out.count(f" {successor.name} ") == len(DATABASES)
    cluster.orca("undrain", drained.name)


def test_moved_databases_update_and_roll_back_on_their_new_host(cluster, writers):
    with replaced_stop_first(cluster):
        deploy_databases(cluster.hosts[1], UPDATES + 1)  # through the host that had the bind directory first
        check_databases(writers, UPDATES + 1)
    for service in DATABASES:
        cluster.orca("rollback", service)
    assert {replica.host.name for replica in check_databases(writers, UPDATES).values()} == {cluster.hosts[2].name}


def promote(cluster, writer, volume, standby):
    """Promote, and check the database and its rows up to the stated time. Return that time."""
    acknowledged = set(writer.acknowledged)
    promoted = cluster.orca("volume", "promote", volume).out
    stated_ms = view(cluster, volume)["move"]["data_at_ms"]
    assert time.strftime("written before %Y-%m-%d %H:%M:%S UTC", time.gmtime(stated_ms // 1000)) in promoted
    (replica,) = cluster.ready_replicas(writer.database)
    assert replica.host is standby
    kept = acknowledged.intersection(writer.acknowledged_before(stated_ms / 1000))
    assert_stored(replica, kept)
    amcheck = ("pg_amcheck", "-U", "postgres", "--install-missing", "--heapallindexed", "--parent-check", "postgres")
    standby.run("docker", "exec", replica.container["Id"], *amcheck).good()
    for row in acknowledged - kept:
        writer.acknowledged.remove(row)
    writer.check()
    return stated_ms


def test_promoted_standby_has_every_row_up_to_its_stated_time(cluster, writers):
    standby, _, lost = cluster.hosts
    volumes = {kind: volume_of(cluster, f"storage/{kind}") for kind in ("named", "bind")}
    first, before = {}, cluster.container_starts()
    for kind, volume in volumes.items():
        made = cluster.orca("volume", "standby", volume, "--to", standby.name, "--every", "2s", "--json").json()
        first[kind] = made["volume"]["standby"]["data_at_ms"]
    for _ in range(2):  # each of the two copies is written, and one is updated in place
        for kind, volume in volumes.items():
            wait_for(
                lambda kind=kind, volume=volume: view(cluster, volume)["standby"]["data_at_ms"] > first[kind],
                "a refresh",
            )
            first[kind] = view(cluster, volume)["standby"]["data_at_ms"]
    assert cluster.container_starts() == before
    assert "is alive and owns" in standby.orca("volume", "promote", volumes["named"]).err
    report = standby.orca("doctor", "--if-lost", lost.name, "--json")
    impacts = report.json()["nodes"][0]["impacts"]
    down = {one["subject"] for one in impacts if one["stays_down"]}
    assert (report.code, down) == (1, {*DATABASES, *(f"storage/app-{kind}" for kind in writers)}), report
    assert sum(one["loses_data"] for one in impacts) == len(DATABASES)
    assert {one["subject"].split()[1] for one in impacts if one["copy_age_s"]} == set(volumes.values())

    lost.cut_power()
    wait_for(lambda: all(len(one.get("/v1/status")["nodes"]) == 2 for one in cluster.live), "the host has failed")
    cluster.wait_for_members()
    assert not any(map(cluster.replicas, DATABASES)), "they stay down, as predicted"
    for volume in volumes.values():
        command = f"`orca volume promote {volume}`"
        assert command in cluster.orca("status").out
        wait_for(lambda command=command: command in str(standby.get("/v1/alerts")), "an alert names the promotion")
    for kind, volume in volumes.items():
        assert promote(cluster, writers[kind], volume, standby) >= first[kind]


def test_returning_owner_does_not_start_its_database_and_sets_the_data_aside(cluster, writers):
    owner, _, returning = cluster.hosts
    promoted = ("storage/named", "storage/bind")
    returning.boot()
    returning.wait_engine()
    booted = str(int(time.time()) - 1)
    returning.network.unplug()
    returning.spawn("up")

    def is_fenced():
        replicas = [
            one
            for name in promoted
            for one in returning.get(f"/v1/services/{name}").get("service", {}).get("allocations", ())
        ]
        return sum("still owns its data" in one["reason"] for one in replicas) == len(promoted)

    wait_for(is_fenced, "the cut-off host holds its databases back")
    returning.network.plug()
    assert f"mesh={returning.address}:" in returning.log.rpartition("node is up")[2]
    cluster.wait_for_members()
    for service in promoted:
        volume = volume_of(cluster, service)
        aside = [one for one in wait_for_cleanup(cluster, volume) if one["node_name"] == returning.name]
        assert disk_path(returning, aside[0]["path"]).joinpath("PG_VERSION").exists()
        assert owners(cluster, volume) == [owner.name]
        wait_for(lambda volume=volume: view(cluster, volume)["standby"]["data_at_ms"], "it has become the standby")
        cluster.orca("volume", "standby", volume, "--every", "1h")  # `docker exec` would fail during a pause
    starts = ("events", "--since", booted, "--until", str(time.time()), "--filter", "event=start")
    started = set(returning.docker(*starts, "--format", '{{index .Actor.Attributes "orca.service"}}').split())
    assert started.isdisjoint(promoted)
    check_databases(writers, UPDATES)


def test_standby_replaces_a_host_that_was_removed_permanently(cluster, writers):
    lost, _, standby = cluster.hosts
    volume = volume_of(cluster, "storage/named")
    with cluster.placing_on(lost):
        lost.deploy(worker("seed", "true", more='restart = "never"'))
    lost.cut_power()
    cluster.wait_for_members()
    cluster.orca("nodes", "rm", lost.name, "--force")
    cluster.assert_blocked("storage/named")
    promote(cluster, writers["named"], volume, standby)
    assert owners(cluster, volume) == [standby.name]
    seed = standby.ask("/v1/services/default/seed")["service"]
    assert (seed["ready"], seed.get("allocations", [])) == (1, []), "the job that finished there does not run again"


def test_removed_host_stops_its_replicas_for_good_and_sets_its_data_aside(cluster, writers):
    removed = cluster.hosts[0]

    def boot_and_find_data():
        removed.wait_engine()
        removed.spawn("up")
        refusal = wait_for(
            lambda: "are stopped" in (text := removed.get("/v1/node").get("facts", {}).get("refusal", "")) and text,
            "it reports that its replicas are stopped",
        )
        assert not removed.container_ids()
        return re.findall(r"set aside in ([^;]+)", refusal)

    removed.boot()
    paths = boot_and_find_data()
    assert [disk_path(removed, one).joinpath("PG_VERSION").exists() for one in paths] == [True, True]  # named, bind
    assert all(one in removed.orca("status").out for one in paths)
    assert not (bind_on(cluster, removed) / "PG_VERSION").exists()

    removed.cut_power()
    removed.boot()
    removed.network.block("!", "-i", "lo")  # no peer can tell it again
    assert boot_and_find_data() == paths
    assert removed.orca("token", "create").code == 7
    assert not removed.container_ids()

    removed.network.unblock()
    removed.kill()
    shutil.rmtree(removed.data)
    cluster.hosts.append(cluster.hosts.pop(0))  # joins go through the first host
    cluster.join([removed])
    writers["named"].check()
    cluster.assert_blocked("storage/bind")
