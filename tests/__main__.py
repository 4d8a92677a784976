"""`python -m tests`: the one command that checks everything, here and in CI.

The static checks and the unit tests, which only need CPU time, run side by side. The tiers that depend on real time
follow, one after the other. A failed stage does not stop the next. The last line is a summary in pytest's form, in
which a static check counts as one test. The exit code is 0 only if nothing failed and the selection was not empty.
"""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.support import constraints
from tests.support.junit import Counts, failure_reasons, read_counts, slowest_files
from tests.support.paths import ROOT

NIGHTLY = {
    "ORCA_SIM_SEEDS": "1000",
    "ORCA_POWER_CUTS": "200",
    "ORCA_KILL_S": "600",
    "ORCA_PARTITION_S": "600",
    "ORCA_BODY_MB": "10240",
    "ORCA_CHURN_S": "1800",
    "ORCA_FUZZ_CASES": "1000000",
    "ORCA_COMPOSE_SEEDS": "500",
    "ORCA_JOIN_KILLS": "50",
    "ORCA_WRONG_TOKENS": "20000",
    "ORCA_TRAFFIC_S": "300",
    "ORCA_RELOAD_WORKERS": "1 2",
    "ORCA_BED_ROUNDS": "5",
    "ORCA_FIRST_TRANSPORTS": "wireguard vxlan",
    "ORCA_DATABASE_UPDATES": "20",
    "ORCA_WRITES_PER_S": "20",
    "ORCA_MOVE_KILLS": "20",
    "ORCA_MANY_EVENTS": "10000",
    "ORCA_CRASH_MOMENTS": "6",
    "ORCA_PROJECTS": "250",
    "ORCA_CHAOS_EPISODES": "100",
}
"""The variables from which tests read their length, with the values that `--nightly` gives them."""
LONG_TEST_S = 4 * 3600
"""The limit for one nightly or guest test."""
SYSTEM_TEST_S = 600
"""Long enough for a cluster to boot and for a wait to fail with its reason. The usual limit is in pyproject.toml."""
SLOWEST = 8
FAILURES_SHOWN = 5
NOTHING_SELECTED = 5
"""An exit code of pytest."""


@dataclass(frozen=True)
class Check:
    """A command that counts as one test."""

    name: str
    command: tuple[str, ...]
    hint: str = ""


@dataclass(frozen=True)
class Tier:
    """One run of pytest. `workers` is more than the two cores where the tests mostly wait."""

    name: str
    paths: str
    workers: int
    markers: str = "not alone and not guests"


@dataclass(frozen=True)
class Outcome:
    name: str
    counts: Counts
    seconds: float
    note: str = ""
    failures: tuple[str, ...] = ()


PYTHON = (sys.executable, "-m")
CHECKS = (
    Check("format", (*PYTHON, "ruff", "format", "--check", "."), "fix with: python -m ruff format ."),
    Check("lint", (*PYTHON, "ruff", "check", "--quiet", "."), "fix some with: python -m ruff check --fix ."),
    Check("types", (*PYTHON, "mypy")),
    Check("imports", (str(Path(sys.executable).parent / "lint-imports"), "--no-logo")),
    Check("simulation", (*PYTHON, "simulations", "--seed", "1")),
)
LOWEST = Check("lowest", (*PYTHON, "tests.lowest_versions"), "raise the lower bound in pyproject.toml")
UNIT = Tier("unit", "tests/unit tests/recorded", 2)
TIERS = (
    UNIT,
    Tier("process", "tests/process", 6),
    # Two clusters use up two cores. With a third, a deploy that takes a minute can reach its deadline.
    Tier("system", "tests/system", 2),
    # The model needs idle cores, and Chromium aborts its requests whenever another test starts a container.
    Tier("alone", "tests/system", 0, "alone"),
)
GUESTS = Tier("guests", "tests/system/guests", 0, "guests")


def select(options):
    """Return the checks and the tiers that `options` ask for."""
    only = set(options.only)
    checks = [check for check in CHECKS if not only or check.name in only]
    tiers = [tier for tier in TIERS if not only or only & {"tests", tier.name}]
    if "lowest" in only or (options.nightly and not (only or options.fast or options.expression or options.extra)):
        checks.append(LOWEST)
    if options.fast:
        tiers = [tier for tier in tiers if tier is UNIT]
    if "guests" in only:
        tiers.append(GUESTS)
    elif tiers and any(word.removeprefix(f"{ROOT}/").removeprefix("./").startswith("tests") for word in options.extra):
        tiers = [Tier("tests", "tests", 0, "not guests")]  # named paths replace those of every tier
    return checks, tiers


def pytest_command(tier, options):
    markers = tier.markers if options.nightly else f"{tier.markers} and not third_party"
    command = [*PYTHON, "pytest", "-o", f"testpaths={tier.paths}", "-m", markers, f"--durations={SLOWEST}"]
    if tier.workers:
        command += ["-n", str(tier.workers), "--dist", "loadfile", "--no-loadscope-reorder"]
    if options.nightly or tier is GUESTS:
        command += ["-o", f"faulthandler_timeout={LONG_TEST_S}"]
    elif tier.paths == "tests/system":
        command += ["-o", f"faulthandler_timeout={SYSTEM_TEST_S}"]
    if options.expression:
        command += ["-k", options.expression]
    return [*command, *options.extra]


def heading(name, command):
    return f"\n── {name}: {shlex.join(command).replace(sys.executable, 'python')}"


def environ():
    """Keep bytecode: the tests start hundreds of nodes, and each would compile the same modules."""
    return {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}


def run_check(check):
    """Return the outcome and the output."""
    began = time.monotonic()
    try:
        done = subprocess.run(check.command, cwd=ROOT, env=environ(), capture_output=True, text=True, check=False)
        code, output = done.returncode, done.stdout + done.stderr
    except FileNotFoundError:
        code, output = 127, f"{check.command[0]} is not installed; run .ci/test\n"
    counts, note = (Counts(failed=1), check.hint or f"exit code {code}") if code else (Counts(passed=1), "")
    return Outcome(
        check.name, counts, time.monotonic() - began, note
    ), f"{heading(check.name, check.command)}\n{output}"


def run_tier(tier, options):
    """Run pytest, and take the counts from its report rather than from its output."""
    command, began = pytest_command(tier, options), time.monotonic()
    print(heading(tier.name, command), flush=True)
    with tempfile.TemporaryDirectory(prefix="orca-tests-") as scratch:
        report = Path(scratch) / "report.xml"
        code = subprocess.run([*command, f"--junitxml={report}"], cwd=ROOT, env=environ(), check=False).returncode
        counts, failures = read_counts(report), tuple(failure_reasons(report))
        for name, seconds in slowest_files(report, SLOWEST):
            print(f"{seconds:6.0f} s  {name}", flush=True)
    is_filtered_out = code == NOTHING_SELECTED and (options.expression or options.extra)
    if code and not is_filtered_out and not counts.has_failures:
        return Outcome(tier.name, counts + Counts(errors=1), time.monotonic() - began, f"pytest exited with {code}")
    return Outcome(tier.name, counts, time.monotonic() - began, failures=failures)


def summary_line(total, seconds):
    return f" {total} in {seconds:.1f}s ".center(80, "=")


def run_all(options):
    """Run the selected stages, print a line for each and the summary, and return the exit code."""
    began = time.monotonic()
    checks, tiers = select(options)
    with ThreadPoolExecutor(1) as thread:
        checked = thread.map(run_check, checks)
        tested = [run_tier(tier, options) for tier in tiers if tier is UNIT]
        outcomes = []
        for outcome, output in checked:
            print(output, end="", flush=True)
            outcomes.append(outcome)
    tested += [run_tier(tier, options) for tier in tiers if tier is not UNIT]
    outcomes += tested
    if (tiers or not checks) and not any(one.counts.passed or one.counts.has_failures for one in tested):
        outcomes.append(Outcome("tests", Counts(errors=1), 0, "no test ran"))
    print()
    for one in outcomes:
        verdict, note = "FAILED" if one.counts.has_failures else "ok", one.note and f"  ({one.note})"
        print(f"{one.name:<11}{verdict:<7}{one.seconds:7.1f} s  {one.counts}{note}")
        for failure in one.failures[:FAILURES_SHOWN]:
            print(f"  {failure}")
    total = sum((one.counts for one in outcomes), Counts())
    print(summary_line(total, time.monotonic() - began), flush=True)
    return int(total.has_failures)


def parse_arguments(arguments):
    """Parse our options. What follows `--` is returned as `extra`, for pytest."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    parser = argparse.ArgumentParser(
        prog="python -m tests", description="Check everything.", epilog="Arguments after -- go to pytest."
    )
    stages = [*(stage.name for stage in (*CHECKS, LOWEST, *TIERS, GUESTS)), "tests"]
    parser.add_argument("-k", dest="expression", default="", metavar="EXPR", help="select tests by name")
    parser.add_argument("--fast", action="store_true", help="run only the static checks and the unit tests")
    parser.add_argument("--nightly", action="store_true", help="run for hours, and add the third-party suites")
    parser.add_argument("--only", action="append", default=[], choices=stages, help="run this stage; may be repeated")
    parser.add_argument("--constraints", action="store_true", help="regenerate .ci/constraints*.txt and exit")
    parser.add_argument("--upgrade", action="store_true", help="with --constraints: move to the newest versions")
    return parser.parse_args(arguments[:end], argparse.Namespace(extra=arguments[end + 1 :]))


def lengthen(environment):
    """Set and print the nightly lengths, except for those that `environment` already has."""
    for name, length in NIGHTLY.items():
        print(f"   {name}={environment.setdefault(name, length)}", flush=True)


def main(arguments):
    options = parse_arguments(arguments)
    if options.constraints:
        constraints.regenerate(ROOT, upgrade=options.upgrade)
        return 0
    skips = (
        "a skipped test fails" if os.environ.get("CI") == "true" else "tests without their prerequisites are skipped"
    )
    print(f"Orca checks on Python {sys.version.split()[0]} ({skips})", flush=True)
    if options.nightly:
        lengthen(os.environ)
    try:
        return run_all(options)
    except KeyboardInterrupt:
        print("\nInterrupted.", flush=True)
        return 130


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
