"""Run the deterministic simulator.

`--seed 7 --scenario raft` runs one seed, and `--trace` prints each of its events. `--seeds 1000` runs many; the default
is ORCA_SIM_SEEDS, or 50 (nightly runs use 1000 or more). `mutations` injects bugs and reports which are caught.
`pinned` runs the regression seeds.

Three commands print gossip tables and take `--members` and `--seeds`: `lifeguard` (false positives with each Lifeguard
component), `profiles` (speed and cost of each profile) and `scale` (10,000 members).
"""

import argparse
import gc
import os
import sys
import time
from collections.abc import Sequence
from typing import Final

from gossip.swim import LAN, ORCA
from simulations.gossip_cluster import large_cluster_experiment, lifeguard_experiment, profile_comparison
from simulations.mutations.mutation_runner import print_table
from simulations.scenarios import SCENARIOS, raft, services
from simulations.scenarios.regression_seeds import PINNED, PINNED_SERVICES
from simulations.scenarios.report import Report
from simulations.seed_runner import Batch, run_batch

SEEDS_DEFAULT: Final = 50
GC_THRESHOLD: Final = 200_000
"""Garbage collection threshold. With Python's default, collection takes a tenth of a large run."""
TABLES: Final = ("lifeguard", "profiles", "scale")


def print_line(line: str) -> None:
    """Print a line and flush it."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m simulations", description=__doc__)
    parser.add_argument("what", nargs="?", choices=["run", "pinned", "mutations", *TABLES], default="run")
    parser.add_argument("--scenario", choices=sorted(SCENARIOS), default="raft")
    parser.add_argument("--seed", type=int, help="run only this seed")
    parser.add_argument("--first", type=int, default=1, help="first seed to run")
    parser.add_argument(
        "--seeds", type=int, help=f"number of seeds to run (default: ORCA_SIM_SEEDS, or {SEEDS_DEFAULT})"
    )
    parser.add_argument("--trace", action="store_true", help="with --seed: print every event")
    parser.add_argument(
        "--only", action="append", default=[], metavar="NAME", help="with mutations: run only this mutation"
    )
    parser.add_argument("--members", type=int, help="with lifeguard, profiles or scale: number of members")
    return parser.parse_args(arguments)


def replay_command(report: Report) -> str:
    """Return the command that replays this run."""
    return f"python -m simulations --scenario {report.scenario} --seed {report.seed} --trace"


def show_failure(report: Report) -> None:
    """Print the first violations and the replay command."""
    for violation in report.violations[:5]:
        print_line(f"  {violation}")
    print_line(f"  replay: {replay_command(report)}")


def seed_count(given: int | None) -> int:
    """Return the number of seeds to run."""
    return given if given is not None else int(os.environ.get("ORCA_SIM_SEEDS", SEEDS_DEFAULT))


def run_one(scenario: str, seed: int, *, is_traced: bool) -> int:
    """Run one seed. Return 1 if it fails."""
    began = time.monotonic()
    report = SCENARIOS[scenario](seed, print_line if is_traced else None)
    print_line(str(report))
    print_line(format_speed(report.virtual_s, time.monotonic() - began))
    if not report.is_good:
        show_failure(report)
    return 0 if report.is_good else 1


def run_many(scenario: str, first: int, count: int) -> int:
    """Run many seeds. Return 1 if one fails, or if an enabled fault never had an effect."""
    began = time.monotonic()

    def tell(report: Report) -> None:
        if not report.is_good:
            print_line(str(report))
            show_failure(report)

    batch = run_batch(lambda seed: SCENARIOS[scenario](seed, None), range(first, first + count), tell=tell)
    show_batch(batch, time.monotonic() - began)
    return 0 if batch.is_good else 1


def run_pinned() -> int:
    """Run the regression seeds. Return 1 if one fails."""
    back = 0
    for pin in PINNED:
        report = raft.run(pin.seed, pin.plan)
        back += not report.is_good
        print_line(f"{'ok' if report.is_good else 'REGRESSED'}: seed {pin.seed}, {pin.what}")
    for one in PINNED_SERVICES:
        report = services.run(one.seed, plan=one.plan)
        back += not report.is_good
        print_line(f"{'ok' if report.is_good else 'REGRESSED'}: services seed {one.seed}, {one.what}")
    return 1 if back else 0


def format_speed(virtual_s: float, seconds: float) -> str:
    """Format the simulation speed relative to real time."""
    return (
        f"{virtual_s:.0f} virtual s in {seconds:.1f} s: {virtual_s / max(seconds, 1e-9):.1f} times as fast as real time"
    )


def show_batch(batch: Batch, seconds: float) -> None:
    """Print the totals and the effects of each fault."""
    print_line(f"{batch.runs} runs, {len(batch.failures)} failed, {seconds:.1f} s")
    print_line(format_speed(batch.virtual_s, seconds))
    print_line(f"{batch.done} operations, {batch.steps} state machine steps")
    bites = batch.coverage
    print_line("effects: " + ", ".join(f"{knob} {bites.effects[knob]} in {bites.drawn[knob]}" for knob in bites.drawn))
    if batch.metrics:
        print_line("totals: " + ", ".join(f"{name} {amount:.6g}" for name, amount in batch.metrics.items()))
    if batch.ineffective_faults:
        print_line(f"these faults were enabled but never had an effect: {', '.join(batch.ineffective_faults)}")


def print_gossip_table(what: str, members: int | None, seeds: int | None) -> int:
    """Print one gossip table. Return 1 if it misses its goals."""
    if what == "lifeguard":
        return lifeguard_experiment.print_table(print_line, members or 64, range(1, (seeds or 1) + 1))
    if what == "profiles":
        return profile_comparison.print_table(print_line, members or 32, range(1, (seeds or 3) + 1))
    return large_cluster_experiment.print_table(
        print_line, {"lan": LAN, "orca": ORCA}, members or 500, seeds=seeds or 10
    )


def main(arguments: Sequence[str]) -> int:
    """Run the requested command and return the exit code."""
    options = parse(arguments)
    gc.set_threshold(GC_THRESHOLD)
    if options.what == "mutations":
        return print_table(print_line, options.only, options.seeds)
    if options.what == "pinned":
        return run_pinned()
    if options.what in TABLES:
        return print_gossip_table(options.what, options.members, options.seeds)
    if options.seed is not None:
        return run_one(options.scenario, options.seed, is_traced=options.trace)
    return run_many(options.scenario, options.first, seed_count(options.seeds))


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
