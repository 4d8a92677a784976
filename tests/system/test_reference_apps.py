"""WordPress, Django and Isso on three hosts, with visitors, through releases and then through failovers."""

import contextlib
import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.apps.images import push_app_images
from tests.support.apps.sites import PASSWORD_MARK, Blog, Comments, Docs
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.support.http_client import request

pytestmark = pytest.mark.steps


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        push_app_images(running.registry)
        yield running


@pytest.fixture(scope="module")
def sites(cluster):
    return [kind(cluster, host) for kind, host in zip((Docs, Blog, Comments), cluster.hosts, strict=True)]


@pytest.fixture(scope="module")
def docs(sites):
    return sites[0]


@pytest.fixture(scope="module")
def traffic(cluster):
    with contextlib.ExitStack() as clients:
        yield clients


def for_each(sites, step):
    """Run a step on all sites at once, since it mostly waits."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(step, sites))


def django_containers(docs):
    return {replica.container["Id"] for service in ("web", "api", "worker") for replica in docs.replicas(service)}


def test_apps_deploy_unedited(cluster, sites, docs, traffic):
    for_each(sites, lambda site: site.install())
    for clients in (docs.api_clients, *(site.visitors for site in sites)):
        traffic.enter_context(clients)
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

    with docs.api_clients.without_errors():
        for_each(sites, update)


def test_failed_migration_replaces_no_container(cluster, docs):
    before = django_containers(docs)
    docs.prepare(3, is_broken=True)
    with docs.api_clients.without_errors(), docs.visitors.without_errors():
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
        site.check(2)

    with docs.api_clients.without_errors():
        for_each(sites, fail)


def test_rollback_of_a_project_undoes_a_release_that_succeeded(cluster, docs):
    docs.edit("config/wsgi.py", "app =", "application =")
    with docs.api_clients.without_errors():
        docs.shell("orca deploy").good()
        docs.check(3)
        cluster.hosts[2].orca("rollback", "docs").good()
        docs.check(2)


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
    for command in ("status", "ps", "events", "audit", "alerts", "history docs/web", "logs docs", "logs blog/"):
        docs.shell(f"orca {command}").good()
    host = docs.host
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
