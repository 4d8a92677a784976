"""`python -m tests`: the one command that runs the checks and tests, here and in CI.

A run has one of four lengths (`tests/support/lengths.py`). The stages that depend on real time run one after the
other. The stages that only need CPU time run beside the `alone` stage, at a low priority, in the time that it waits.

A run with `--all` or `--nightly` continues an earlier one of the same code (`tests/support/results.py`). It skips the
checks and files that have passed, and counts them in its summary.

A failed stage does not stop the next. The last line is a summary in pytest's form, in which a static check counts as
one test. The exit code is 0 only if nothing failed and the selection was not empty.
"""

import argparse
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path

from tests.support import constraints, failure_logs, lengths, results, schedule
from tests.support.background import Background
from tests.support.junit import Counts, failure_reasons, read_counts, slowest_files
from tests.support.paths import ROOT
from tests.system.apps import results as app_results
from tests.system.apps import table as apps_table

NIGHTLY = {
    "ORCA_SIM_SEEDS": "1000",
    "ORCA_POWER_CUTS": "200",
    "ORCA_KILL_S": "600",
    "ORCA_PARTITION_S": "600",
    "ORCA_BODY_MB": "10240",
    "ORCA_CHURN_S": "1800",
    "ORCA_FUZZ_CASES": "1000000",
    "ORCA_COMPOSE_SEEDS": "500",
    "ORCA_CONTEXT_SEEDS": "1000",
    "ORCA_DEPLOY_SEEDS": "40",
    "ORCA_FILE_MINUTES": "30",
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
"""The limit for one nightly test, or one of a stage that runs on request."""
SLOW_TEST_S = 900
"""The limit for a test that shares the cores with the rest of a run. Its own waits should fail first and give their
reason. The limit for a test that runs by itself is in pyproject.toml."""
SLOWEST = 8
FAILURES_SHOWN = 5
NOTHING_SELECTED = 5
"""An exit code of pytest."""
CI_SECONDS = results.DIRECTORY / lengths.MEDIUM / "seconds"
"""How long the last run with `--ci` took. It exists only if that run had every stage and was not interrupted."""


@dataclass(frozen=True)
class Check:
    """A command that counts as one test. Without the program that it `needs`, it is skipped like one."""

    name: str
    command: tuple[str, ...]
    hint: str = ""
    needs: str = ""


@dataclass(frozen=True)
class Tier:
    """One run of pytest. `workers` is more than the two cores where the tests mostly wait."""

    name: str
    paths: str
    workers: int
    markers: str = "not alone and not guests and not apps"


@dataclass(frozen=True)
class Outcome:
    name: str
    counts: Counts
    seconds: float
    note: str = ""
    failures: tuple[str, ...] = ()
    earlier_failures: tuple[str, ...] = ()


PYTHON = (sys.executable, "-m")
CHECKS = (
    Check("format", (*PYTHON, "ruff", "format", "--check", "."), "fix with: python -m ruff format ."),
    Check("lint", (*PYTHON, "ruff", "check", "--quiet", "."), "fix some with: python -m ruff check --fix ."),
    Check("javascript", (*PYTHON, "tests.javascript"), "fix some with: python -m tests.javascript --write", "npm"),
    Check("types", (*PYTHON, "mypy")),
    Check("imports", (str(Path(sys.executable).parent / "lint-imports"), "--no-logo")),
    Check("simulation", (*PYTHON, "simulations", "--seed", "1")),
)
LOWEST = Check("lowest", (*PYTHON, "tests.lowest_versions"), "raise the lower bound in pyproject.toml")
UNIT = Tier("unit", "tests/unit tests/recorded", 2)
PROCESS = Tier("process", "tests/process", 6)
# Two clusters use up two cores. With a third, a deploy that takes a minute can reach its deadline.
SYSTEM = Tier("system", "tests/system", 2)
# In these scenarios, the product itself would react to a second cluster on the same cores.
ALONE = Tier("alone", "tests/system", 0, "alone")
TIERS = (UNIT, PROCESS, SYSTEM, ALONE)
CI_TIERS = (UNIT, PROCESS, SYSTEM)
GUESTS = Tier("guests", "tests/system/guests", 0, "guests")
APPS = Tier("apps", "tests/system/apps", 0, "apps")
ON_REQUEST = (GUESTS, APPS)
"""The stages that run only if `--only` names them."""


def names_paths(options):
    """Return whether the arguments for pytest include a file or directory of tests."""
    return any(word.removeprefix(f"{ROOT}/").removeprefix("./").startswith("tests") for word in options.extra)


def run_length(options):
    """Return the longest length that `options` ask for."""
    if options.nightly:
        return lengths.NIGHTLY
    if options.all:
        return lengths.LONG
    if options.ci:
        return lengths.MEDIUM
    if options.fast:
        return lengths.SHORT
    # Someone who asks for tests by name expects them to run, whatever their length.
    if options.expression or names_paths(options):
        return lengths.NIGHTLY
    return lengths.LONG if options.only else lengths.SHORT


def results_directory(options):
    """Return where the run keeps its results. One of the short length, or of only some tests, keeps none."""
    has_whole_files = not (options.expression or options.extra)
    if has_whole_files and (options.ci or options.all or options.nightly):
        return results.DIRECTORY / run_length(options)
    return None


def select(options):
    """Return the checks and the tiers that `options` ask for."""
    only = set(options.only)
    checks = [check for check in CHECKS if not only or check.name in only]
    tiers = [tier for tier in TIERS if not only or only & {"tests", tier.name}]

    is_whole_run = not (only or options.fast or options.expression or options.extra)
    if "lowest" in only or (is_whole_run and options.nightly):
        checks.append(LOWEST)

    if options.fast:
        tiers = [tier for tier in tiers if tier is UNIT]
    elif run_length(options) == lengths.SHORT:
        # Test hosts need root. The few short process tests are not worth starting workers for.
        tiers = [UNIT, replace(PROCESS, workers=0)]
    elif run_length(options) == lengths.MEDIUM:
        tiers = [tier for tier in tiers if tier in CI_TIERS]

    if requested := [tier for tier in ON_REQUEST if tier.name in only]:
        tiers += requested
    elif tiers and names_paths(options):
        tiers = [Tier("tests", "tests", 0, "not guests and not apps")]  # named paths replace those of every tier
    return checks, tiers


def pytest_command(tier, options):
    markers = tier.markers if options.nightly else f"{tier.markers} and not third_party"
    command = [*PYTHON, "pytest", "-o", f"testpaths={tier.paths}", "-m", markers, f"--durations={SLOWEST}"]
    command.append(f"--length={run_length(options)}")
    if tier.workers:
        command += ["-n", str(tier.workers), "--dist", "loadfile", "--no-loadscope-reorder"]
    if options.nightly or tier in ON_REQUEST:
        command += ["-o", f"faulthandler_timeout={LONG_TEST_S}"]
    elif tier in TIERS:
        command += ["-o", f"faulthandler_timeout={SLOW_TEST_S}"]
    if options.expression:
        command += ["-k", options.expression]
    return [*command, *options.extra]


def heading(name, command):
    return f"\n── {name}: {shlex.join(command).replace(sys.executable, 'python')}"


def environ():
    """Return the environment of every stage."""
    variables = dict(os.environ)
    # The tests start hundreds of nodes, and without bytecode each would compile the same modules.
    variables.pop("PYTHONDONTWRITEBYTECODE", None)
    # NumPy would start a thread for each core in every process that imports it, and those threads spin.
    variables.setdefault("OPENBLAS_NUM_THREADS", "1")
    return variables


def run_in_foreground(command, env):
    """Run a command, print its output as it comes, and return its exit code."""
    return subprocess.run(command, cwd=ROOT, env=env, check=False).returncode


def run_check(check, run=run_in_foreground, say=print):
    """Run a check with `run`, report through `say`, and return the outcome."""
    began = time.monotonic()
    say(heading(check.name, check.command))
    if check.needs and not shutil.which(check.needs):
        counts = Counts(failed=1) if os.environ.get("CI") == "true" else Counts(skipped=1)
        return Outcome(check.name, counts, 0, f"install {check.needs} to run it")

    if shutil.which(check.command[0]):
        code = run(check.command, environ())
    else:
        say(f"{check.command[0]} is not installed; run .ci/test")
        code = 127

    seconds = time.monotonic() - began
    if code:
        return Outcome(check.name, Counts(failed=1), seconds, check.hint or f"exit code {code}")
    return Outcome(check.name, Counts(passed=1), seconds)


def run_tier(tier, options, run=run_in_foreground, say=print, results_file=None, skipped_units=()):
    """Run pytest like a check, and take the counts from its report rather than from its output."""
    command = pytest_command(tier, options)
    began = time.monotonic()
    say(heading(tier.name, command))
    with tempfile.TemporaryDirectory(prefix="orca-tests-") as scratch:
        report = Path(scratch) / "report.xml"
        command.append(f"--junitxml={report}")
        if results_file:
            command.append(f"--results={results_file}")
        command += [f"--ignore={unit}" for unit in skipped_units]
        code = run(command, environ())
        counts = read_counts(report)
        failures = tuple(failure_reasons(report))
        for name, seconds in slowest_files(report, SLOWEST):
            say(f"{seconds:6.0f} s  {name}")

    is_filtered_out = code == NOTHING_SELECTED and (options.expression or options.extra or skipped_units)
    if code and not is_filtered_out and not counts.has_failures:
        return Outcome(tier.name, counts + Counts(errors=1), time.monotonic() - began, f"pytest exited with {code}")
    return Outcome(tier.name, counts, time.monotonic() - began, failures=failures)


def run_stage(stage, options, run=run_in_foreground, say=print):
    """Run what has not passed in an earlier attempt, and return the outcome of the whole stage."""
    directory = results_directory(options)
    if directory is None:
        return run_check(stage, run, say) if isinstance(stage, Check) else run_tier(stage, options, run, say)

    results_file = directory / f"{stage.name}.jsonl"
    earlier = results.read_results(results_file)
    passed = {result.unit: result.passed for result in earlier if result.has_passed}

    if isinstance(stage, Tier):
        outcome = run_tier(stage, options, run, say, results_file, sorted(passed))
    elif passed:
        outcome = Outcome(stage.name, Counts(), 0)
    else:
        outcome = run_check(stage, run, say)
        failed = [stage.name] if outcome.counts.has_failures else []
        result = results.Result(stage.name, outcome.seconds, outcome.counts.passed, outcome.counts.skipped, failed)
        results.append_result(results_file, result)

    return with_earlier_attempts(outcome, sum(passed.values()), earlier)


def with_earlier_attempts(outcome, passed, earlier):
    """Count the tests that have `passed` before. Name the `earlier` failures, so that a later pass hides none."""
    notes = [outcome.note] if outcome.note else []
    if passed:
        notes.append(f"{passed} in an earlier attempt")
    failures = [f"failed in an earlier attempt: {name}" for result in earlier for name in result.failed[:1]]
    counts = outcome.counts + Counts(passed=passed)
    return replace(outcome, counts=counts, note="; ".join(notes), earlier_failures=tuple(failures))


def run_stages(checks, tiers, options):
    """Run every stage and return the outcomes in the order of the stages."""
    stages = [*checks, *tiers]
    if ALONE in tiers:
        # Its one cluster at a time leaves much of the CPU time unused, but must get all that it asks for.
        foreground = ALONE
        niceness = 15
        in_background = [stage for stage in stages if stage in (*CHECKS, UNIT)]
    elif UNIT in tiers:
        foreground = UNIT
        niceness = 0
        in_background = [stage for stage in stages if stage in CHECKS]
    else:
        return [run_stage(stage, options) for stage in stages]

    outcomes = {}
    for stage in stages:
        if stage is foreground:
            with Background(niceness) as background:
                for other in in_background:
                    background.submit(run_stage, other, options, background.run, background.say)
                outcomes[stage] = run_stage(stage, options)
                outcomes.update(zip(in_background, background.finish(), strict=True))
        elif stage not in in_background:
            outcomes[stage] = run_stage(stage, options)
    return [outcomes[stage] for stage in stages]


def summary_line(total, seconds):
    return f" {total} in {seconds:.1f}s ".center(80, "=")


def run_all(options):
    """Run the selected stages, print a line for each and the summary, and return the exit code."""
    began = time.monotonic()
    checks, tiers = select(options)
    if directory := results_directory(options):
        # CI always starts from nothing, and keeps its results only for their durations.
        if options.fresh or run_length(options) == lengths.MEDIUM:
            shutil.rmtree(directory, ignore_errors=True)
        results.open_results(directory, results.fingerprint(ROOT))

    outcomes = run_stages(checks, tiers, options)
    if directory == CI_SECONDS.parent and (*checks, *tiers) == (*CHECKS, *CI_TIERS):
        CI_SECONDS.write_text(str(time.monotonic() - began))

    tier_counts = sum((outcome.counts for outcome in outcomes[len(checks) :]), Counts())
    if (tiers or not checks) and not (tier_counts.passed or tier_counts.has_failures):
        outcomes.append(Outcome("tests", Counts(errors=1), 0, "no test ran"))

    print()
    for outcome in outcomes:
        verdict = "FAILED" if outcome.counts.has_failures else "ok"
        note = f"  ({outcome.note})" if outcome.note else ""
        print(f"{outcome.name:<13}{verdict:<7}{outcome.seconds:7.1f} s  {outcome.counts}{note}")
        for failure in (*outcome.failures[:FAILURES_SHOWN], *outcome.earlier_failures):
            print(f"  {failure}")
    total = sum((outcome.counts for outcome in outcomes), Counts())
    print(summary_line(total, time.monotonic() - began))
    return int(total.has_failures)


def results_of(length):
    """Return the result of each test file in the last run of `length`."""
    files = [results.DIRECTORY / length / f"{tier.name}.jsonl" for tier in TIERS]
    return [result for file in files for result in results.read_results(file)]


def save_durations():
    """Record the durations of the last runs with `--ci` and `--all`, and print how long CI takes by them."""
    for length in (lengths.MEDIUM, lengths.LONG):
        if length == lengths.MEDIUM and CI_SECONDS.exists():
            schedule.save_ci_durations(results_of(length), float(CI_SECONDS.read_text()), CI_TIERS)
        else:
            passed = [result for result in results_of(length) if result.has_passed]
            schedule.save_durations(length, {result.unit: result.seconds for result in passed})

    durations = schedule.recorded_durations()
    for tier in CI_TIERS:
        print(f"{tier.name}: {schedule.elapsed_s(durations['medium'], [tier]) / 60:.1f} min in slow files")
    print(f"CI takes {schedule.expected_ci_s(CI_TIERS) / 60:.1f} of its {schedule.CI_BUDGET_S // 60} minutes")


def parse_arguments(arguments):
    """Parse our options. What follows `--` is returned as `extra`, for pytest."""
    end = arguments.index("--") if "--" in arguments else len(arguments)
    parser = argparse.ArgumentParser(
        prog="python -m tests",
        description="Run the static checks, the unit tests and three real nodes. This needs neither root nor Docker.",
        epilog="Arguments after -- go to pytest. Tests that are selected by name, stage or path run whatever their "
        "length, unless --ci or --fast is given.",
    )
    stages = [*(stage.name for stage in (*CHECKS, LOWEST, *TIERS, *ON_REQUEST)), "tests"]
    parser.add_argument("-k", dest="expression", default="", metavar="EXPR", help="select tests by name")
    parser.add_argument("--fast", action="store_true", help="run only the static checks and the unit tests")
    parser.add_argument("--ci", action="store_true", help="add the process tier and the main scenarios on test hosts")
    parser.add_argument("--all", action="store_true", help="add every other scenario")
    parser.add_argument("--nightly", action="store_true", help="like --all, with repeated rounds and the real model")
    parser.add_argument("--fresh", action="store_true", help="with --all or --nightly: also run what has passed before")
    parser.add_argument("--save-durations", action="store_true", help="update tests/durations.json and exit")
    parser.add_argument("--save-apps", action="store_true", help="publish the last results of the stage apps")
    parser.add_argument("--only", action="append", default=[], choices=stages, help="run this stage; may be repeated")
    parser.add_argument("--constraints", action="store_true", help="regenerate .ci/constraints*.txt and exit")
    parser.add_argument("--upgrade", action="store_true", help="with --constraints: move to the newest versions")
    return parser.parse_args(arguments[:end], argparse.Namespace(extra=arguments[end + 1 :]))


def lengthen(environment):
    """Set and print the nightly lengths, except for those that `environment` already has."""
    for name, length in NIGHTLY.items():
        print(f"   {name}={environment.setdefault(name, length)}")


def main(arguments):
    options = parse_arguments(arguments)
    if options.constraints:
        constraints.regenerate(ROOT, upgrade=options.upgrade)
        return 0
    if options.save_durations:
        save_durations()
        return 0
    if options.save_apps and APPS.name not in options.only:
        apps_table.publish()
        return 0
    skips = (
        "a skipped test fails" if os.environ.get("CI") == "true" else "tests without their prerequisites are skipped"
    )
    sys.stdout.reconfigure(line_buffering=True)  # or our lines would appear after those of the stages
    print(f"Orca checks on Python {sys.version.split()[0]}, {run_length(options)} run ({skips})")
    shutil.rmtree(failure_logs.DIRECTORY, ignore_errors=True)
    if APPS.name in options.only:
        shutil.rmtree(app_results.DIRECTORY, ignore_errors=True)
    if options.nightly:
        lengthen(os.environ)
    try:
        code = run_all(options)
    except KeyboardInterrupt:
        can_continue = results_directory(options) and run_length(options) != lengths.MEDIUM
        print("\nInterrupted. The same command continues this run." if can_continue else "\nInterrupted.")
        return 130

    if options.save_apps:
        apps_table.publish()  # also after a failure, because the manual shows bad rows too
    return code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
