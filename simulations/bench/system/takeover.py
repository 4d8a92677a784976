"""Measure what failover costs and how long a takeover takes: `python -m simulations.bench takeover`.

Three hosts keep their data on this machine's disk. Isso and WordPress each run twice on the same host, with and without
`failover`, and are measured in turns. The parts run in the order of `PARTS`. Those after `latency` find its files and
history in the pool, if it was selected. The parts `writes` and `output` have clusters of their own (`held_writes`,
`held_output`).
"""

import argparse
import contextlib
import functools
import json
import operator
import os
import re
import statistics
import subprocess
import sys
import time
import traceback
import xmlrpc.client
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

import psutil

from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.system.held_output.rows import ROWS as OUTPUT_ROWS
from simulations.bench.system.held_ports import measure_held_ports
from simulations.bench.system.held_writes.comparison import compare_releases
from simulations.bench.system.held_writes.rows import ROWS as WRITE_ROWS
from tests.support.apps.failover import (
    SETTING,
    failover_view,
    measure_outage_s,
    pool_usage,
    set_failover,
    wait_for_protection,
)
from tests.support.apps.images import push_app_images
from tests.support.apps.sites import Blog, Comments
from tests.support.apps.small_projects import BackgroundWriter, FileStore
from tests.support.hosts.cluster import running_cluster, wait_for
from tests.support.hosts.engines import current_docker
from tests.support.hosts.slow_links import delayed_packets, limited_rate, round_trip_s

BENCH = "takeover"
PARTS = (
    "writes", "output", "idle", "wear", "ports", "throughput", "latency", "no-write", "delay", "busy", "upload",
    "steady", "more-files", "power-cut",
)  # fmt: skip
"""`wear` is early, because the deletion of other projects' snapshots would count as its writes."""
COMPARED = {"writes": (WRITE_ROWS, 1), "output": (OUTPUT_ROWS, 3)}
"""The parts that also measure release 0.6.0, with their rows and how often each is measured."""
ROUNDS = 3
LOAD_S = 8
IDLE_PROJECTS = 10
IDLE_S = 45
DAY_OF_SNAPSHOTS = 96
BUSY_PROJECTS = 5
ROUND_TRIP_S = 0.02
LINK_MEGABITS_PER_S = 100
WEAR_S = 40
"""A multiple of both snapshot intervals."""
DAY_S = 86_400
FILE_BYTES = 4200
"""More than a block, so that btrfs cannot keep a file in its metadata."""
FILL = """
import os, sys
first, end, size = map(int, sys.argv[1:])
for number in range(first, end):
    directory = f"/db/filler/{number // 1000}"
    os.makedirs(directory, exist_ok=True)
    with open(f"{directory}/{number}", "wb") as file:
        file.write(os.urandom(size))
"""
IDLE_PROJECT = """services:
  redis:
    image: redis:7
    command: redis-server --appendonly yes
    restart: always
    volumes: ["data:/data"]
volumes:
  data:
"""


class Latency(NamedTuple):
    """The milliseconds that failover adds to a request."""

    p50: float
    p99: float


def absolute(what, result, unit, goal=None):
    """Return a measurement whose goal limits the result itself."""
    return Measurement(bench=BENCH, what=what, unit=unit, result=result, goal=goal, is_goal_of_ratio=False)


def install_pair(cluster, kind):
    """Return the app on plain volumes, and the same app with failover."""
    pair = [kind(cluster, cluster.hosts[0], name) for name in (f"plain-{kind.name}", kind.name)]
    with cluster.placing_on(cluster.hosts[0]):
        for site in pair:
            site.edit(".env", "DOMAIN=.*", f"DOMAIN={site.domain}")
            site.install()
    set_failover(pair[1])
    pair[1].shell("orca deploy").good()
    wait_for_protection(pair[1])
    return pair


def ms_per_request(site, clients, path, body="", content_type=""):
    """Return the inverse of the throughput, so that less is better."""
    post = ("-m", "POST", "-T", content_type, "-d", body) if body else ()
    url = f"http://{site.cluster.hosts[1].address}{path}"
    command = ("hey", "-z", f"{LOAD_S}s", "-c", str(clients), "-t", "60", "-host", site.domain, *post, url)
    report = subprocess.run(site.cluster.client.command(*command), check=True, capture_output=True, text=True).stdout
    counts = {int(status): int(count) for status, count in re.findall(r"\[(\d{3})\]\s+(\d+) responses", report)}
    print_progress(f"{site.name} {path}: {counts}")
    succeeded = sum(count for status, count in counts.items() if status < 300)
    return 1000 * float(re.search(r"Total:\s+([\d.]+)", report)[1]) / succeeded


def compare_throughput(pair, what, goal, *load):
    rounds = [[ms_per_request(site, *load) for site in pair] for _ in range(ROUNDS)]
    plain, failover = (statistics.median(column) for column in zip(*rounds, strict=True))
    return Measurement(bench=BENCH, what=what, unit="ms", result=failover, limit=plain, limit_name="plain", goal=goal)


def measure_throughput(cluster, comments):
    comment = json.dumps({"text": "A comment", "title": "Post"})
    load = (32, "/new?uri=/load", comment, "application/json")
    yield compare_throughput(comments, "Isso comments, 32 clients", 1 / 0.75, *load)

    blogs = install_pair(cluster, Blog)
    upload = {"name": "file.txt", "type": "text/plain", "bits": b"text"}
    call = xmlrpc.client.dumps((1, *Blog.LOGIN, upload), "wp.uploadFile")
    try:
        yield compare_throughput(blogs, "WordPress page views", 1 / 0.9, 4, "/")
        yield compare_throughput(blogs, "WordPress uploads, 32 clients", 1 / 0.85, 32, "/xmlrpc.php", call, "text/xml")
    finally:
        for site in blogs:
            site.shell(f"orca down {site.name} --volumes --yes").good()


def write_ms(site):
    """Time a comment through a host that is not the owner. The client is a socket of this process."""
    began = time.monotonic()
    response, is_acknowledged = site.write(site.cluster.hosts[1], "A comment")
    assert is_acknowledged, response
    return 1000 * (time.monotonic() - began)


def count_ms(site):
    """Time a POST that only reads the database."""
    began = time.monotonic()
    response = site.request("/count", json.dumps(["/post"]), through=site.cluster.hosts[1])
    assert response.status == 200, response
    return 1000 * (time.monotonic() - began)


def added_latency(pair, request_ms, samples):
    """Send a request to both apps in turns, and subtract the plain app's percentiles from the other's."""
    plain_site, failover_site = pair
    plain_ms = []
    failover_ms = []
    for _ in range(samples):
        plain_ms.append(request_ms(plain_site))
        failover_ms.append(request_ms(failover_site))

    plain = statistics.quantiles(plain_ms, n=100, method="inclusive")
    failover = statistics.quantiles(failover_ms, n=100, method="inclusive")
    print_progress(f"p50, p99: plain {plain[49]:.1f}, {plain[98]:.1f}; failover {failover[49]:.1f}, {failover[98]:.1f}")
    return Latency(p50=failover[49] - plain[49], p99=failover[98] - plain[98])


def fill(site, first, end):
    """Write the files with these numbers beside Isso's database, and wait until the standbys have them."""
    owner = wait_for_protection(site)
    (replica,) = site.replicas("isso")
    program = ("python3", "-c", FILL, str(first), str(end), str(FILE_BYTES))
    subprocess.run(["docker", "-H", owner.docker_url, "exec", replica.container["Id"], *program], check=True)

    # This has no time limit, because a million files can take longer than `wait_for` allows.
    while not site.write(owner, "...")[1] or is_any_standby_behind(site):
        time.sleep(1)


def is_any_standby_behind(site):
    return any(standby["behind_since_ms"] for standby in failover_view(site)["standbys"])


def stored_record(site, host):
    return json.loads(host.run("sh", "-c", f"cat {host.pool_file.with_name('mnt')}/{site.name}-*/copy.json").good().out)


def keep_a_day_of_snapshots(site):
    """Pin as many snapshots as a day of history has. The plan of a restore pins its snapshot for an hour."""
    owner = wait_for_protection(site)
    pins = stored_record(site, owner).get("history", {}).get("pins", ())
    for _ in range(len(pins), DAY_OF_SNAPSHOTS):
        write_ms(site)
        plan = owner.post(f"/v1/projects/{site.name}/restore/plan", {"at_ms": round(1000 * time.time()) + 1})
        assert {source["kind"] for source in plan.get("sources", ())} == {"snapshot"}, plan

    wait_for(lambda: not is_any_standby_behind(site), "the standbys have caught up")
    subprocess.run(["sync"], check=True)
    count = len(stored_record(site, owner)["snapshots"])
    print_progress(f"the owner has {count} snapshots")
    assert count >= DAY_OF_SNAPSHOTS, f"the owner has only {count} snapshots"


@contextlib.contextmanager
def counting_pool_writes(cluster):
    """Yield a dictionary that afterwards has, for each host, the bytes written to its pool during the block."""
    before = {host: pool_usage(host)[1] for host in cluster.hosts}
    written = {}
    yield written
    for host in cluster.hosts:
        written[host] = pool_usage(host)[1] - before[host]


class HeldPosts:
    """The parts that time single POSTs to Isso. They share its files, its history and the first result."""

    def __init__(self, cluster, files, samples):
        self._cluster = cluster
        self._files = files
        self._samples = samples
        self._median_samples = max(2, samples // 3)  # a median needs fewer than a p99

    @functools.cached_property
    def pair(self):
        return install_pair(self._cluster, Comments)

    @functools.cached_property
    def _baseline(self):
        """The latency beside the files and the history, and the bytes that its samples wrote to each pool."""
        fill(self.pair[1], 0, self._files)
        keep_a_day_of_snapshots(self.pair[1])
        with counting_pool_writes(self._cluster) as written:
            latency = added_latency(self.pair, write_ms, self._samples)
        return latency, written

    def measure_latency(self):
        latency, written = self._baseline
        what = f"added to a POST beside {self._files:,} files and a day of history"
        yield absolute(f"{what}, p50", latency.p50, "ms", goal=35)
        yield absolute(f"{what}, p99", latency.p99, "ms", goal=150)

        owner = wait_for_protection(self.pair[1])
        standby_bytes = max(written[host] for host in self._cluster.others(owner))
        for copy, copy_bytes in (("the owner's", written[owner]), ("a standby's", standby_bytes)):
            yield absolute(f"written to {copy} pool for each POST", copy_bytes / 1e6 / self._samples, "MB", goal=1)

    def measure_no_write(self):
        write_ms(self.pair[0])  # so that both have a thread to count
        write_ms(self.pair[1])
        latency = added_latency(self.pair, count_ms, self._median_samples)
        yield absolute("added to a POST that writes nothing, p50", latency.p50, "ms", goal=2)

    def measure_delay(self):
        """Take the median of several rounds, because each is a difference of four timings."""
        counts = [self._count_added_round_trips() for _ in range(ROUNDS)]
        print_progress(f"round trips: {[round(count, 2) for count in counts]}")
        what = f"round trips added to a POST with {1000 * ROUND_TRIP_S:g} ms between hosts, p50"
        yield absolute(what, statistics.median(counts), "", goal=2)

    def _count_added_round_trips(self):
        """Count the round trips that failover adds. The client is no further away than before."""
        cluster = self._cluster
        owner, ingress, _ = cluster.hosts
        near = added_latency(self.pair, write_ms, self._median_samples)
        near_s = round_trip_s(ingress.network, owner.address, 80)

        with contextlib.ExitStack() as delays:
            for host in cluster.hosts:
                delays.enter_context(delayed_packets(host.network, ROUND_TRIP_S / 2, "!", "-s", cluster.client.address))
            far_s = round_trip_s(ingress.network, owner.address, 80)
            assert far_s >= ROUND_TRIP_S, f"a round trip takes only {far_s} s"
            far = added_latency(self.pair, write_ms, self._median_samples)

        added_ms = 1000 * (far_s - near_s)
        return (far.p50 - near.p50) / added_ms

    def measure_busy_pool(self):
        baseline, _ = self._baseline
        owner = wait_for_protection(self.pair[1])
        projects = [BackgroundWriter(self._cluster, f"busy{number}", 0.5) for number in range(BUSY_PROJECTS)]

        def start(project):
            project.deploy()
            project.move_to(owner)

        with ThreadPoolExecutor(BUSY_PROJECTS) as threads:
            try:
                list(threads.map(start, projects))
                latency = added_latency(self.pair, write_ms, self._samples)
                yield from compare_latency("beside five busy projects", latency, baseline)
            finally:
                list(threads.map(BackgroundWriter.remove, projects))

    def measure_more_files(self):
        baseline, _ = self._baseline
        fill(self.pair[1], self._files, 10 * self._files)
        keep_a_day_of_snapshots(self.pair[1])  # the first pins may have expired
        latency = added_latency(self.pair, write_ms, self._samples)
        yield from compare_latency(f"beside {10 * self._files:,} files", latency, baseline)


def compare_latency(situation, latency, baseline):
    for percentile, result, limit in zip(Latency._fields, latency, baseline, strict=True):
        what = f"added to a POST {situation}, {percentile}"
        yield Measurement(bench=BENCH, what=what, unit="ms", result=result, limit=limit, limit_name="before", goal=2)


def measure_upload(cluster, megabytes):
    """Time small POSTs beside an upload. Both enter through the owner, so only replication needs its limited link."""
    files = FileStore(cluster, "files")
    owner = files.deploy()
    chunks = [os.urandom(1_000_000)] * megabytes
    waits_s = []
    responses = []

    with ThreadPoolExecutor(1) as thread, limited_rate(owner.network, LINK_MEGABITS_PER_S):
        upload_began = time.monotonic()
        upload = thread.submit(files.post, owner, "video", chunks)
        while not upload.done():
            began = time.monotonic()
            responses.append(files.post(owner, "comment", [b"x"]))
            waits_s.append(time.monotonic() - began)
            time.sleep(0.25)
        upload_s = time.monotonic() - upload_began
        responses.append(upload.result())

    failures = [response for response in responses if response.status != 201]
    print_progress(f"{len(waits_s)} small POSTs, median {statistics.median(waits_s):.2f} s; failures: {failures[-3:]}")
    what = f"an upload of {megabytes} MB at {LINK_MEGABITS_PER_S} Mbit/s"
    yield absolute(f"longest wait of a small POST beside {what}", max(waits_s), "s", goal=3)
    yield absolute("failed requests, including the upload", len(failures), "", goal=0)
    link_s = 8 * megabytes / LINK_MEGABITS_PER_S
    yield Measurement(bench=BENCH, what=what, unit="s", result=upload_s, limit=link_s, limit_name="for one copy")

    stored = files.find(owner, "live", "video", "-printf %s")
    files.remove()
    assert stored == [str(megabytes * 1_000_000)], f"the stored file has {stored} bytes"


def measure_wear(cluster):
    """Each setting gets a new project, so that Orca's estimate has seen no other rate."""
    for name, settings in (("default", {}), ("10s", {"snapshot_every": "10s"})):
        project = BackgroundWriter(cluster, f"wear-{name}", 1)
        owner = project.deploy(**settings)
        try:
            subprocess.run(["sync"], check=True)
            with counting_pool_writes(cluster) as written:
                time.sleep(WEAR_S)
            view = failover_view(project)
        finally:
            project.remove()

        views = {standby["node_name"]: standby for standby in view["standbys"]} | {owner.name: view}
        for host in (owner, *cluster.others(owner)):
            role = "the owner" if host is owner else f"standby {host.name}"
            yield Measurement(
                bench=BENCH,
                what=f"a day of one write a second, snapshot_every {name}, on {role}",
                unit="GB",
                result=written[host] / 1e9 * DAY_S / WEAR_S,
                limit=views[host.name].get("daily_write_bytes", 0) / 1e9,
                limit_name="estimated",
            )


def measure_steady_writes(site, minutes):
    """Compare the last quarter of the time with the second."""
    owner, quarters = wait_for_protection(site), []
    written_before = pool_usage(owner)[1]
    for _ in range(4):
        until, latencies = time.monotonic() + 15 * minutes, []
        while time.monotonic() < until:
            latencies.append(write_ms(site))
            time.sleep(max(0, 0.5 - latencies[-1] / 1000))
        quarters.append((statistics.median(latencies), pool_usage(owner)[0] / 1e6, len(latencies)))
    per_request_mb = (pool_usage(owner)[1] - written_before) / 1e6 / sum(quarter[2] for quarter in quarters)
    (early_ms, early_mb, _), (late_ms, late_mb, _) = quarters[1], quarters[3]
    common = {"bench": BENCH, "limit_name": "earlier", "goal": 1.2}
    return [
        Measurement(what=f"p50 after {minutes:g} min of writes", unit="ms", result=late_ms, limit=early_ms, **common),
        Measurement(what="space in the owner's pool", unit="MB", result=late_mb, limit=early_mb, **common),
        Measurement(bench=BENCH, what="written to the owner's pool per POST", unit="MB", result=per_request_mb),
    ]


def daemon_usage(cluster):
    """Return the mean percentage of a core that a daemon and its children use, and its mean resident megabytes."""
    daemons = [psutil.Process(host.process.pid).children()[0] for host in cluster.hosts]
    before = sum(sum(daemon.cpu_times()[:4]) for daemon in daemons)
    time.sleep(IDLE_S)
    used_s = sum(sum(daemon.cpu_times()[:4]) for daemon in daemons) - before
    return 100 * used_s / IDLE_S / len(daemons), statistics.mean(daemon.memory_info().rss for daemon in daemons) / 1e6


def newest_snapshots(cluster):
    records = (host.run("sh", "-c", f"awk 1 {host.pool_file.parent}/mnt/idle*/copy.json").out for host in cluster.hosts)
    copies = (json.loads(line) for lines in records for line in lines.splitlines())
    return sum(copy["snapshots"][-1][1] for copy in copies if copy.get("has_live"))


def measure_idle(cluster):
    host, names = cluster.hosts[0], [f"idle{number}" for number in range(IDLE_PROJECTS)]

    def deploy_all(setting):
        for name in names:
            host.path(name).mkdir(exist_ok=True)
            host.path(f"{name}/compose.yaml").write_text(f"{setting}\n{IDLE_PROJECT}")
            host.orca("deploy", f"{name}/compose.yaml").good()
        time.sleep(10)

    deploy_all("")
    plain_cpu, plain_mb = daemon_usage(cluster)
    deploy_all(SETTING)
    before = newest_snapshots(cluster)
    cpu, resident_mb = daemon_usage(cluster)
    taken = newest_snapshots(cluster) - before
    for name in names:
        host.orca("down", name, "--volumes", "--yes").good()
    return [
        absolute("ten idle projects: snapshots", taken, "", goal=0),
        absolute("ten idle projects: added CPU of a node", cpu - plain_cpu, "%", goal=1),
        absolute("ten idle projects: added memory", resident_mb - plain_mb, "MB", goal=20),
    ]


def measure_power_cuts(cluster, site):
    outages_s = []
    for _ in range(ROUNDS):
        owner = wait_for_protection(site)
        began = time.monotonic()
        owner.cut_power()
        outages_s.append(measure_outage_s(site, began))
        cluster.power_on(owner)
    print_progress(f"power cuts: {[round(seconds, 1) for seconds in outages_s]} s")
    return [absolute("power cut until Isso takes writes, with its start", statistics.median(outages_s), "s", goal=15)]


def run_part(part, step, found):
    """Add the measurements of a part to `found`, and return whether it has finished."""
    print_progress(f"takeover: {part} ...")
    began = time.monotonic()
    try:
        for measurement in step():
            print_progress("  ".join(filter(None, measurement.cells())))
            found.append(measurement)
    except Exception:  # noqa: BLE001 - the other parts can still use the cluster, which is slow to set up
        traceback.print_exc()
        return False
    finally:
        print_progress(f"takeover: {part} took {time.monotonic() - began:.0f} s")
    return True


def run_on_one_cluster(parts, options, found):
    """Run the parts that share a cluster, and return those that have failed."""
    configure = operator.methodcaller("use_transport", options.transport)
    settings = {"has_registry": True, "is_on_disk": not options.in_memory, "has_workstation": False}
    with running_cluster([current_docker()] * 3, configure=configure, **settings) as cluster:
        push_app_images(cluster.registry)
        posts = HeldPosts(cluster, options.files, options.samples)
        steps = {
            "idle": lambda: measure_idle(cluster),
            "wear": lambda: measure_wear(cluster),
            "ports": lambda: measure_held_ports(cluster),
            "throughput": lambda: measure_throughput(cluster, posts.pair),
            "latency": posts.measure_latency,
            "no-write": posts.measure_no_write,
            "delay": posts.measure_delay,
            "busy": posts.measure_busy_pool,
            "upload": lambda: measure_upload(cluster, options.upload_mb),
            "steady": lambda: measure_steady_writes(posts.pair[1], options.minutes),
            "more-files": posts.measure_more_files,
            "power-cut": lambda: measure_power_cuts(cluster, posts.pair[1]),
        }
        return [part for part in parts if not run_part(part, steps[part], found)]


def main(options):
    """Run the selected parts, and return whether all of them finished."""
    found = []
    failed = []
    selected = [part for part in PARTS if part in (options.only or PARTS)]
    for part, (rows, turns) in COMPARED.items():
        if part in selected:
            selected.remove(part)
            if not run_part(part, functools.partial(compare_releases, rows, turns, options), found):
                failed.append(part)
    if selected:
        failed += run_on_one_cluster(selected, options, found)

    show(found)
    if failed:
        print_progress(f"these parts failed: {', '.join(failed)}")
    return not failed


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=PARTS)
    parser.add_argument("--transport", choices=("vxlan", "wireguard"), default="vxlan")
    parser.add_argument("--in-memory", action="store_true", help="keep the hosts' disks in memory, if there is enough")
    parser.add_argument("--files", type=int, default=100_000, help="files beside Isso's database")
    parser.add_argument("--samples", type=int, default=300, help="POSTs for a p99; a p50 alone takes a third of them")
    parser.add_argument("--upload-mb", type=int, default=1000, help="the size of the large upload")
    parser.add_argument("--minutes", type=float, default=60, help="how long the steady writes last")
    writes = parser.add_argument_group("the parts `writes` and `output`")
    writes.add_argument("--row", action="append", choices=[*WRITE_ROWS, *OUTPUT_ROWS], help="measure only these rows")
    writes.add_argument("--seconds", type=float, default=30, help="for a figure; many take a fixed share of it")
    writes.add_argument("--no-baseline", action="store_true", help="leave out release 0.6.0")
    writes.add_argument("--full-database", action="store_true", help="write all 5 GB of the large database")
    sys.exit(0 if main(parser.parse_args()) else 1)
