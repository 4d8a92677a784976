"""Isso is updated on a single server that only keeps history. Its visitors use a published port.

The later steps update a small site whose releases treat their data in various ways.
"""

import contextlib
import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address

import pytest

from node.services.updates.limits import IDLE_S_MIN
from tests.support.apps.failover import set_failover
from tests.support.apps.images import push_app_image
from tests.support.apps.sites import Comments
from tests.support.apps.updates import (
    DOWNTIME_S,
    ERASE_COMMENTS,
    IN_PRODUCTION,
    Notes,
    build_of,
    latest_update,
    push_isso,
    wait_for_end,
    wait_for_no_preview,
)
from tests.support.browser import running_browser
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.network import entered
from tests.support.waiting import until
from tests.system.dashboard.page import Page

pytestmark = pytest.mark.steps


@pytest.fixture(scope="module")
def cluster():
    with running_cluster([current_docker()], has_registry=True, has_disks=True) as running:
        push_app_image(running.registry, "isso:0.14")
        yield running


@pytest.fixture(scope="module")
def site(cluster):
    site = Comments(cluster)
    site.port = 8081
    site.timeout_s = DOWNTIME_S
    site.edit("compose.yaml", r"x-orca:\n.*", 'ports: ["8081:8080"]')
    site.install()
    # Without a health check, the first deploy does not wait for the port.
    wait_for(lambda: site.request("/info").status == 200, "Isso listens")
    return site


@pytest.fixture(scope="module", autouse=True)
def notices(cluster):
    """Yield the titles of what the cluster's only channel has received."""
    with receiving_titles(cluster, 8025) as titles:
        cluster.orca("alerts", "notify", "add", "ops", f"json://{cluster.client.address}:8025/")
        yield titles


@contextlib.contextmanager
def receiving_titles(cluster, port):
    """Yield the titles of the JSON messages that are posted to that port in the clients' network."""
    titles = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self):
            titles.append(json.loads(self.rfile.read(int(self.headers["content-length"])))["title"])
            self.send_response(200)
            self.end_headers()

    with HTTPServer((cluster.client.address, port), Receiver, bind_and_activate=False) as server:
        server.socket.close()
        server.socket = cluster.client.tcp_socket()
        server.socket.bind(server.server_address)
        server.server_activate()
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield titles
        server.shutdown()


def test_project_that_cannot_be_copied_or_gated_is_refused_with_the_way_forward(site):
    site.prepare(2)
    refused = site.shell("orca deploy --rehearse")
    assert refused.code != 0
    assert "has no snapshots" in refused.err
    assert "port 8081" in refused.err
    assert site.releases() == {1}

    set_failover(site, "x-orca: { history: true, updates: { mode: notify, downtime: 150s } }")
    site.shell("orca deploy").good()


def test_healthy_image_that_empties_a_table_only_in_production_is_undone(cluster, site):
    with site.visitors, site.visitors.without_errors():
        push_isso(cluster, 2, f"if {IN_PRODUCTION}; then {ERASE_COMMENTS}; fi")
        failed = site.shell("orca updates check comments; orca updates apply comments")

    assert (failed.code, latest_update(site).get("phase")) == (1, "undone"), failed
    assert "has lost all rows of comments" in failed.err
    assert build_of(site, "isso") is None
    site.check_stored()


def test_new_configuration_is_applied_while_clients_wait(cluster, site):
    site.prepare(3)
    with site.visitors, site.visitors.without_errors():
        done = site.shell("orca deploy --rehearse --check '/?uri=/post'").good()

    assert "1 of 1 pages respond as before" in done.err
    assert "the update is applied" in done.out
    assert site.releases() == {3}
    site.check_stored()
    wait_for_no_preview(cluster)


def test_each_update_has_sent_one_notice(notices):
    wait_for(lambda: any(title.endswith(": done") for title in notices), "the last notice has arrived")
    outcomes = [title.rpartition(": ")[2] for title in notices if "update of comments" in title]
    assert outcomes == ["undone", "done"], notices
    assert not [title for title in notices if "--update-" in title]


def test_user_can_undo_an_update_and_then_that_undo(site):
    last_row = site.visitors.acknowledged[-1]

    site.shell("orca restore comments --undo --yes").good()
    assert site.releases() == {2}
    assert site.visitors.acknowledged[0] in site.stored()
    assert last_row not in site.stored()

    site.shell("orca restore comments --undo --yes").good()
    assert site.releases() == {3}
    site.check_stored()


def test_file_that_an_undone_release_has_fetched_can_be_read_in_a_preview(cluster, site):
    push_isso(cluster, 3, f"if {IN_PRODUCTION}; then echo mail > /db/fetched; exit 1; fi")
    failed = site.shell("orca updates check comments; orca updates apply comments")
    assert latest_update(site)["phase"] == "undone", failed
    assert "fetched" not in site.execute("isso", "ls /db")

    snapshots = site.shell("orca restore comments --list").good().out
    (moment,) = re.findall(r"^(.+?)  +before a failed update was undone", snapshots, re.MULTILINE)
    push_isso(cluster, 4)  # this image does not write the file
    site.shell(f"orca deploy -p rescue --data-from comments --data-at '{moment}'").good()
    assert site.shell("orca exec rescue/isso -- cat /db/fetched").good().out.strip() == "mail"
    site.shell("orca down rescue --volumes --yes").good()


@pytest.mark.browser
def test_project_page_skips_one_image_and_applies_the_next(cluster, site):
    (host,) = cluster.hosts
    link = host.json("web")["url"]
    with entered(f"/run/netns/{host.network.name}"), running_browser() as driver:
        page = Page(driver)
        page.load(link)
        page.see("main", "comments")
        page.go("/projects/comments")
        page.see(".card", "Last update", "was undone")

        for build, button, outcome in ((5, "Skip", "refused: skipped by"), (6, "Apply", "Running update")):
            push_isso(cluster, build)
            site.shell("orca updates check comments").good()
            page.see(".card", "isso:0.14", "new for")
            page.click(button)
            page.confirm(button)
            page.see(".card", outcome)

        assert wait_for_end(site)["phase"] == "done"
        page.see(".card", "Last update", "The update is applied")
        assert page.problems() == []
    assert build_of(site, "isso") == "6"


ROWS = 20
MAIL_PORT = 8026
FETCHES_ONCE = (
    "test -e /data/fetched || python3 -c 'import socket; socket.create_connection((str({address}), 8025))'; "
    "touch /data/fetched"
)
SCANNER = """cd /srv; i=0
until [ -e /tmp/scanned ]; do i=$((i + 1)); mkdir -p inbox/scans
  echo $i >inbox/scans/.part && mv inbox/scans/.part inbox/scans/$i && echo $i >>inbox/log && echo $i; sleep 0.5
done; true"""


@pytest.fixture(scope="module")
def notes(cluster):
    notes = Notes(cluster)
    cluster.hosts[0].run("mkdir", "-p", "/srv/inbox").good()
    notes.release("").good()
    for _ in range(ROWS):
        notes.write()
    notes.execute("relay", "echo mail > /var/spool/queued")
    return notes


@pytest.fixture
def mailbox(cluster):
    with receiving_titles(cluster, MAIL_PORT) as titles:
        yield titles


def assert_nothing_is_lost(notes):
    assert notes.request("/").text == str(ROWS)
    assert notes.execute("relay", "cat /var/spool/queued") == "mail\n"


def test_release_may_clean_up_like_the_present_one_and_move_its_data_within_the_volume(notes):
    migration = "if [ ! -e /data/v2 ]; then mkdir /data/v2; mv /data/notes.db /data/v2/store.db; fi"
    notes.release(DATABASE="/data/v2/store.db", MIGRATION=migration).good()
    assert_nothing_is_lost(notes)


@pytest.mark.parametrize(
    ("changes", "problem"),
    [
        ({"DATABASE": "/home/app/store.db"}, "starts a new file outside its volumes, at /home/app/store.db"),
        ({"DATABASE": "/data/v2/empty.db"}, "data/v2/store.db"),
        (
            {
                "TABLE": "articles",
                "MIGRATION": "python3 -c 'import sqlite3, sys; sqlite3.connect(sys.argv[1]).execute(sys.argv[2])' "
                "/data/v2/store.db 'drop table notes'",
            },
            "has lost all rows of notes",
        ),
    ],
    ids=["moved_out", "new_file", "dropped_table"],
)
def test_release_that_starts_without_the_rows_is_refused(notes, changes, problem):
    failed = notes.release(**changes)
    assert latest_update(notes)["phase"] == "refused", failed
    assert problem in latest_update(notes)["failure"]
    assert_nothing_is_lost(notes)


def test_undo_keeps_what_the_host_wrote_into_a_bind_but_not_what_the_release_did(cluster, notes):
    (host,) = cluster.hosts
    damage = f"if {IN_PRODUCTION}; then sleep 2; rm -f /inbox/scans/*; echo x > /inbox/migrated; exit 1; fi"
    with ThreadPoolExecutor() as pool:
        scanner = pool.submit(host.run, "sh", "-c", SCANNER)
        try:
            failed = notes.release(MIGRATION=damage)
        finally:
            host.run("touch", "/tmp/scanned").good()
        scans = set(scanner.result().out.split())

    assert latest_update(notes)["phase"] == "undone", failed
    assert "is set aside in a snapshot" in latest_update(notes)["text"]
    assert notes.execute("relay", "ls /inbox").split() == ["log", "scans"]
    assert scans <= set(notes.execute("relay", "cat /inbox/scans/*").split())
    assert scans <= set(notes.execute("relay", "cat /inbox/log").split())
    assert_nothing_is_lost(notes)


def test_worker_sends_each_pending_mail_once_although_the_update_is_undone(cluster, notes, mailbox):
    """A worker looks for mail when it starts. So the new release finds it, and after the undo the former one does."""
    worker = f"python3 /mailer.py {cluster.client.address} {MAIL_PORT} &"
    notes.release("", MIGRATION=worker).good()
    pending = [f"mail-{number}" for number in range(5)]
    notes.execute("web", f"mkdir /data/outbox; cd /data/outbox; touch {' '.join(pending)}")

    failed = notes.release(MIGRATION=f"{worker} if {IN_PRODUCTION}; then sleep 3; exit 1; fi")
    assert latest_update(notes)["phase"] == "undone", failed

    wait_for(lambda: not notes.execute("web", "ls /data/outbox"), "the former release has sent the mail")
    assert sorted(mailbox) == pending
    assert_nothing_is_lost(notes)


@pytest.mark.parametrize(
    ("migration", "limited", "advice", "lifted"),
    [
        ("fallocate -l 300M /data/large; rm /data/large", "--budget 32Mi", "updates.budget", ""),
        (FETCHES_ONCE, "", "--allow outgoing", "--allow outgoing"),
    ],
    ids=["space", "outgoing"],
)
def test_limit_of_the_rehearsal_is_named_and_not_held_against_the_release(notes, migration, limited, advice, lifted):
    migration = migration.format(address=int(ip_address(notes.cluster.client.address)))
    failed = notes.release(f"--rehearse {limited}", MIGRATION=migration)
    assert latest_update(notes)["phase"] == "abandoned", failed
    assert advice in latest_update(notes)["failure"]

    notes.release(f"--rehearse {lifted}", MIGRATION=migration).good()
    assert_nothing_is_lost(notes)


def test_stuck_rehearsal_is_named_by_the_update_that_waits_and_ends_by_itself(site, notes):
    notes.release("--rehearse --downtime 150s --detach", PORT="8080").good()
    site.prepare(4)
    site.shell("orca deploy --rehearse --detach").good()
    assert "after the update of notes" in site.shell("orca updates").good().out

    assert "cancelled by" in site.shell("orca updates skip comments").good().out
    assert latest_update(site)["phase"] == "abandoned"

    until(lambda: latest_update(notes).get("ended_at_ms"), "the idle rehearsal has ended", 2 * IDLE_S_MIN)
    assert latest_update(notes)["phase"] == "abandoned"
    assert "has shown no progress" in latest_update(notes)["failure"]
    assert_nothing_is_lost(notes)
