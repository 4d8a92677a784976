"""`python -m tests`: the one command that checks everything, here and in CI.

Stages, in order: format, lint, types, import contracts, tests, and a smoke simulation
where there is one. A failed stage does not stop the next. The last line is a summary in
pytest's form, in which every stage without tests of its own counts as one test. Exit code
0 only when nothing failed and at least one test ran.

`--nightly` adds the tests marked `nightly`, and runs the long ones at full length (`NIGHTLY`).
"""

import argparse
import os
import shlex
import subprocess
import sys
import tempfile
import time
import xml.etree.ElementTree as ET
from collections.abc import Mapping, MutableMapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from tests.support import constraints

ROOT = Path(__file__).resolve().parent.parent
FAST = "not nightly and not integration and not docker and not slow"
SHARED_OUT = ("-n", "3", "--dist", "loadfile", "--no-loadscope-reorder")
"""Three processes, each with whole files, in their order: those that mostly wait for real time come first."""
NOTHING_RAN: Final = "no test ran, which is no success"
ALONE_FILES: Final = ("tests/process/orca/cli/test_demo.py", "tests/dashboard")
NIGHTLY: Final[Mapping[str, str]] = {
    "ORCA_SIM_SEEDS": "1000",
    "ORCA_POWER_CUTS": "200",
    "ORCA_KILL_S": "600",
    "ORCA_PARTITION_S": "600",
    "ORCA_BODY_MB": "10240",
    "ORCA_SLOW_JUDGES": "1",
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
    "ORCA_PROJECTS": "250",
}
"""How long the tests are by night that are short by day: the variable that each reads, and its full length."""
NIGHTLY_TEST_S: Final = 4 * 3600
"""One test may take so long by night; by day the limit is in pyproject.toml."""


@dataclass(frozen=True)
class Stage:
    """One command and what a person should read while it runs."""

    name: str
    saying: str
    command: tuple[str, ...]
    mending: str = ""


@dataclass
class Counts:
    """How many tests ended how; a stage without tests is one test."""

    passed: int = 0
    failed: int = 0
    errors: int = 0
    skipped: int = 0

    def add(self, other: "Counts") -> None:
        """Count `other` in."""
        self.passed += other.passed
        self.failed += other.failed
        self.errors += other.errors
        self.skipped += other.skipped

    @property
    def is_good(self) -> bool:
        """Something passed and nothing failed."""
        return self.passed > 0 and self.failed == 0 and self.errors == 0

    def __str__(self) -> str:
        parts = ((self.failed, "failed"), (self.passed, "passed"), (self.skipped, "skipped"), (self.errors, "errors"))
        return ", ".join(f"{number} {word}" for number, word in parts if number) or "no tests ran"


@dataclass(frozen=True)
class Outcome:
    """How one stage ended."""

    stage: Stage
    counts: Counts
    seconds: float
    note: str = ""


@dataclass
class Options:
    """What the command line asks for."""

    fast: bool = False
    nightly: bool = False
    expression: str = ""
    only: list[str] = field(default_factory=list)
    extra: list[str] = field(default_factory=list)

    @property
    def is_whole(self) -> bool:
        """Whether no tests were selected, so that those marked `alone` run in a stage of their own."""
        return not (self.fast or self.expression or self.extra)


def static_stages() -> tuple[Stage, ...]:
    """The stages that read the code without running it."""
    python = sys.executable
    lint_imports = str(Path(python).parent / "lint-imports")
    return (
        Stage("format", "ruff format: is every file formatted?", (python, "-m", "ruff", "format", "--check", "."),
              "fix with: python -m ruff format ."),
        Stage("lint", "ruff check: house rules that a linter knows", (python, "-m", "ruff", "check", "--quiet", "."),
              "some of it is fixed by: python -m ruff check --fix ."),
        Stage("types", "mypy --strict: the source packages", (python, "-m", "mypy")),
        Stage("imports", "import-linter: who may import whom", (lint_imports, "--no-logo")),
    )  # fmt: skip


def test_stage(options: Options, report: Path) -> Stage:
    """Pytest, with its results written to `report` as JUnit XML."""
    command = [sys.executable, "-m", "pytest", f"--junitxml={report}", *SHARED_OUT]
    kind = "unit, contract and integration tests"
    if options.fast:
        command += ["-m", FAST]
        kind = "unit and contract tests, without the slow ones and those that need sockets, disks or engines"
    elif options.is_whole:
        command += ["-m", "not alone" if options.nightly else "not nightly and not alone"]
    elif not options.nightly:
        command += ["-m", "not nightly"]
    if options.nightly:
        command += ["-o", f"faulthandler_timeout={NIGHTLY_TEST_S}"]
        kind += ", each in its full length"
    if options.expression:
        command += ["-k", options.expression]
        kind += f", those that match {options.expression!r}"
    return Stage("tests", f"pytest: {kind}", (*command, *options.extra))


def alone_stage(options: Options, report: Path) -> Stage:
    """The model needs idle cores, and Chromium aborts its requests whenever another test starts a container."""
    command = (sys.executable, "-m", "pytest", f"--junitxml={report}", "-m", "alone", *ALONE_FILES)
    return Stage("alone", "pytest: the real language model and the browser, which other tests would disturb", command)


def simulation_stage() -> Stage | None:
    """One short simulated run, where the simulator exists."""
    if not (ROOT / "simulations" / "__main__.py").exists():
        return None
    return Stage("simulation", "one simulated cluster, seed 1", (sys.executable, "-m", "simulations", "--seed", "1"))


def run_stage(stage: Stage) -> int:
    """Run `stage` with its output on ours; its exit code, 127 when the tool is not there."""
    print(f"\n── {stage.name}: {stage.saying}", flush=True)
    print(f"   $ {shlex.join(_shorten(stage.command))}", flush=True)
    try:
        return subprocess.run(stage.command, cwd=ROOT, env=_environ(), check=False).returncode
    except FileNotFoundError:
        print(f"{stage.command[0]} is not there: install the checks as README.md says.", flush=True)
        return 127


def run_static(stage: Stage) -> Outcome:
    """Run a stage that has no tests of its own: it counts as one."""
    began = time.monotonic()
    code = run_stage(stage)
    seconds = time.monotonic() - began
    if code == 0:
        return Outcome(stage, Counts(passed=1), seconds)
    return Outcome(stage, Counts(failed=1), seconds, stage.mending or f"exit code {code}")


def run_tests(options: Options, make_stage=test_stage) -> Outcome:
    """Run pytest and count from its own report, so that nothing is guessed from text."""
    with tempfile.TemporaryDirectory(prefix="orca-tests-") as scratch:
        report = Path(scratch) / "report.xml"
        stage = make_stage(options, report)
        began = time.monotonic()
        code = run_stage(stage)
        seconds = time.monotonic() - began
        counts = read_report(report)
    if code == 0 and counts.passed == 0:
        counts.failed += 1
        return Outcome(stage, counts, seconds, NOTHING_RAN)
    if code != 0 and counts.failed + counts.errors == 0:
        counts.errors += 1
        return Outcome(stage, counts, seconds, "no test was selected" if code == 5 else f"pytest ended with {code}")
    return Outcome(stage, counts, seconds)


def read_report(report: Path) -> Counts:
    """The counts in a JUnit report of pytest; all zero when it was not written."""
    counts = Counts()
    if not report.exists():
        return counts
    for suite in ET.parse(report).getroot().iter("testsuite"):
        total, failed, errors, skipped = (
            int(suite.get(key, "0")) for key in ("tests", "failures", "errors", "skipped")
        )
        counts.add(Counts(passed=total - failed - errors - skipped, failed=failed, errors=errors, skipped=skipped))
    return counts


def summary_line(total: Counts, seconds: float) -> str:
    """The closing line, in pytest's form."""
    return f" {total} in {seconds:.1f}s ".center(80, "=")


def run_all(options: Options) -> int:
    """Run every stage that is asked for, print the table and the summary; the exit code."""
    began = time.monotonic()
    outcomes: list[Outcome] = []
    for stage in static_stages():
        if not options.only or stage.name in options.only:
            outcomes.append(run_static(stage))
    if not options.only or "tests" in options.only:
        outcomes.append(run_tests(options))
    if "alone" in options.only or (options.is_whole and not options.only):
        alone = run_tests(options, alone_stage)
        if alone.note != NOTHING_RAN:
            outcomes.append(alone)  # otherwise this host has neither a model nor a browser, which CI does not allow
    smoke = simulation_stage()
    if smoke is not None and (not options.only or smoke.name in options.only):
        outcomes.append(run_static(smoke))
    total = Counts()
    print()
    for outcome in outcomes:
        total.add(outcome.counts)
        verdict = "ok" if outcome.counts.is_good else "FAILED"
        details = f"  {outcome.counts}" if outcome.stage.name in {"tests", "alone"} else ""
        note = f"  ({outcome.note})" if outcome.note else ""
        print(f"{outcome.stage.name:<11}{verdict:<7}{outcome.seconds:7.1f} s{details}{note}")
    print(summary_line(total, time.monotonic() - began), flush=True)
    return 0 if total.is_good and all(outcome.counts.is_good for outcome in outcomes) else 1


def parse_arguments(arguments: Sequence[str]) -> tuple[argparse.Namespace, list[str]]:
    """Our own options, and what follows `--` for pytest."""
    ours, extra = list(arguments), []
    if "--" in ours:
        at = ours.index("--")
        ours, extra = ours[:at], ours[at + 1 :]
    parser = argparse.ArgumentParser(
        prog="python -m tests", description="Check everything.", epilog="What follows -- goes to pytest."
    )
    stages = [stage.name for stage in static_stages()] + ["tests", "alone", "simulation"]
    parser.add_argument("-k", dest="expression", default="", metavar="EXPR", help="only tests whose names match")
    parser.add_argument("--fast", action="store_true", help="leave out integration, Docker and slow tests")
    parser.add_argument("--nightly", action="store_true", help="the long tests in full length, which takes hours")
    parser.add_argument("--only", action="append", default=[], choices=stages, help="only this stage; may be repeated")
    parser.add_argument("--constraints", action="store_true", help="write .ci/constraints*.txt again, check nothing")
    parser.add_argument("--upgrade", action="store_true", help="with --constraints: move to the newest versions")
    return parser.parse_args(ours), extra


def main(arguments: Sequence[str]) -> int:
    """Do what `arguments` ask for; the exit code."""
    parsed, extra = parse_arguments(arguments)
    if parsed.constraints:
        constraints.regenerate(ROOT, upgrade=parsed.upgrade)
        return 0
    where = (
        "CI: a skipped Docker test counts as failed"
        if os.environ.get("CI") == "true"
        else "without Docker, its tests are skipped"
    )
    print(f"Orca checks on Python {sys.version.split()[0]} ({where})", flush=True)
    if parsed.nightly:
        lengthen(os.environ)
    try:
        return run_all(
            Options(
                fast=parsed.fast,
                nightly=parsed.nightly,
                expression=parsed.expression,
                only=parsed.only,
                extra=extra,
            )
        )
    except KeyboardInterrupt:
        print("\nInterrupted.", flush=True)
        return 130


def lengthen(environment: MutableMapping[str, str]) -> None:
    """Give the long tests their full length, but for what `environment` says already, and say which."""
    for name, length in NIGHTLY.items():
        print(f"   {name}={environment.setdefault(name, length)}", flush=True)


def _environ() -> dict[str, str]:
    """Ours, but bytecode is kept: the tests start hundreds of nodes, and each would compile the same modules anew."""
    return {key: value for key, value in os.environ.items() if key != "PYTHONDONTWRITEBYTECODE"}


def _shorten(command: Sequence[str]) -> list[str]:
    return ["python" if word == sys.executable else word for word in command if not word.startswith("--junitxml=")]


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
