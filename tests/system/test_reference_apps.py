"""WordPress, Django and Isso with visitors and a neighbour, through releases, failovers and restores."""

import contextlib
import os
import secrets
import subprocess

import pytest

from tests.support.apps.failover import (
    cut_power_after_last_writes,
    damage_pool,
    failover_view,
    full_pool,
    make_owner,
    measure_outage_s,
    restart_daemon,
    set_failover,
    wait_for_alert,
    wait_for_protection,
)
from tests.support.apps.images import push_app_images
from tests.support.apps.neighbour import Neighbour
from tests.support.apps.previews import preview_without_files, rehearse_in_preview
from tests.support.apps.renames import rename_take_down_and_restore
from tests.support.apps.restores import destroy_a_column_and_restore, lose_posts_and_restore_through_a_power_cut
from tests.support.apps.sites import PASSWORD_MARK, Blog, Comments, Docs, for_each, visited
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.support.http_client import request
from tests.support.lengths import first_only

pytestmark = pytest.mark.steps
ORIGINALS = {"blog": {"ibdata1", "wp-config.php"}, "comments": {"comments.db"}, "docs": {"PG_VERSION", "appendonlydir"}}
"""Some files at the top of each project's volumes."""


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        push_app_images(running.registry)
        yield running


@pytest.fixture(scope="module")
def neighbour(cluster):
    return Neighbour(cluster).deploy()


@pytest.fixture(scope="module")
def sites(cluster, neighbour):
    return [Docs(cluster), Blog(cluster), Comments(cluster)]


@pytest.fixture(scope="module")
def docs(sites):
    return sites[0]


@pytest.fixture(scope="module")
def traffic(cluster):
    with contextlib.ExitStack() as clients:
        yield clients


def django_containers(docs):
    return {replica.container["Id"] for service in ("web", "api", "worker") for replica in docs.replicas(service)}


def test_apps_deploy_unedited(cluster, sites, docs, traffic):
    for_each(sites, lambda site: site.install())
    for site in sites:
        traffic.enter_context(site.visitors)
    for_each(sites, lambda site: site.check(1))


def test_deploying_unchanged_files_replaces_nothing(cluster, sites):
    before = cluster.container_starts()
    for_each(sites, lambda site: site.shell("orca deploy").good())
    assert cluster.container_starts() == before


def test_update_loses_no_write_and_fails_no_stateless_request(cluster, sites, docs):
    def update(site):
        site.prepare(2)
        site.shell("orca plan; orca deploy").good()
        site.check(2)

    with docs.api_clients, docs.api_clients.without_errors():
        for_each(sites, update)


def test_failed_migration_replaces_no_container(cluster, docs):
    before = django_containers(docs)
    docs.prepare(3, is_broken=True)
    with docs.api_clients, docs.api_clients.without_errors(), docs.visitors.without_errors():
        failed = docs.shell("orca deploy")
        assert (failed.code, "no_such_table" in failed.err) == (1, True), failed
        docs.check(2)
    assert django_containers(docs) == before


def test_release_that_does_not_start_is_rolled_back_whole(cluster, sites, docs):
    def fail(site):
        site.prepare(3, is_broken=site is not docs)
        if site is docs:  # the migration and the worker succeed, but gunicorn exits; `web` has `auto_rollback`
            site.edit("config/wsgi.py", "application =", "app =")
        failed = site.shell("orca deploy")
        assert failed.code == 1, failed
        if site is not docs:
            site.shell(f"orca rollback {site.name}").good()
            site.prepare(2)
        site.check(2)

    with docs.api_clients, docs.api_clients.without_errors():
        for_each(sites, fail)


def test_rollback_of_a_project_undoes_a_release_that_succeeded(cluster, docs):
    docs.edit("config/wsgi.py", "app =", "application =")
    with docs.api_clients, docs.api_clients.without_errors():
        docs.shell("orca deploy").good()
        docs.check(3)
        cluster.hosts[2].terminal.orca("rollback", "docs").good()
        docs.check(2)
    docs.edit("config/settings.py", "RELEASE = 3", "RELEASE = 2")
    docs.host.path("docs/files/migrations/0003_column.py").unlink()


def test_second_replica_has_every_upload(cluster, docs):
    docs.shell("orca scale docs/web=2").good()
    uploads, replicas = set(docs.visitors.acknowledged), docs.replicas("web")
    assert len(replicas) == 2
    for replica in replicas:
        assert uploads <= set(replica.host.docker("exec", replica.container["Id"], "ls", "media").split())


def test_backup_under_writes_passes_the_check_of_every_database(cluster, sites):
    host = cluster.hosts[0]
    cluster.create_recovery_key()
    host.path("/srv/restic").mkdir()
    manual = ("--every", "0", "--verify-every", "0", "--exclude", "docs/[mp]*", "--no-start", "comments/isso")
    host.orca("backup", "repository", "/srv/restic", *manual).good()
    _, blog, comments = sites
    with blog.visitors.without_errors(), comments.visitors.without_errors():
        parts = host.json("backup", "now")["made"]["parts"]
    assert {part["method"] for part in parts if part["kind"] == "volume"} == {"snapshot"}
    checks = {"blog/db": "CHECK TABLE", "comments/isso": "integrity_check", "docs/redis": "redis-check"}
    for service, check in checks.items():
        (trial,) = host.json("backup", "verify", service)["verifications"]
        assert (f"passed {check}" in trial["note"], "not checked" in trial["note"]) == (True, False), trial
    host.orca("backup", "repository", "off").good()


def test_dump_through_run_brings_back_deleted_data(cluster, sites, traffic):
    def dump_and_reload(site):
        site.shell(f"{site.DUMP} >../{site.name}.dump; {site.ERASE}").good()
        assert site.stored().isdisjoint(site.visitors.acknowledged)
        site.shell(f"({site.RELOAD}) <../{site.name}.dump").good()
        site.check_stored()

    traffic.close()
    for_each(sites, dump_and_reload)


def test_createsuperuser_asks_at_a_terminal(cluster, docs):
    command = docs.host.inside("timeout", "--foreground", str(WAIT_S), "orca", "run", "docs/web", "--")
    replies = {b"Username": b"admin", b"Email": b"", b"Password:": b"not shown 42", b"(again):": b"not shown 42"}
    keyboard, terminal = os.openpty()
    streams, screen = dict.fromkeys(("stdin", "stdout", "stderr"), terminal), b""
    with (
        os.fdopen(keyboard, "r+b", buffering=0) as user,
        subprocess.Popen([*command, "python3", "manage.py", "createsuperuser"], **streams) as process,
    ):
        os.close(terminal)
        for prompt, reply in replies.items():
            while prompt not in screen:
                screen += user.read(4096)
            user.write(reply + b"\r")
    assert (process.returncode, b"not shown" in screen) == (0, False), screen
    (database,) = docs.replicas("db")
    query = ("psql", "-U", "docs", "-Atc", "select username from auth_user where is_superuser")
    assert database.host.docker("exec", database.container["Id"], *query).split() == ["admin"]


def test_no_password_is_shown_or_stored(cluster, sites, docs):
    docs.shell("sed -i '/SECRET_KEY/s/$/x/' .env; orca plan; orca plan --json").good()
    docs.edit(".env", "(SECRET_KEY=.*)x", r"\1")
    for command in ("status", "ps", "events", "audit", "alerts", "history docs/web", "logs docs", "logs blog/"):
        docs.shell(f"orca {command}").good()
    host = cluster.hosts[0]
    viewer = host.json("token", "create", "--api", "reader", "--role", "viewer")["token"]
    for service in host.ask("/v1/services")["services"]:
        for page in ("", "/history", "/export"):
            url = f"http://127.0.0.1:6880/v1/services/{service['id']}{page}"
            response = request(host.network, "GET", url, headers={"authorization": f"Bearer {viewer}"})
            assert (response.status, PASSWORD_MARK in response.text) == (200, False), (url, response)
    for host in cluster.hosts:
        assert host.run("grep", "-rlF", "--devices=skip", PASSWORD_MARK, str(host.data)).out == ""


def test_apps_return_with_their_data_after_every_host_loses_power(cluster, sites):
    def recover(site):
        wait_for(lambda: site.write(cluster.hosts[0], "back")[1], f"{site.name} takes writes")
        assert site.releases() == {2}
        site.check_stored()
        site.check_integrity()

    for host in cluster.hosts:
        host.disk.sync()  # the apps do not sync their uploads
        host.cut_power()
    cluster.power_on(*cluster.hosts)
    for_each(sites, recover)


# Failover


def ownerships(sites):
    return {site.name: (wait_for_protection(site).name, failover_view(site)["epoch"]) for site in sites}


def files_set_aside(site):
    """Return the names at the top of the project's copies that are set aside."""
    hosts, names = {host.name: host for host in site.cluster.hosts}, set()
    for volume in site.cluster.live[0].ask("/v1/volumes")["volumes"]:
        for copy in volume["leftovers"] if volume["project"] == site.name else ():
            names.update(hosts[copy["node_name"]].run("ls", copy["path"]).good().out.split())
    return names


def test_failover_line_keeps_the_data_and_sets_the_original_aside(cluster, sites, traffic):
    def turn_on(site):
        set_failover(site)
        site.shell("orca deploy").good()
        wait_for_protection(site)
        # An original is set aside only after the entry that puts its volume into the pool.
        wait_for(lambda: ORIGINALS[site.name] <= files_set_aside(site), f"the originals of {site.name} are set aside")

    traffic.close()
    with visited(sites):
        for_each(sites, turn_on)


@pytest.mark.parametrize("bystander", first_only(["comments", "blog", "docs"]))
def test_failover_after_a_power_cut_loses_no_acknowledged_write(cluster, sites, neighbour, bystander):
    """Two apps lose their owner. The third only loses a standby, and must stay where it is."""
    host = wait_for_protection(next(site for site in sites if site.name != bystander))
    elsewhere = cluster.others(host)[0]
    for_each(sites, lambda site: make_owner(site, elsewhere if site.name == bystander else host))
    before = ownerships(sites)

    with visited(sites):
        cut_at = cut_power_after_last_writes(cluster, host, sites)
        outages_s = for_each(sites, lambda site: measure_outage_s(site, cut_at))
        for site, outage_s in zip(sites, outages_s, strict=True):
            print(f"{site.name}, owned by {before[site.name][0]}: served after {outage_s:.1f} s")  # noqa: T201
        for_each(sites, lambda site: site.check_stored())
        neighbour.check()
        cluster.power_on(host)
        after = ownerships(sites)

    for name, (owner, _) in before.items():
        assert after[name][0] != owner if owner == host.name else after[name] == before[name], (before, after)
    neighbour.check()


def test_failover_without_holding_loses_an_acknowledged_write(cluster, sites):
    """This shows that the previous test can fail."""
    _, _, comments = sites
    comments.edit("compose.yaml", "      domain:", "      ingress: { hold: [] }\n      domain:")
    comments.shell("orca deploy").good()
    comments.edit("compose.yaml", "      ingress: .*\n", "")
    owner, held = wait_for_protection(comments), set(comments.visitors.acknowledged)
    assert comments.visitors.write_once(owner)

    measure_outage_s(comments, cut_power_after_last_writes(cluster, owner, [comments]))

    lost = comments.lost_writes()
    assert lost
    assert lost.isdisjoint(held)
    comments.visitors.rewind([row for row in comments.visitors.acknowledged if row not in lost])
    cluster.power_on(owner)
    comments.shell("orca deploy").good()


def test_failover_projects_switch_over_in_a_drain(cluster, sites, docs):
    ownerships(sites)
    host = wait_for_protection(docs)
    with visited(sites):
        cluster.orca("drain", host.name)
        assert host.container_ids() == []
        takeover = failover_view(docs)["takeover"]
        assert (takeover["source"], takeover["is_planned"]) == (host.name, True)
        cluster.orca("undrain", host.name)


def test_failover_after_a_release_and_a_shutdown_runs_that_release(cluster, sites, docs):
    """The release brings a migration, a built image and a pulled one to hosts that did not deploy it."""

    def update(site):
        for release in (3, 4):  # Django's database already has the migration of release 3
            site.prepare(release)
        site.shell("orca deploy").good()

    with visited(sites):
        for_each(sites, update)
        ownerships(sites)
        host = wait_for_protection(docs)
        host.shut_down()
        takeover = failover_view(docs)["takeover"]
        assert (takeover["source"], takeover["is_planned"]) == (host.name, True)
        docs.visitors.wait_for_writes()
        cluster.power_on(host)
        ownerships(sites)
    assert for_each(sites, lambda site: site.releases()) == [{4}] * len(sites)


def test_failover_projects_stay_when_the_owners_daemon_restarts(cluster, sites, docs):
    before, containers = ownerships(sites), cluster.container_starts()
    with visited(sites):
        restart_daemon(wait_for_protection(docs))
    assert (ownerships(sites), cluster.container_starts()) == (before, containers)


def test_backup_of_a_pool_has_all_its_volumes_from_one_instant(cluster, sites):
    _, blog, _ = sites
    host = cluster.hosts[0]
    host.path("/srv/pooled").mkdir()
    manual = ("--every", "0", "--verify-every", "0", "--exclude", "docs/*", "--exclude", "comments/*")
    host.orca("backup", "repository", "/srv/pooled", *manual).good()
    with blog.visitors, blog.visitors.without_errors():
        parts = [part for part in host.json("backup", "now")["made"]["parts"] if part["kind"] == "volume"]
    assert [(part["method"], part["until_ms"]) for part in parts] == [("snapshot", parts[0]["until_ms"])] * 3
    (trial,) = host.json("backup", "verify", "blog/db")["verifications"]
    assert "passed CHECK TABLE" in trial["note"], trial
    host.orca("backup", "repository", "off").good()


def test_restore_brings_back_a_column_that_a_migration_destroyed_and_is_undone(cluster, sites, docs):
    destroy_a_column_and_restore(docs)
    docs.check_integrity()


def test_preview_migrates_a_copy_of_production_and_expires(cluster, sites, docs):
    with docs.visitors:
        rehearse_in_preview(docs)


def test_restore_brings_back_posts_and_uploads_through_a_power_cut_and_is_undone(cluster, sites):
    _, blog, _ = sites
    lose_posts_and_restore_through_a_power_cut(blog)
    blog.check_integrity()


def test_preview_from_the_dashboard_changes_only_its_own_data(cluster, sites, docs):
    preview_without_files(docs)


def test_restore_brings_back_a_renamed_service_and_a_project_that_was_taken_down(cluster):
    rename_take_down_and_restore(cluster)


def test_failover_pool_that_is_full_raises_an_alert_and_loses_nothing(cluster, sites, docs):
    host = wait_for_protection(docs)
    with visited(sites):
        with full_pool(host):
            wait_for_alert(cluster, host, "pool is full")
        ownerships(sites)


def test_failover_standby_that_is_damaged_raises_an_alert_and_is_repaired(cluster, sites):
    _, _, comments = sites
    set_failover(comments, "x-orca: { failover: { verify_every: 5s } }")
    comments.shell("orca deploy").good()
    standby, block = cluster.others(wait_for_protection(comments))[0], secrets.token_hex(2048)
    comments.execute("isso", f"printf {block} >/db/block")
    with visited([comments]):
        copies = f"cat {standby.pool_file.parent}/mnt/comments-*/snapshots/*/*/block"
        wait_for(lambda: block in standby.run("sh", "-c", copies).out, f"{standby.name} has the block")
        standby.run("sync", "--file-system", str(standby.pool_file.with_name("mnt"))).good()
        damage_pool(standby, block.encode())
        wait_for_alert(cluster, standby, "damaged")
        wait_for_protection(comments)
        cluster.orca("switchover", "comments", "--to", standby.name)
        assert wait_for_protection(comments) is standby
    assert comments.execute("isso", "cat /db/block") == block


def test_failover_volume_that_docker_has_emptied_blocks_its_service_until_it_is_restored(cluster, sites):
    _, blog, _ = sites
    owner = wait_for_protection(blog)
    cluster.orca("stop", "blog/wordpress")
    owner.orca("backup", "volume", "blog/wordpress", "/srv/site.age").good()
    clone = f"test -d {owner.pool_file.parent}/mnt/blog-*/unused/wordpress"
    wait_for(lambda: owner.run("sh", "-c", clone).code == 0, "the unused volume has its clone")

    owner.docker("container", "prune", "--force")
    owner.run("docker", "volume", "rm", "orca-blog-wordpress")  # it deletes the files, and then fails at the mount

    refused = owner.orca("start", "blog/wordpress")
    assert (refused.code, "it was emptied" in refused.err) == (1, True), refused
    owner.orca("backup", "restore", "/srv/site.age", "blog/wordpress", "--yes").good()
    cluster.orca("start", "blog/wordpress")
    cluster.orca("stop", "blog/wordpress")
    owner.orca("backup", "restore", "/srv/site.age", "blog/wordpress", "--overwrite", "--yes").good()
    cluster.orca("start", "blog/wordpress")
    blog.check_stored()


def test_failover_turned_off_keeps_the_data(cluster, sites):
    def turn_off(site):
        set_failover(site, "")
        assert "ends the failover" in site.shell("orca deploy").err
        site.shell("orca deploy --yes").good()
        wait_for(lambda: not failover_view(site).get("volumes"), f"the volumes of {site.name} have left the pool")
        assert site.shell(f"orca --json restore {site.name} --list").good().json()["snapshots"]

    with visited(sites):
        for_each(sites, turn_off)
    for host in cluster.hosts:
        assert set(host.run("findmnt", "-rn", "-t", "btrfs", "-o", "FSROOT").out.split()) <= {"/"}
