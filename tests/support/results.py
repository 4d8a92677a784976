"""The result of each test file, written as soon as the file ends, so that an interrupted run can continue.

A file counts as a whole, because the steps of a scenario build on each other. It is skipped later only if every one of
its tests has passed.
"""

import collections
import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import sys
from dataclasses import asdict, dataclass, field

from tests.support.paths import ROOT
from tests.support.schedule import work_unit

DIRECTORY = ROOT / "build" / "test-results"


@dataclass
class Result:
    """`unit` is a file, a directory whose files share a cluster, or a check. `failed` has the names of tests."""

    unit: str
    seconds: float = 0
    passed: int = 0
    skipped: int = 0
    failed: list[str] = field(default_factory=list)

    @property
    def has_passed(self):
        return not self.skipped and not self.failed


def append_result(path, result):
    """Several workers write to one file, so each result is a single write."""
    with path.open("ab", buffering=0) as file:
        # The first newline ends a line that a power cut has left unfinished.
        file.write(f"\n{json.dumps(asdict(result))}\n".encode())


def read_results(path):
    """Return the results in the order in which they were written. A damaged one is left out, so it runs again."""
    results = []
    for line in path.read_bytes().splitlines() if path.exists() else ():
        with contextlib.suppress(ValueError, TypeError):
            results.append(Result(**json.loads(line)))
    return results


class ResultWriter:
    """A pytest plugin. With several workers, each writes the results of its own files."""

    def __init__(self, path):
        self._path = path
        self._tests_left = collections.Counter()
        self._results = {}

    def pytest_collection_finish(self, session):
        self._tests_left.update(work_unit(item.nodeid) for item in session.items)

    def pytest_runtest_logreport(self, report):
        unit = work_unit(report.nodeid)
        if unit not in self._tests_left:
            return  # This process only receives the workers' reports.

        result = self._results.setdefault(unit, Result(unit))
        result.seconds += report.duration
        if report.failed:
            result.failed.append(report.nodeid)
        elif report.skipped:
            result.skipped += 1
        elif report.when == "call":
            result.passed += 1

        if report.when == "teardown":
            self._tests_left[unit] -= 1
            if not self._tests_left[unit]:
                append_result(self._path, result)


def fingerprint(root):
    """Identify all that a result depends on: the commit, uncommitted changes, Python and the tests' variables.

    Return an empty string outside a git checkout.
    """

    def git(*arguments):
        return subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=True).stdout

    try:
        parts = [git("rev-parse", "HEAD"), git("diff", "--binary", "HEAD")]
        untracked = git("ls-files", "-z", "--others", "--exclude-standard").split(b"\0")[:-1]
    except (OSError, subprocess.CalledProcessError):
        return ""

    for name in untracked:
        path = root / os.fsdecode(name)
        parts += [name, path.read_bytes() if path.is_file() else b""]
    variables = sorted(item for item in os.environ.items() if item[0].startswith("ORCA_"))
    return hashlib.sha256(repr((parts, variables, sys.version)).encode()).hexdigest()


def open_results(directory, code_fingerprint):
    """Prepare `directory` for a run. Its results are kept only if they have this fingerprint, which may be empty."""
    marker = directory / "fingerprint"
    is_same_code = bool(code_fingerprint) and marker.exists() and marker.read_text() == code_fingerprint
    if not is_same_code:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        marker.write_text(code_fingerprint)
