"""Measure what a cluster costs as it grows: `python -m simulations.bench.system.size [--only PART]...`, as root.

CPU is the sum over all daemons, including what they would have used while idle. Nomad's leaves out the two helper
processes that it starts for each task, as Orca's leaves out the container engine.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from msgspec.structs import replace

from simulations.bench.docker_sandbox import until
from simulations.bench.idle_resource_usage import cpu_s, memory_mb
from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.system.size.clusters import PATIENCE_S, client_of, running_nomad, running_orca, spec_of

PARTS = ("growth", "deploy", "submit", "start", "idle", "traffic", "memory", "drill")
FEW = 10
UPDATES = 10
STARTS = 30
SUBMITS = 200
SETTLE_S = 5.0


class Results:
    """The figures so far. Each is printed at once, because a run takes minutes."""

    def __init__(self, parts):
        self.parts = set(parts)
        self.figures = {}
        self._began_at = time.monotonic()

    def wants(self, *parts):
        return not self.parts.isdisjoint(parts)

    def add(self, name, value):
        self.figures[name] = value
        print_progress(f"{time.monotonic() - self._began_at:4.0f} s  {name}: {value:.4g}")

    def rows(self, options):
        services, nodes = f"{options.services} services", f"{options.nodes} nodes"
        table = (
            ("growth", f"CPU to start one of the last tenth of {services}", "ms", "last tenth", "first tenth", 1.3),
            ("deploy", f"CPU for one deploy beside {services}", "ms", "beside many", "beside few", 1.3),
            ("submit", "CPU to submit a service without replicas", "ms", "Orca submit", "Nomad submit", 2),
            ("start", "CPU to start a service", "ms", "Orca start", "Nomad start", 1.5),
            ("idle", f"idle CPU of a node with {FEW} services", "%", "idle with few", "", 1.5),
            ("idle", f"idle CPU of a node with {services}", "%", "idle with many", "", 2),
            ("traffic", f"idle traffic of one of {nodes}", "B/s", "many nodes", "three nodes", 2),
            ("memory", "idle memory of a node", "MB", "Orca memory", "Nomad memory", 1.1),
            ("drill", f"deploy {services} of {options.replicas} replicas on {nodes}", "s", "deploy", "", None),
            ("drill", "update one service", "s", "update", "", None),
            ("drill", "elect a new leader", "s", "election", "", None),
            ("drill", "every node sees every replica as ready again", "s", "recovery", "", None),
            ("drill", "other elections", "terms", "other elections", "", 0),
        )
        for part, what, unit, name, baseline, goal in table:
            if self.wants(part) and name in self.figures:
                row = Measurement(bench=part, what=what, unit=unit, result=self.figures[name], goal=goal)
                limit = self.figures.get(baseline)
                yield replace(row, limit=limit, limit_name=f"({baseline})", is_goal_of_ratio=bool(baseline))


def used_s(cluster):
    return sum(map(cpu_s, cluster.pids))


def submit_ms(cluster, numbers, replicas):
    """Submit the services one by one, wait until they run, and return the CPU time for each."""
    before_s = used_s(cluster)
    for number in numbers:
        cluster.submit(number, replicas)
    if replicas:
        cluster.wait_started(numbers)
    time.sleep(1)  # the other nodes are still learning of it
    return (used_s(cluster) - before_s) / len(numbers) * 1000


def update_ms(orca, version):
    before_s = used_s(orca)
    for number in range(UPDATES):
        orca.submit(number, 1, version)
        orca.wait_started([number])
    return (used_s(orca) - before_s) / UPDATES * 1000


def idle_percent(orca, watch_s):
    time.sleep(SETTLE_S)
    before_s = used_s(orca)
    time.sleep(watch_s)
    return (used_s(orca) - before_s) / watch_s / len(orca.pids) * 100


def idle_bytes_per_s(orca, watch_s):
    def sent_bytes():
        return int(Path("/proc/net/dev").read_text().partition("lo:")[2].split()[0])

    time.sleep(3 * SETTLE_S)  # gossip slows down gradually after the last join
    before = sent_bytes()
    time.sleep(watch_s)
    return (sent_bytes() - before) / watch_s / len(orca.pids)


def compare(results, name, cluster):
    if results.wants("memory"):
        time.sleep(SETTLE_S)
        results.add(f"{name} memory", sum(memory_mb(pid)[0] for pid in cluster.pids) / len(cluster.pids))
    if results.wants("start"):
        submit_ms(cluster, range(3), 1)  # the first start on a node loads code
        results.add(f"{name} start", submit_ms(cluster, range(3, 3 + STARTS), 1))
    if results.wants("submit"):
        results.add(f"{name} submit", submit_ms(cluster, range(100, 100 + SUBMITS), 0))


def grow(results, orca, options):
    def measure(size, version):
        if results.wants("deploy"):
            results.add(f"beside {size}", update_ms(orca, version))
        if results.wants("idle"):
            results.add(f"idle with {size}", idle_percent(orca, options.watch))

    submit_ms(orca, range(FEW), 1)
    measure("few", version=2)

    tenth = options.services // 10
    results.add("first tenth", submit_ms(orca, range(FEW, FEW + tenth), 1))
    between = range(FEW + tenth, options.services - tenth)
    orca.client.deploy(*(spec_of(number, 1) for number in between))
    orca.wait_started(between)
    time.sleep(SETTLE_S)
    results.add("last tenth", submit_ms(orca, range(between.stop, options.services), 1))
    measure("many", version=3)


def drill(results, orca, options):
    """Deploy everything in one request, update one service, and kill the leader."""
    cluster = orca.cluster
    first_term = orca.client.call("GET", "/v1/quorum")["term"]

    began_at = time.monotonic()
    orca.client.deploy(*(spec_of(number, options.replicas) for number in range(options.services)))
    wait_all_ready(cluster, options.services * options.replicas)
    results.add("deploy", time.monotonic() - began_at)

    began_at = time.monotonic()
    orca.client = client_of(orca.leader)
    orca.submit(0, options.replicas, version=2)
    orca.wait_started([0])
    results.add("update", time.monotonic() - began_at)
    results.add("terms before the kill", orca.client.call("GET", "/v1/quorum")["term"] - first_term)

    leader = cluster.wait_leader()
    began_at = time.monotonic()
    leader.kill()
    successor = cluster.wait_leader()
    results.add("election", time.monotonic() - began_at)
    wait_all_ready(cluster, options.services * options.replicas)
    results.add("recovery", time.monotonic() - began_at)
    results.add("other elections", client_of(successor).call("GET", "/v1/quorum")["term"] - first_term - 1)
    # A split vote uses up a term without electing anyone.
    results.add("leaders since the start", sum(node.log.count("became leader") for node in cluster.nodes))


def wait_all_ready(cluster, count):
    """Wait until every node sees `count` ready replicas on the nodes that still run."""
    alive = {node.id for node in cluster.running}

    def sees_all(node):
        replicas = client_of(node).call("GET", "/v1/allocations")["allocations"]
        wanted = [replica for replica in replicas if replica["desired"] == "running" and replica["node"] in alive]
        ready = sum(replica["is_ready"] for replica in wanted)
        if ready != count:
            print_progress(f"{node.name} sees {ready} of {count} replicas as ready")
        return ready == count

    for node in reversed(cluster.running):
        until(lambda node=node: sees_all(node), f"{node.name} sees {count} replicas", timeout_s=PATIENCE_S, pause_s=4)


def run(results, options):
    if results.wants("traffic", "memory", "start", "submit"):
        with running_orca(3) as orca:
            if results.wants("traffic"):
                results.add("three nodes", idle_bytes_per_s(orca, options.watch))
            compare(results, "Orca", orca)

    if results.wants("growth", "deploy", "idle"):
        with running_orca(3, is_forked=True) as orca:
            grow(results, orca, options)

    if results.wants("traffic", "drill"):
        with running_orca(options.nodes, is_forked=True) as orca:
            if results.wants("traffic"):
                results.add("many nodes", idle_bytes_per_s(orca, options.watch))
            if results.wants("drill"):
                drill(results, orca, options)

    # Last, because its tasks outlive it.
    if options.nomad and results.wants("memory", "start", "submit"):
        with running_nomad(options.nomad, 3) as nomad:
            compare(results, "Nomad", nomad)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=PARTS, help="run only this part")
    parser.add_argument("--services", type=int, default=1000)
    parser.add_argument("--nodes", type=int, default=30, help="of the drill and of the idle traffic")
    parser.add_argument("--replicas", type=int, default=3, help="of each service in the drill")
    parser.add_argument("--watch", type=float, default=20.0, help="the seconds for which an idle cluster is measured")
    parser.add_argument("--nomad", default=shutil.which("nomad"), help="the program to compare with")
    options = parser.parse_args()

    # In namespaces of its own, all traffic is the cluster's, and no process or mount outlives the run.
    if os.getpid() != 1:
        with tempfile.TemporaryDirectory(prefix="orca-") as scratch:
            command = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", sys.executable, *sys.orig_argv[1:]]
            sys.exit(subprocess.call(command, env={**os.environ, "TMPDIR": scratch}))
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    results = Results(options.only or PARTS)
    try:
        run(results, options)
    finally:
        show(results.rows(options))


if __name__ == "__main__":
    main()
