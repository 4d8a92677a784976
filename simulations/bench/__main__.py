"""Run all benchmarks, or the named ones, and print one table: `python -m simulations.bench [NAME...]`."""

import argparse
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from simulations.bench import (
    cause_ranking_accuracy,
    cli_startup_time,
    compose_plan_time,
    consensus,
    container_recovery_time,
    dashboard,
    deploy,
    descriptor_growth,
    gossip,
    idle_resource_usage,
    join,
    leader_failover,
    log_archive,
    mesh,
    metrics_scrape_cost,
    notifications,
    partition,
    proxy,
    scheduler_throughput,
    shell_completion_latency,
    timeseries,
    wasm,
)
from simulations.bench.report import Measurement, print_progress, show

BENCHES: Final[dict[str, Callable[[], list[Measurement]]]] = {
    "causes": cause_ranking_accuracy.main,
    "dashboard": dashboard.main,
    "deploy": deploy.main,
    "descriptors": descriptor_growth.main,
    "failover": leader_failover.main,
    "figures": timeseries.main,
    "heal": container_recovery_time.main,
    "idle": idle_resource_usage.main,
    "cli": cli_startup_time.main,
    "consensus": consensus.main,
    "logs": log_archive.main,
    "mesh": mesh.main,
    "join": join.main,
    "metrics": metrics_scrape_cost.main,
    "notices": notifications.main,
    "gossip": gossip.main,
    "partition": partition.main,
    "plan": compose_plan_time.main,
    "proxy": proxy.main,
    "schedule": scheduler_throughput.main,
    "shell": shell_completion_latency.main,
    "wasm": wasm.measure,
}

IN_CHECKOUT: Final = (
    "network",
    "postgres",
    "restore",
    "rollouts",
    "size",
    "smuggling",
    "swarm",
    "takeover",
    "volumes",
    "wal_archive",
)
"""Programs in `system/`, which needs the test hosts and is not packaged. Each prints its own table."""
PARTS: Final = {"join"}
"""Benchmarks that run as part of another one, but can also run alone."""


def main() -> int:
    """Run the benchmarks in sequence. Return 2 for an unknown name."""
    known = (*BENCHES, *IN_CHECKOUT)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(known))
    parser.add_argument(
        "--only", action="append", default=[], help="run only this part of `size`, `swarm` or `postgres`"
    )
    given = parser.parse_args()
    names = given.names or (["swarm"] if given.only else [name for name in known if name not in PARTS])
    unknown = [name for name in names if name not in known]
    if unknown:
        print_progress(f"unknown benchmark {', '.join(unknown)}: choose from {', '.join(known)}")
        return 2
    lines: list[Measurement] = []
    failed = False
    for name in names:
        print_progress(f"{name} ...")
        if name in BENCHES:
            lines += BENCHES[name]()
        else:
            failed |= not _run_in_checkout(
                name, [f"--only={part}" for part in given.only if name in {"size", "swarm", "postgres"}]
            )
    if not set(names) <= set(IN_CHECKOUT):
        show(lines)
    return int(failed)


def _run_in_checkout(name: str, arguments: list[str]) -> bool:
    root = Path(__file__).parents[2]
    if not (root / "simulations" / "bench" / "system").is_dir():
        print_progress(f"cannot run {name}: it needs the test harness; run it from a clone of the repository")
        return False
    return subprocess.call([sys.executable, "-m", f"simulations.bench.system.{name}", *arguments], cwd=root) == 0


if __name__ == "__main__":
    sys.exit(main())
