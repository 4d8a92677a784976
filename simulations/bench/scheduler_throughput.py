"""Measure the time to place and commit a million replicas, with three voters and 10,000 simulated nodes.

Timed from the first deploy until every voter has all allocations in its state. This covers reading specs, planning,
synced log writes, replication over the mesh, and `apply`. The baseline is a NumPy loop that only picks the same number
of least loaded nodes. Goals: 60 s, 2 GiB per voter, and 50 ms to plan one more service.
"""

import os
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

import numpy as np

from simulations.bench.consensus import Orca
from simulations.bench.report import Measurement, print_progress, show

SERVICES: Final = int(os.environ.get("ORCA_BENCH_SERVICES", "1000"))
REPLICAS: Final = 1_000
NODES: Final = 10_000
TIMEOUT_S: Final = 600.0
MEBIBYTE: Final = 2**20


def bare_loop(services: int) -> float:
    """Time the selection of least loaded nodes for `services` services, updating only their load."""
    begun = time.perf_counter()
    load = np.zeros(NODES)
    for _ in range(services):
        best = np.argpartition(load, REPLICAS)[:REPLICAS]
        load[best] += 1.0
    return time.perf_counter() - begun


def main() -> list[Measurement]:
    """Place all replicas, preview one more service, and report the cost."""
    bare_s = bare_loop(SERVICES)
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as folder:
        group = Orca(Path(folder), module="simulations.bench.scheduler_voter_process")
        try:
            return _measure(group, bare_s)
        finally:
            group.stop()


def _measure(group: Orca, bare_s: float) -> list[Measurement]:
    workers, total = group.workers, SERVICES * REPLICAS
    for worker in workers.values():
        worker.request("believe", NODES)
    leader = workers[group.leader]
    print_progress(f"{leader.request('admit')['nodes']} nodes admitted")
    begun = time.monotonic()
    leader.request("deploy", SERVICES, REPLICAS)
    places = dict.fromkeys(workers, 0.0)
    peak = 0
    while not all(places.values()):
        for name, worker in workers.items():
            found = worker.request("count")
            peak = max(peak, found["rss"])
            if found["copies"] >= total and not places[name]:
                places[name] = time.monotonic() - begun
                print_progress(f"{name} has {found['copies']} replicas after {places[name]:.1f} s")
        if time.monotonic() - begun > TIMEOUT_S:
            raise RuntimeError(f"not all replicas were placed within {TIMEOUT_S:g} s")
        time.sleep(0.2)
    ahead = leader.request("look")
    what = f"{total} replicas of {SERVICES} services on {NODES} nodes, committed by 3 voters"
    return [
        Measurement(
            bench="schedule",
            what=what,
            unit="s",
            result=max(places.values()),
            limit=bare_s,
            limit_name="bare loop",
            goal=60,
            is_goal_of_ratio=False,
        ),
        Measurement(
            bench="schedule",
            what="peak memory of the largest voter",
            unit="MiB",
            result=peak / MEBIBYTE,
            goal=2048,
            is_goal_of_ratio=False,
        ),
        Measurement(
            bench="schedule",
            what="plan one more service of 1,000 replicas",
            unit="ms",
            result=ahead["again_s"] * 1000,
            goal=50,
            is_goal_of_ratio=False,
        ),
        Measurement(bench="schedule", what="the same, first call", unit="ms", result=ahead["first_s"] * 1000),
    ]


if __name__ == "__main__":
    show(main())
    sys.exit(0)
