"""The rows of the part `output`. Clients connect to the owner, unless a figure says otherwise."""

import contextlib
import re
import statistics
import subprocess
import time
from pathlib import Path

from simulations.bench.system.held_output import caller, servers
from simulations.bench.system.held_writes import clients
from simulations.bench.system.held_writes.comparison import Figure, Goal
from simulations.bench.system.held_writes.projects import let_settle
from tests.support.apps.failover import pool_usage, wait_for_protection

UPLOAD_BYTES = 10**9
PAGE_CLIENTS = 4
LOGGED_PER_S = 20
DAY_S = 86_400
INSERTS = """
{
    echo 'create table if not exists filler (body text);'
    until read -t 0.1; [ $? = 1 ]; do echo "insert into filler values (repeat('x', 500));"; done
} | MYSQL_PWD=$MARIADB_PASSWORD mariadb -u wordpress wordpress
"""
"""Commits ten rows a second, until its standard input ends."""


def requests_per_s(site, host, client_count, seconds):
    """Send GETs with wrk, because a client in Python would be the bottleneck."""
    load = ("-t", "1", "-c", str(client_count), "-d", f"{max(1, round(seconds))}s", "--timeout", "60s")
    command = site.cluster.client.command("wrk", *load, "-H", f"Host: {site.domain}", f"http://{host.address}/")
    report = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    assert "Non-2xx" not in report, report
    return float(re.search(r"Requests/sec:\s+([\d.]+)", report)[1])


def median_get_ms(project, host, seconds):
    return 1000 * statistics.median(clients.request_times_s(project, "GET", 1, seconds, through=host))


def gets(projects, seconds):
    project = projects.nginx
    owner = project.owner
    let_settle()
    yield Figure("a GET, nothing written, p50", median_get_ms(project, owner, seconds / 10), "ms", 0.3, Goal.ADDED)
    yield Figure("the same, sixteen clients", requests_per_s(project, owner, 16, seconds / 6), "/s", 0.7, Goal.RATIO)

    other = project.cluster.others(owner)[0]
    yield Figure("a GET through another node, p50", median_get_ms(project, other, seconds / 15), "ms")
    yield Figure("the same, sixteen clients there", requests_per_s(project, other, 16, seconds / 15), "/s")


def docker_exec(cluster, service, *command):
    """Return the command that runs `command` in the only replica of `service`."""
    (replica,) = cluster.ready_replicas(service)
    return ["docker", "-H", replica.host.docker_url, "exec", "-i", replica.container["Id"], *command]


def caller_s(project, kind, port, amount, authority=""):
    program = ("python3", "-c", Path(caller.__file__).read_text())
    arguments = (kind, project.cluster.client.address, str(port), str(amount))
    command = docker_exec(project.cluster, f"{project.name}/app", *program, *arguments)
    done = subprocess.run(command, input=authority, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return float(done.stdout)


def outgoing_call(projects, seconds):
    project = projects.small
    let_settle()
    with servers.https_server(project.cluster) as (port, authority):
        new_s = caller_s(project, "call", port, seconds / 10, authority)
        kept_s = caller_s(project, "call-again", port, seconds / 15, authority)
    yield Figure("an outgoing HTTPS call with its handshakes, nothing written, p50", 1000 * new_s, "ms", 1, Goal.ADDED)
    yield Figure("the same on an open connection", 1000 * kept_s, "ms", 1, Goal.ADDED)


def outgoing_upload(projects, _seconds):
    project = projects.small
    let_settle()
    with (
        servers.upload_server(project.cluster) as port,
        clients.connect(project.cluster, project.owner, project.port) as writer,
    ):
        writer.sendall(b"write\n")
        took_s = caller_s(project, "upload", port, UPLOAD_BYTES)
    yield Figure("an outgoing upload of 1 GB beside ten writes a second", UPLOAD_BYTES / 1e6 / took_s, "MB/s", 100)


def logged_requests(projects, seconds):
    project = projects.small
    duration_s = seconds / 3
    subprocess.run(["sync"], check=True)
    let_settle()
    clients.request_times_s(project, "POST", 1, 0.1)  # after a quiet time, an unsynced write is noticed late

    _, written_before = pool_usage(project.owner)
    began_at = time.monotonic()
    times_s = clients.request_times_s(project, "GET", 1, duration_s, path="/logged", interval_s=1 / LOGGED_PER_S)
    took_s = time.monotonic() - began_at
    _, written_after = pool_usage(project.owner)

    daily_gb = (written_after - written_before) / 1e9 * DAY_S / took_s
    yield Figure(f"an app that logs {LOGGED_PER_S} GETs a second: a day's writes to the owner's pool", daily_gb, "GB")
    yield Figure("such a GET, p50", 1000 * statistics.median(times_s), "ms")


@contextlib.contextmanager
def inserting_rows(site):
    command = docker_exec(site.cluster, f"{site.name}/db", "bash", "-c", INSERTS)
    with subprocess.Popen(command, stdin=subprocess.PIPE) as writer:
        yield
        assert writer.poll() is None, "the writer has ended early"
    assert writer.returncode == 0, "the writer has failed"


def wordpress(projects, seconds):
    site = projects.blog
    owner = wait_for_protection(site)
    requests_per_s(site, owner, PAGE_CLIENTS, 2)  # PHP compiles the site, and WordPress runs its first jobs
    let_settle()
    with inserting_rows(site):
        rate = requests_per_s(site, owner, PAGE_CLIENTS, seconds / 3)
    yield Figure("WordPress page views beside ten writes a second", rate, "/s", 0.85, Goal.RATIO)


ROWS = {
    "gets": gets,
    "outgoing-call": outgoing_call,
    "outgoing-upload": outgoing_upload,
    "logged-requests": logged_requests,
    "wordpress": wordpress,
}
"""In the order in which they run. WordPress is last, because its writes would slow the others' checks of the pool."""
