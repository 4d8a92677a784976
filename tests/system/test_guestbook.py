"""The guestbook example, from its first deploy to the loss of every host, with a client writing throughout."""

from types import SimpleNamespace

import pytest

from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.writer import Writer
from tests.support.lengths import first_only
from tests.system.guestbook import APP, CACHE, DB, DOMAIN, WEB, Guestbook

pytestmark = pytest.mark.steps
MIGRATION = f"{APP}-before"


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True) as running:
        yield running


@pytest.fixture(scope="module")
def site(cluster):
    with Writer(cluster, DOMAIN, DB, cluster.hosts) as writer:
        yield Guestbook(cluster, writer)


@pytest.fixture(scope="module")
def backup(cluster, site):
    """Backups of the database and the cluster, made before the first step that needs them."""
    cluster.create_recovery_key()
    cluster.orca("stop", DB)
    volume = cluster.back_up("volume", "guestbook/db-data")
    rows = list(site.writer.acknowledged)
    cluster.orca("start", DB)
    return SimpleNamespace(volume=volume, rows=rows, cluster=cluster.back_up("create"))


def digests(cluster, service):
    """Return the image digests in the service's history, newest first."""
    return [revision["image_digest"] for revision in cluster.orca("history", service, "--json").json()["revisions"]]


def test_example_deploys_unedited(cluster, site):
    assert site.deploy(cluster.hosts[0]) == {WEB, APP, MIGRATION, DB, CACHE}
    site.check()
    assert not any(host.path(cluster.workstation.project).exists() for host in cluster.hosts)


def test_nginx_conf_edit_rolls_out(cluster, site):
    site.site_header = "edited"
    with site.writer.without_errors():
        assert site.deploy(cluster.hosts[0]) == {WEB}
        site.check()


def test_git_push_to_another_host_rolls_out_source_and_config(cluster, site):
    host = cluster.hosts[1].terminal
    site.version, site.site_header = "3", "pushed"
    site.check_out(host)
    host.run("sh", "-ec", "git init -b main; git add .; git commit -m 'Release version 3'").good()
    with site.writer.without_errors():
        host.run("git", "push", "orca::guestbook", "main").good()
        site.check()


def test_rollback_restores_the_previous_image_and_config(cluster, site):
    site.version, site.site_header = "1", "edited"
    with site.writer.without_errors():
        for service in (APP, WEB):
            cluster.hosts[2].terminal.orca("rollback", service).good()
        site.check()
    current, pushed, previous, *_ = digests(cluster, APP)
    assert current == previous != pushed


def test_renamed_database_never_runs_beside_the_old_one(cluster, site):
    host = cluster.hosts[0].terminal
    site.check_out(host)
    host.edit("compose.yaml", "  db:\n", "  database:\n    networks: { default: { aliases: [db] } }\n")
    host.edit("compose.yaml", "db: { condition", "database: { condition")
    assert f"orca rm {DB}" in host.orca("deploy", ".").err
    host.orca("deploy", ".", "--prune").good()
    site.writer.database = "guestbook/database"
    renamed = site.writer.check()
    assert "database system was shut down at" in renamed.host.run("docker", "logs", renamed.container["Id"]).err

    cluster.orca("rm", "guestbook/database", "--yes", "--detach")
    site.writer.database = DB
    site.deploy(cluster.hosts[0])
    site.check()


def test_database_updates_to_a_new_image_under_the_same_tag(cluster, site):
    site.database_build = "2"
    digest = cluster.registry.push("postgres:15", build="2")
    assert site.deploy(cluster.hosts[0]) == {DB}
    site.check()
    assert digests(cluster, DB)[0].endswith(digest)


def test_drain_moves_everything_but_the_database(cluster, site):
    database_host = site.database_host
    app_host = next(replica.host for replica in cluster.replicas(APP) if replica.host is not database_host)
    with site.writer.without_errors():
        cluster.orca("drain", app_host.name)
        site.check()
        assert not app_host.containers()
        cluster.orca("undrain", app_host.name)

        cluster.orca("drain", database_host.name, "--detach")
        wait_for(lambda: len(database_host.containers()) == 1, "only one container is left")
        site.check()
        assert site.database_host is database_host
        cluster.orca("undrain", database_host.name)


@pytest.mark.parametrize("index", first_only(range(3)))
def test_daemon_restart_keeps_the_database_running(cluster, site, index):
    """The first round restarts the daemon on the database's own host."""
    (before,) = cluster.replicas(DB)
    host = [before.host, *cluster.others(before.host)][index]
    host.stop_daemon()
    host.spawn("up")
    cluster.wait_for_members()
    site.check()
    (after,) = cluster.replicas(DB)
    assert after.container["State"]["StartedAt"] == before.container["State"]["StartedAt"]


def test_built_image_survives_a_power_cut_of_its_builder_and_the_database_waits(cluster, site):
    builder = site.database_host
    site.version = "4"
    site.check_out(builder.terminal)
    # The other hosts stay cordoned until the cut, or Orca would spread the replicas over them again.
    with cluster.placing_on(builder):
        deployed = builder.terminal.orca("deploy", ".").good()
        replicas = cluster.ready_replicas(APP)
        assert {replica.host.name for replica in replicas} == {builder.name}
        is_told_to_keep_builder = "has not reached a second node yet" in deployed.out + deployed.err
        if is_told_to_keep_builder:
            image, others = replicas[0].container["Image"], cluster.others(builder)
            wait_for(lambda: any(image in one.docker("images", "-q", "--no-trunc") for one in others), "it is copied")
        builder.cut_power()
        cluster.wait_for_members()
    site.check_app()
    assert not cluster.replicas(DB)
    cluster.power_on(builder)
    site.check()


@pytest.mark.usefixtures("backup")
def test_database_resumes_after_a_backup(site):
    site.check()


def test_losing_the_database_host_blocks_the_database(cluster, site):
    lost = site.database_host
    lost.cut_power()
    cluster.wait_for_members()
    removal = cluster.orca("nodes", "rm", lost.name, "--force")
    assert "db-data" in removal.out + removal.err
    site.check_app()
    cluster.assert_blocked(DB)


def test_volume_backup_restores_to_another_host(cluster, site, backup):
    site.writer.rewind(backup.rows)
    cluster.restore_volume(backup.volume, cluster.live[-1])
    site.check()
    assert site.database_host is cluster.live[-1]


def test_backups_restore_the_site_after_every_host_is_lost(cluster, site, backup):
    cluster.rebuild(backup.cluster, count=2)
    cluster.assert_blocked(DB)
    site.writer.rewind(backup.rows)
    cluster.restore_volume(backup.volume, cluster.live[-1])
    site.deploy(cluster.live[0])  # backups contain no images, so the app is rebuilt from source
    site.check()
