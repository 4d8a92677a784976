"""Measure what failover costs and how long a takeover takes: `python -m simulations.bench takeover`.

Three hosts keep their data on this machine's disk. Isso and WordPress each run twice on the same host, with and without
`failover`, and are measured in turns.
"""

import argparse
import json
import re
import statistics
import subprocess
import time
import xmlrpc.client
from pathlib import Path

import psutil

from simulations.bench.report import Measurement, print_progress, show
from tests.support.apps.failover import SETTING, failover_view, measure_outage_s, set_failover, wait_for_protection
from tests.support.apps.images import push_app_images
from tests.support.apps.sites import Blog, Comments
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker

BENCH = "takeover"
PARTS = ("idle", "throughput", "latency", "steady", "power-cut")
ROUNDS = 3
LOAD_S = 8
IDLE_PROJECTS = 10
IDLE_S = 45
SAMPLES = 600
FILL = """
import os, sys
for number in range(int(sys.argv[1])):
    directory = f"/db/filler/{number // 1000}"
    os.makedirs(directory, exist_ok=True)
    with open(f"{directory}/{number}", "wb") as file:
        file.write(os.urandom(20_000))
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
    blogs = install_pair(cluster, Blog)
    upload = {"name": "file.txt", "type": "text/plain", "bits": b"text"}
    call = xmlrpc.client.dumps((1, *Blog.LOGIN, upload), "wp.uploadFile")
    comment = json.dumps({"text": "A comment", "title": "Post"})
    found = [
        compare_throughput(blogs, "WordPress page views", 1 / 0.9, 4, "/"),
        compare_throughput(blogs, "WordPress uploads, 32 clients", 2, 32, "/xmlrpc.php", call, "text/xml"),
        compare_throughput(comments, "Isso comments, 32 clients", 2, 32, "/new?uri=/load", comment, "application/json"),
    ]
    for site in blogs:
        site.shell(f"orca down {site.name} --volumes --yes").good()
    return found


def write_ms(site):
    began = time.monotonic()
    response, is_acknowledged = site.write(site.cluster.hosts[1], "A comment")
    assert is_acknowledged, response
    return 1000 * (time.monotonic() - began)


def fill(site, files):
    owner, (replica,) = wait_for_protection(site), site.replicas("isso")
    command = ["docker", "-H", owner.docker_url, "exec", replica.container["Id"], "python3", "-c", FILL, str(files)]
    subprocess.run(command, check=True)
    while (
        any(standby["behind_since_ms"] for standby in failover_view(site)["standbys"])
        or not site.write(owner, "...")[1]
    ):
        time.sleep(1)
    subprocess.run(["sync"], check=True)


def measure_latency(pair, files):
    fill(pair[1], files)
    samples = [[write_ms(site) for site in pair] for _ in range(SAMPLES)]
    plain, failover = (statistics.quantiles(column, n=100) for column in zip(*samples, strict=True))
    return [
        Measurement(
            bench=BENCH,
            what=f"added to a POST with {files:,} files, p{percentile}",
            unit="ms",
            result=failover[percentile - 1] - plain[percentile - 1],
            goal=goal,
            is_goal_of_ratio=False,
        )
        for percentile, goal in ((50, 120), (99, 1000))
    ]


def pool_usage(host):
    """Return the bytes in use in the host's pool, and those written to it so far."""
    root = str(host.pool_file.with_name("mnt"))
    device, used = host.run("findmnt", "-bn", "-o", "SOURCE,USED", root).good().out.split()
    return int(used), 512 * int(Path("/sys/block", Path(device).name, "stat").read_text().split()[6])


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
    absolute = {"bench": BENCH, "is_goal_of_ratio": False}
    return [
        Measurement(what="ten idle projects: snapshots", unit="", result=taken, goal=0, **absolute),
        Measurement(
            what="ten idle projects: added CPU of a node", unit="%", result=cpu - plain_cpu, goal=1, **absolute
        ),
        Measurement(
            what="ten idle projects: added memory", unit="MB", result=resident_mb - plain_mb, goal=20, **absolute
        ),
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
    what, result = "power cut until Isso takes writes, with its start", statistics.median(outages_s)
    return [Measurement(bench=BENCH, what=what, unit="s", result=result, goal=15, is_goal_of_ratio=False)]


def main(parts, files, minutes):
    found = []
    with running_cluster([current_docker()] * 3, has_registry=True, is_on_disk=True) as cluster:
        push_app_images(cluster.registry)
        if "idle" in parts:
            found += measure_idle(cluster)
        comments = install_pair(cluster, Comments) if parts != {"idle"} else ()
        steps = {
            "throughput": lambda: measure_throughput(cluster, comments),
            "latency": lambda: measure_latency(comments, files),
            "steady": lambda: measure_steady_writes(comments[1], minutes),
            "power-cut": lambda: measure_power_cuts(cluster, comments[1]),
        }
        for part in filter(parts.__contains__, steps):
            print_progress(f"takeover: {part} ...")
            found += steps[part]()
    show(found)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=PARTS)
    parser.add_argument("--files", type=int, default=100_000, help="files of 20 kB beside Isso's database")
    parser.add_argument("--minutes", type=float, default=60, help="how long the steady writes last")
    given = parser.parse_args()
    main(set(given.only or PARTS), given.files, given.minutes)
