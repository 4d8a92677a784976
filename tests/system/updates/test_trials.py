"""WordPress, Django and Isso get good and bad releases on three hosts, while visitors write."""

import contextlib
import select
import tarfile
from pathlib import Path

import pytest

from tests.support.apps.failover import set_failover, wait_for_protection
from tests.support.apps.images import IMAGES, push_app_image, push_app_images
from tests.support.apps.sites import PASSWORD_MARK, Blog, Comments, Docs, for_each
from tests.support.apps.updates import (
    DOWNTIME_S,
    FAILS_IN_PRODUCTION,
    IN_PRODUCTION,
    begin_update,
    build_of,
    follow_tags,
    latest_update,
    layer_of,
    push_isso,
    wait_for_end,
    wait_for_no_preview,
)
from tests.support.hosts import postgres_image
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.host import WAIT_S
from tests.support.hosts.image_layers import image_layers
from tests.support.hosts.registry import PATH

pytestmark = pytest.mark.steps
SETTING = "x-orca: { failover: true, updates: { wait: 0s } }"
POSTGRES_18 = Path("/usr/local/lib/orca-tests/postgres-18")
DAMAGING_MIGRATION = """import os
if os.environ["ORCA_SERVICE"].startswith("docs/"):
    Migration.atomic = False
    Migration.operations += [migrations.RunSQL("delete from files_document"), migrations.RunSQL("select 1 / 0")]
"""


def push_postgres(cluster, *layers, env=(), **settings):
    """Move the tag of Postgres. Like the official image, this one has a locale whose collation has a version."""
    base, servers = (path.read_bytes() for path in image_layers()[:2])
    locale = layer_of(links={"usr/lib/locale/en_US.utf8": "C.utf8"})
    variables = (PATH, *postgres_image.SETTINGS["Env"], "LANG=en_US.utf8", *env)
    settings["Env"] = list({variable.partition("=")[0]: variable for variable in variables}.values())
    layers = [base, servers, postgres_image.entrypoint_layer(base), locale, *layers]
    cluster.registry.push_layers("postgres:15", postgres_image.SETTINGS | settings, layers)


def push_wordpress(cluster, build, *options):
    settings = IMAGES["wordpress:6"]
    changes = {"Env": [*settings["Env"], f"IMAGE_BUILD={build}"], "Cmd": [*settings["Cmd"], *options]}
    check = {"Test": ["CMD", "php", "-r", "exit(fsockopen('localhost', 80) ? 0 : 1);"], "Interval": 2 * 10**9}
    push_app_image(cluster.registry, "wordpress:6", "wordpress:6.1", Healthcheck=check, **changes)


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()] * 3, has_registry=True, has_disks=True) as running:
        push_app_images(running.registry)
        push_postgres(running)
        yield running


@pytest.fixture(scope="module")
def sites(cluster):
    sites = [Docs(cluster), Blog(cluster), Comments(cluster)]
    return {site.name: site for site in sites}


@contextlib.contextmanager
def no_failed_request(site):
    """Write during the block. Then assert that no request has failed, no row is missing, and no preview is left."""
    with site.visitors, site.visitors.without_errors():
        yield site
    site.check_stored()
    wait_for_no_preview(site.cluster)


@contextlib.contextmanager
def untouched(site):
    """Also assert that no container has restarted."""
    starts = site.cluster.container_starts()
    with no_failed_request(site):
        yield site
    assert site.cluster.container_starts() == starts


def test_apps_deploy_with_automatic_updates(sites):
    for site in sites.values():
        site.timeout_s = DOWNTIME_S
        set_failover(site, SETTING)
    for_each(sites.values(), lambda site: site.install())
    for_each(sites.values(), wait_for_protection)


def test_good_image_is_applied_while_clients_wait(cluster, sites):
    with no_failed_request(sites["blog"]) as blog:
        push_wordpress(cluster, 2)
        update = follow_tags(blog)

    assert update["phase"] == "done", update
    assert "1 of 1 pages respond as before; MariaDB or MySQL in db passes" in update["rehearsal"]
    assert blog.releases() == {2}
    blog.check_integrity()


def test_migration_that_fails_only_on_real_rows_is_refused(sites):
    with untouched(sites["docs"]) as docs:
        docs.prepare(2)
        docs.edit("files/migrations/0002_column.py", " text", " text not null")
        begin_update(docs, "orca deploy --rehearse --detach")
        update = wait_for_end(docs)

    assert update["phase"] == "refused", update
    assert "contains null values" in update["failure"]
    assert PASSWORD_MARK not in str(update)


def test_migration_that_fails_halfway_in_production_is_undone(sites):
    with no_failed_request(sites["docs"]) as docs:
        docs.prepare(2)
        docs.edit("files/migrations/0002_column.py", r"\Z", DAMAGING_MIGRATION)
        begin_update(docs, "orca deploy --rehearse --detach")
        update = wait_for_end(docs)

    assert update["phase"] == "undone", update
    assert docs.releases() == {1}
    assert "added_in_2" not in docs.execute("db", "pg_dump -s -U docs docs")


def test_corrected_migration_is_applied_and_the_worker_loses_no_task(sites):
    with no_failed_request(sites["docs"]) as docs:
        docs.prepare(2)
        begin_update(docs, "orca deploy --rehearse --detach --check / --check /admin/")
        update = wait_for_end(docs)

    assert update["phase"] == "done", update
    assert "Postgres in db passes" in update["rehearsal"]
    assert docs.releases() == {2}
    assert "added_in_2" in docs.execute("db", "pg_dump -s -U docs docs")
    wait_for(lambda: all(docs.request("/documents").json().values()), "the worker has measured every upload")


def test_image_that_erases_only_production_is_undone_and_not_retried(cluster, sites):
    with no_failed_request(sites["comments"]) as comments:
        push_isso(cluster, 2, FAILS_IN_PRODUCTION)
        update = follow_tags(comments)
        (image,) = comments.host.json("updates", "check", "comments")["images"]

    assert update["phase"] == "undone", update
    assert build_of(comments, "isso") is None
    assert image["state"] == "refused", image
    assert latest_update(comments) == update


def test_healthy_image_that_serves_500_is_refused(cluster, sites):
    with untouched(sites["blog"]) as blog:
        push_wordpress(cluster, 3, "-c", "php_admin_value auto_prepend_file /no/such/plugin.php")
        update = follow_tags(blog)

    assert update["phase"] == "refused", update
    assert "blog.test/ has status 500 instead of status 200" in update["failure"]


def test_image_that_mails_at_its_start_does_so_only_in_production_once_it_is_accepted(cluster, sites):
    with cluster.client.tcp_socket() as listener, no_failed_request(sites["comments"]) as comments:
        listener.bind((cluster.client.address, 25))
        listener.listen()
        mail = f"if {IN_PRODUCTION}; then echo production; else echo rehearsal; fi"
        send = f"bash -c 'cat >/dev/tcp/{cluster.client.address}/25'"
        push_isso(cluster, 3, f"until {mail} | {send}; do sleep 1; done 2>/dev/null &")
        update = follow_tags(comments)
        select.select([listener], [], [], WAIT_S)

        senders = []
        listener.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                with listener.accept()[0] as connection:
                    senders.append(connection.recv(100))

    assert update["phase"] == "done", update
    assert senders == [b"production\n"]


def test_crash_after_the_opening_alerts_and_restores_nothing(cluster, sites):
    comments = sites["comments"]
    with no_failed_request(comments):
        push_isso(cluster, 4, "test ! -e /db/crash || exit 1")
        update = follow_tags(comments)
    assert update["phase"] == "done", update

    comments.execute("isso", "touch /db/crash; (sleep 1; kill 1) >/dev/null 2>&1 &")
    wait_for(
        lambda: "orca restore comments --undo" in str(cluster.live[0].get("/v1/alerts")), "an alert has the way back"
    )
    comments.shell("orca run comments/isso -- rm /db/crash; orca restart comments/isso").good()

    assert (latest_update(comments), build_of(comments, "isso")) == (update, "4")
    comments.check_stored()


def responds(host, address):
    """Return whether Isso responds to a client on `host` at port 8091 of `address`."""
    fetch = "import sys, urllib.request; urllib.request.urlopen(sys.argv[1], timeout=60)"
    return host.run("python3", "-c", fetch, f"http://{address}:8091/?uri=/post").code == 0


def test_project_with_a_port_on_loopback_is_rehearsed_with_its_names_and_host_files(cluster, sites):
    comments = sites["comments"]
    for host in cluster.hosts:
        host.run("sh", "-ec", "mkdir /srv/keys; echo secret >/srv/keys/key").good()
    comments.edit("compose.yaml", "expose: .*", 'ports: ["127.0.0.1:8091:8080"]')
    comments.edit("compose.yaml", "- ./db:/db", "- ./db:/db\n      - /srv/keys:/keys:ro")
    comments.shell("orca deploy").good()
    owner = wait_for_protection(comments)

    def open_ports():
        return [(host, to) for host in cluster.hosts for to in ("127.0.0.1", owner.address) if responds(host, to)]

    assert open_ports() == [(owner, "127.0.0.1")]

    has_files = "grep -q secret /keys/key && ! touch /keys/new"
    has_name = 'test "$(getent hosts comments-isso-1 | cut -d " " -f 1)" = "$(getent hosts isso | cut -d " " -f 1)"'
    dies_first = "test $(cat /proc/self/oom_score_adj) = 1000"
    push_isso(cluster, 5, f"{IN_PRODUCTION} || {{ {has_files} && {has_name} && {dies_first}; }} || exit 1")
    with no_failed_request(comments):
        begin_update(comments, "orca updates check comments")
        while not latest_update(comments).get("ended_at_ms"):
            assert responds(owner, "127.0.0.1")

    assert latest_update(comments)["phase"] == "done", latest_update(comments)
    assert open_ports() == [(owner, "127.0.0.1")]
    assert owner.run("ls", "/srv/keys").out.split() == ["key"]


def push_another_major(cluster):
    path = PATH.replace("=", f"={POSTGRES_18}/bin:")
    push_postgres(cluster, layer_of(directories=[POSTGRES_18 / name for name in ("bin", "lib", "share")]), env=[path])


def push_another_collation(cluster):
    """Postgres takes the version of a collation from the C library."""
    with tarfile.open(image_layers()[0]) as base:
        entry = next(entry for entry in base if entry.name.endswith("/libc.so.6"))
        library = base.extractfile(entry).read()
    assert b" 2.36\0" in library
    push_postgres(cluster, layer_of({entry.name: library.replace(b" 2.36\0", b" 2.41\0")}))


def push_another_volume(cluster):
    push_postgres(cluster, env=["PGDATA=/var/lib/postgresql/15/docker"], Volumes={"/var/lib/postgresql": {}})


def push_another_data_directory(cluster):
    push_postgres(cluster, env=[f"PGDATA={postgres_image.PGDATA}/15"])


@pytest.mark.parametrize(
    ("push", "advice"),
    [
        (push_another_collation, "REINDEX"),
        (push_another_major, "pg_dumpall"),
        (push_another_data_directory, "PGDATA"),
        (push_another_volume, "PGDATA"),
    ],
)
def test_postgres_image_that_does_not_fit_the_data_is_refused(cluster, sites, push, advice):
    push(cluster)
    with untouched(sites["docs"]) as docs:
        update = follow_tags(docs)

    assert update["phase"] == "refused", update
    assert advice in update["failure"]
