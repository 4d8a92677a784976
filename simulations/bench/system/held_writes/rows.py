"""The rows of the part `writes`."""

import os
import statistics
import time

from simulations.bench.system.held_writes import clients
from simulations.bench.system.held_writes.comparison import Figure, Goal
from simulations.bench.system.held_writes.projects import let_settle
from tests.support.apps.failover import pool_usage

UPLOAD_BYTES = 20 * 2**20
READ_PAUSE_S = 0.005
"""Of reads back to back, so few would follow a write that the 99th percentile would miss them."""


def writes_per_s(project, client_count, seconds):
    """Return the rate, and the kilobytes that the owner's pool has written for each write."""
    let_settle()
    _, written_before = pool_usage(project.owner)
    began_at = time.monotonic()
    count = len(clients.request_times_s(project, "POST", client_count, seconds))
    took_s = time.monotonic() - began_at
    _, written_after = pool_usage(project.owner)
    return count / took_s, (written_after - written_before) / 1000 / count


def one_client(projects, seconds):
    rate, written_kb = writes_per_s(projects.files, 1, seconds)
    yield Figure("one client, writes", rate, "/s", goal=150)
    yield Figure("disk writes for each", written_kb, "kB", goal=170)


def sixteen_clients(projects, seconds):
    rate, _ = writes_per_s(projects.files, 16, seconds)
    yield Figure("sixteen clients, writes", rate, "/s", goal=700)


def upload(projects, seconds):
    project = projects.files
    let_settle()
    times_s = clients.request_times_s(project, "PUT", 1, seconds, os.urandom(UPLOAD_BYTES))
    yield Figure("upload of 20 MB, p50", 1000 * statistics.median(times_s), "ms", goal=230)


def reads(projects, seconds):
    pair = (projects.plain, projects.files)
    let_settle()
    plain_s, held_s = map(statistics.median, clients.read_times_s(pair, seconds, 0))
    yield Figure("added to a read at a published port, nothing written, p50", 1000 * (held_s - plain_s), "ms", goal=0.3)


def reads_beside_writes(projects, seconds):
    pair = (projects.plain, projects.files)
    let_settle()
    with clients.connect(projects.files.cluster, projects.files.owner, projects.files.port) as writer:
        writer.sendall(b"write\n")
        times_s = clients.read_times_s(pair, seconds, READ_PAUSE_S)
    plain_s, held_s = (statistics.quantiles(own_times_s, n=100, method="inclusive")[98] for own_times_s in times_s)
    yield Figure("the same beside ten writes a second, p99", 1000 * (held_s - plain_s), "ms", goal=10)


def database(projects, seconds):
    rate, _ = writes_per_s(projects.pieces, 1, seconds / 2)
    yield Figure("a 5 GB database in 100,000 pieces, writes", rate, "/s", goal=1, goal_of=Goal.RATIO)


def directory(projects, seconds):
    rate, _ = writes_per_s(projects.directory, 1, seconds / 2)
    yield Figure("a directory of 100,000 files, writes", rate, "/s", goal=1, goal_of=Goal.RATIO)


def postgres(projects, seconds):
    project = projects.postgres
    for what, client_count in (("one client", 1), ("sixteen clients", 16)):
        let_settle()
        rate = clients.transactions_per_s(project, client_count, seconds / 2)
        yield Figure(f"pgbench, {what}, transactions", rate, "/s", goal=1, goal_of=Goal.RATIO)


ROWS = {
    "one-client": one_client,
    "sixteen-clients": sixteen_clients,
    "reads": reads,
    "reads-beside-writes": reads_beside_writes,
    "upload": upload,
    "database": database,
    "directory": directory,
    "postgres": postgres,
}
"""In the order in which they run. Those that leave much data for btrfs to clean up come after the sensitive ones."""
