"""Measure the pause in writes that each fault causes, for Orca and Patroni at once, and then Orca's throughput."""

import argparse
import contextlib
import statistics

from simulations.bench.report import Measurement, print_progress, show
from simulations.bench.system.postgres import throughput
from simulations.bench.system.postgres.faults import FAULTS, LIMIT_S, Site
from simulations.bench.system.postgres.patroni import PACKAGES, missing_programs
from tests.support.hosts.cluster import running_cluster
from tests.support.hosts.engines import current_docker

PARTS = (*FAULTS, "pgbench", "saturation")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", choices=PARTS, help="run this part; may be repeated")
    parser.add_argument("--rounds", type=int, default=3, help="trials of each fault (default: 3)")
    parser.add_argument("--minutes", type=float, default=10, help="length of the saturation (default: 10)")
    arguments = parser.parse_args()
    if missing_programs():
        parser.error(f"{', '.join(missing_programs())} not found; install Debian's {PACKAGES}")
    return arguments


def measure_fault(site, name, rounds):
    fault, pauses = FAULTS[name], []
    for _ in range(rounds):
        pauses.append(site.trial(fault))
        print_progress(f"{name}: Orca {pauses[-1][0]:.1f} s, Patroni {pauses[-1][1]:.1f} s")
    orca, patroni = map(statistics.median, zip(*pauses, strict=True))
    peer = "Patroni, until the fault was undone" if patroni >= LIMIT_S else "Patroni"
    pause = {"bench": "postgres", "what": f"no writes: {name}", "unit": "s", "is_goal_of_ratio": False}
    return Measurement(result=orca, limit=patroni, limit_name=peer, goal=fault.goal_s, **pause)


def main():
    arguments, results = parse_arguments(), []
    parts = arguments.only or PARTS
    with running_cluster([current_docker()] * 3, has_registry=True, is_on_disk=True, has_workstation=False) as cluster:
        if faults := [name for name in FAULTS if name in parts]:
            with contextlib.closing(Site(cluster)) as site:
                results += [measure_fault(site, name, arguments.rounds) for name in faults]
        if "pgbench" in parts or "saturation" in parts:
            ledger = throughput.deploy_ledger(cluster)
            results += [throughput.compare(cluster, ledger)] if "pgbench" in parts else []
            results += [throughput.saturate(cluster, ledger, arguments.minutes)] if "saturation" in parts else []
    show(results)


if __name__ == "__main__":
    main()
