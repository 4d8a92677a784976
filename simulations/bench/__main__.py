"""Run all benchmarks, or the named ones, and print one table: `python -m simulations.bench [NAME...]`."""

import argparse
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Final

from simulations.bench import (
    compose_plan_time,
    consensus,
    container_recovery_time,
    distant_upload,
    gossip,
    idle_resource_usage,
    leader_failover,
    log_archive,
    proxy,
    wasm,
)
from simulations.bench.report import Measurement, print_progress, show

BENCHES: Final[dict[str, Callable[[], list[Measurement]]]] = {
    "failover": leader_failover.main,
    "heal": container_recovery_time.main,
    "idle": idle_resource_usage.main,
    "consensus": consensus.main,
    "logs": log_archive.main,
    "gossip": gossip.main,
    "plan": compose_plan_time.main,
    "proxy": proxy.main,
    "upload": distant_upload.main,
    "wasm": wasm.measure,
}

IN_CHECKOUT: Final = (
    "deploy",
    "network",
    "postgres",
    "restore",
    "size",
    "smuggling",
    "takeover",
    "volumes",
    "wal_archive",
)
"""Programs in `system/`, which needs the test hosts and is not packaged. Each prints its own table."""


def main() -> int:
    """Run the benchmarks in sequence. Return 2 for an unknown name."""
    known = (*BENCHES, *IN_CHECKOUT)
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(known))
    parser.add_argument(
        "--only", action="append", default=[], help="run only this part of `size`, `deploy` or `postgres`"
    )
    given = parser.parse_args()
    names = given.names or (["deploy"] if given.only else list(known))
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
                name, [f"--only={part}" for part in given.only if name in {"size", "deploy", "postgres"}]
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
