"""An all-stop upgrade from the first release, which protects neither images nor data, with clients writing throughout.

The databases all run on the first host, without constraints or cordons: only their data can keep them there, and that
host starts last. A fourth host is lost for good during the upgrade. This is the scenario on Docker 20.10.
"""

from collections import Counter
from types import SimpleNamespace

import pytest

from tests.support.hosts.all_stop_upgrade import assert_containers_stay, start_upgraded, wait_for_upgrade
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.databases import (
    DATABASES,
    MOUNTS,
    check_databases,
    deploy,
    deploy_apps,
    deploy_databases,
    replaced_stop_first,
    running_writers,
)
from tests.support.hosts.engines import old_docker
from tests.support.hosts.releases import FIRST_RELEASE, export_commit
from tests.support.hosts.writer import assert_stored

pytestmark = pytest.mark.steps
WEB, NAMED = "storage/web", "storage/named"
NGINX = {
    "image": "nginx:stable",
    "restart": "always",
    "expose": ["80"],
    "volumes": ["./config:/etc/nginx:ro"],
    "labels": {"orca.health": "/"},
    "deploy": {"replicas": 2},
}
REDIS = {"image": "redis:7", "restart": "always"}
ON_EVERY_HOST = {**REDIS, "tmpfs": "/data", "deploy": {"replicas": 3, "placement": {"max_replicas_per_node": 1}}}
UNTOUCHED = {"untouched-declared": REDIS, "untouched-bind": {**REDIS, "volumes": ["./redis:/data"]}}
"""Never restarted or redeployed, so the upgrade alone must protect them."""
LOST = {
    "lost-declared": REDIS,
    "lost-bind": {**REDIS, "volumes": ["./lost:/data"]},
    "lost-named": {**REDIS, "volumes": ["lost-data:/data"]},
}
"""These run on the host that is lost."""


@pytest.fixture(scope="module")
def cluster():
    """That release cannot reach a node over SSH, so the commands run on the servers."""
    release = export_commit(FIRST_RELEASE)
    engines = [old_docker()] * 4
    with running_cluster(engines, size=3, release=release, has_registry=True, has_workstation=False) as running:
        yield running


@pytest.fixture(scope="module")
def writers(cluster):
    with running_writers(cluster, cluster.hosts[2]) as running:
        yield running


@pytest.fixture(scope="module")
def old_backup(cluster, writers):
    cluster.create_recovery_key()
    cluster.orca("stop", NAMED)
    volume = cluster.back_up("volume", "storage/db-data")
    rows = list(writers["named"].acknowledged)
    cluster.orca("start", NAMED)
    return SimpleNamespace(volume=volume, rows=rows, cluster=cluster.back_up("create"))


def write_config(host, text):
    host.path("config").mkdir(exist_ok=True)
    host.path("config/nginx.conf").write_text(f"events {{}} http {{ server {{ return 200 {text}; }} }}\n")


def served_by_nginx(cluster):
    return {replica.get(80, "/").text for replica in cluster.ready_replicas(WEB)}


def check_events_are_listed_once(host):
    """Assert that `host` shows each event of a Raft entry once, whichever releases recorded it."""

    def has_merged_all():
        reply = host.get("/v1/events?everywhere=1&limit=1000")
        events = [one for one in reply.get("events", ()) if one.get("log_index")]
        counts = Counter((one["log_index"], one["kind"], one.get("service"), one.get("allocation")) for one in events)
        repeated = [key for key, count in counts.items() if count > 1]
        assert not repeated, f"{host.name} lists events more than once: {repeated}"
        return events and not reply.get("silent")

    wait_for(has_merged_all, f"{host.name} lists the events of every node")


def test_old_release_runs_every_kind_of_storage(cluster):
    first = cluster.hosts[0]
    for host in cluster.live:  # the old release neither creates nor ships bind sources
        host.path("pg").mkdir()
        host.path("redis").mkdir()
        host.path("lost").mkdir()
        write_config(host, "original")
    with cluster.placing_on(first):
        deploy_databases(first, update=0)
        deploy(first, UNTOUCHED)
    assert {replica.host.name for replica in cluster.replicas()} == {first.name}


def test_old_release_runs_built_images_and_a_config_bind(cluster, writers):
    deploy_apps(cluster.hosts[2])
    deploy(cluster.hosts[0], {"web": NGINX})
    check_databases(writers, update=0)
    assert served_by_nginx(cluster) == {"original"}
    assert "image_digest" not in cluster.orca("history", WEB, "--json").json()["revisions"][0]


@pytest.mark.usefixtures("old_backup")
def test_backups_are_made_and_a_tag_moves_before_the_upgrade(cluster, writers):
    cluster.registry.push("nginx:stable", build="2")
    for host in cluster.live:
        host.docker("pull", "nginx:stable")
    check_databases(writers, update=0)


def test_fourth_node_gets_data_of_its_own(cluster):
    """It joins last, so that it is not a voter."""
    fourth = cluster.hosts[3]
    cluster.provision([fourth], export_commit(FIRST_RELEASE))
    fourth.path("lost").mkdir()
    cluster.join([fourth])
    with cluster.placing_on(fourth):
        deploy(fourth, LOST, volumes={"lost-data": {}})
    assert len(fourth.containers()) == len(LOST)


def test_no_replica_leaves_the_nodes_that_have_yet_to_start(cluster):
    _, second, third, lost = cluster.hosts
    cluster.stop_daemons()
    lost.cut_power()
    before = cluster.container_starts()

    start_upgraded(second)
    start_upgraded(third)
    wait_for(lambda: second.get("/v1/status").get("leader"), "the two nodes have a leader")

    assert_containers_stay(cluster, before)


def test_removal_of_the_lost_node_stops_its_services(cluster):
    _, second, _, lost = cluster.hosts

    removal = second.orca("nodes", "rm", lost.name, "--force").good()

    for name in LOST:
        assert f"storage/{name} was stopped" in removal.out + removal.err


def test_last_node_finishes_the_upgrade_which_replaces_no_container(cluster, writers):
    first = cluster.hosts[0]
    before = cluster.container_starts()

    start_upgraded(first)
    cluster.wait_for_members()
    wait_for_upgrade(first)

    deploy(first, {"everywhere": ON_EVERY_HOST})
    assert len(cluster.ready_replicas("storage/everywhere")) == 3
    cluster.orca("rm", "--yes", "storage/everywhere")
    wait_for(lambda: not cluster.replicas("storage/everywhere"), "it is removed")
    for service in (WEB, *DATABASES, *(f"storage/app-{kind}" for kind in MOUNTS)):
        path = f"/v1/services/{service}/history"
        wait_for(lambda path=path: first.ask(path)["revisions"][0].get("image_digest"), f"{service} is pinned")
    check_databases(writers, update=0)
    assert served_by_nginx(cluster) == {"original"}
    assert cluster.container_starts() == before
    for host in cluster.live:
        check_events_are_listed_once(host)


def test_containers_of_the_old_release_reach_each_other_through_the_tunnel(cluster):
    (app,) = cluster.replicas("storage/app-named")
    query = "select inet_client_addr() << '10.48.0.0/12'"
    script = (
        "import os, psycopg2; cursor = psycopg2.connect(os.environ['DATABASE_URL']).cursor(); "
        f"cursor.execute({query!r}); print(cursor.fetchone()[0])"
    )
    wait_for(
        lambda: app.host.docker("exec", app.container["Id"], "python3", "-c", script).strip() == "True",
        "Postgres sees the app's cluster address",
    )


def test_old_service_keeps_its_image_although_the_tag_moved(cluster):
    cluster.orca("scale", f"{WEB}=3")
    cluster.orca("restart", "--fresh", WEB)
    assert [replica.env["IMAGE_BUILD"] for replica in cluster.ready_replicas(WEB)] == ["1"] * 3
    assert served_by_nginx(cluster) == {"original"}


def test_old_databases_restart_stop_first_with_their_data(cluster, writers):
    with replaced_stop_first(cluster):
        for service in DATABASES:
            cluster.orca("restart", "--fresh", service)
        check_databases(writers, update=0)


def test_old_databases_update_stop_first_with_their_data(cluster, writers):
    with replaced_stop_first(cluster):
        deploy_databases(cluster.hosts[1], update=1)
        check_databases(writers, update=1)


def test_edit_to_an_old_config_bind_reaches_every_host(cluster):
    write_config(cluster.hosts[0], "edited")
    deploy(cluster.hosts[0], {"web": NGINX})
    assert served_by_nginx(cluster) == {"edited"}


def test_old_databases_are_blocked_when_their_node_is_removed(cluster):
    cluster.hosts[0].cut_power()
    cluster.wait_for_members()
    removal = cluster.orca("nodes", "rm", cluster.hosts[0].name, "--force")
    for service in (*DATABASES, *(f"storage/{name}" for name in UNTOUCHED)):
        assert service in removal.out + removal.err
        cluster.assert_blocked(service)


def test_accepting_empty_storage_starts_only_that_database(cluster, writers):
    writers["declared"].rewind([])
    cluster.orca("start", "storage/declared", "--accept-empty")
    writers["declared"].check()
    for kind in ("named", "anonymous", "bind"):
        cluster.assert_blocked(f"storage/{kind}")


def test_old_volume_backup_restores(cluster, writers, old_backup):
    writers["named"].rewind(old_backup.rows)
    cluster.restore_volume(old_backup.volume, cluster.hosts[2])
    assert writers["named"].check().host is cluster.hosts[2]


def test_old_cluster_backup_restores(cluster, old_backup):
    cluster.rebuild(old_backup.cluster, count=1)
    cluster.assert_blocked(NAMED)
    cluster.restore_volume(old_backup.volume, cluster.hosts[0])
    (replica,) = cluster.ready_replicas(NAMED)
    assert replica.env["UPDATE"] == "0"
    assert_stored(replica, old_backup.rows)
    for kind in ("anonymous", "bind"):  # the old release did not record image-declared volumes
        cluster.assert_blocked(f"storage/{kind}")
