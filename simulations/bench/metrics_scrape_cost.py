"""Measure the cost of a metrics scrape: `python -m simulations.bench.metrics_scrape_cost`.

A node with 1,000 services is scraped repeatedly while `/healthz` is polled to reveal event loop stalls. The baseline is
a scrape of a node without services. Goal: a median of at most 100 ms.
"""

import statistics
import tempfile
import threading
import time
import urllib.request
from pathlib import Path
from typing import Final

from simulations.bench.node_process import NodeProcess, idle_spec, running_node
from simulations.bench.report import Measurement, print_progress, show

SERVICES: Final = 1_000
ROUNDS: Final = 20
GOAL_MS: Final = 100.0
_CHUNK: Final = 100


def _scrapes(node: NodeProcess) -> float:
    """Return the median scrape time in milliseconds."""
    times = []
    for _ in range(ROUNDS):
        began = time.perf_counter()
        with urllib.request.urlopen(f"http://127.0.0.1:{node.api}/metrics", timeout=30) as reply:
            text = reply.read()
        times.append((time.perf_counter() - began) * 1000)
        assert b"orca_build_info" in text
    return statistics.median(times)


def _slowest_response_ms(node: NodeProcess, is_over: threading.Event) -> float:
    """Poll `/healthz` until `is_over` and return the slowest response time in milliseconds."""
    worst, asking = 0.0, node.fresh(30)
    while not is_over.is_set():
        began = time.perf_counter()
        asking.call("GET", "/healthz")
        worst = max(worst, (time.perf_counter() - began) * 1000)
        time.sleep(0.005)
    return worst


def main() -> list[Measurement]:
    """Measure scrapes with 0 and 1,000 services, and their effect on other requests."""
    with tempfile.TemporaryDirectory(prefix="orca-bench-") as made, running_node(Path(made), "--no-docker") as node:
        _scrapes(node)
        limit = _scrapes(node)
        for first in range(0, SERVICES, _CHUNK):
            node.deploy(*(idle_spec(number) for number in range(first, first + _CHUNK)))
        print_progress(f"metrics: deployed {SERVICES} services")
        worst: list[float] = []
        is_over = threading.Event()
        beside = threading.Thread(target=lambda: worst.append(_slowest_response_ms(node, is_over)))
        beside.start()
        result = _scrapes(node)
        is_over.set()
        beside.join()
    return [
        Measurement(
            bench="metrics",
            what=f"scrape of {SERVICES:,} services, p50",
            unit="ms",
            result=result,
            limit=limit,
            limit_name="without services",
        ),
        Measurement(bench="metrics", what="the same", unit="ms", result=result, goal=GOAL_MS, is_goal_of_ratio=False),
        Measurement(bench="metrics", what="slowest API response during scrapes", unit="ms", result=worst[0]),
    ]


if __name__ == "__main__":
    show(main())
