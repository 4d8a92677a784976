"""`python -m tests` and the rules for skips cannot be green by accident."""

import os
import re
import subprocess
import sys

import pytest

import tests.__main__ as runner
from tests.support.junit import Counts, failure_reasons, read_counts, slowest_files
from tests.support.paths import ROOT

PASSES = "def test_passes():\n    pass\n"
NEEDS_DOCKER = "import pytest\n@pytest.mark.docker\ndef test_it():\n    pass\n"
OTHER_OUTCOMES = """
def test_skips():
    pytest.skip("no luck")
def test_fails():
    assert False
@pytest.fixture
def broken():
    1 / 0
def test_errors(broken):
    pass
"""


def run_pytest(directory, files, *options, **variables):
    """Run pytest with our hooks and without a Docker engine."""
    for name, text in files.items():
        (directory / name).write_text(text)
    command = [sys.executable, "-m", "pytest", "-p", "tests.conftest", f"--rootdir={directory}", "-c", os.devnull]
    environ = {**os.environ, "CI": "", "DOCKER_HOST": f"unix://{directory}/absent.sock", **variables}
    command += ["-p", "no:cacheprovider", f"--junitxml={directory}/report.xml", *options, directory]
    return subprocess.run(command, cwd=ROOT, env=environ, capture_output=True, text=True, check=False, timeout=120)


def test_skipped_tests_are_listed_and_every_outcome_is_counted(tmp_path):
    done = run_pytest(tmp_path, {"test_one.py": NEEDS_DOCKER + PASSES + OTHER_OUTCOMES})
    assert "1 skipped, no Docker engine answers" in done.stdout
    assert "\n  test_one.py::test_it\n" in done.stdout
    assert read_counts(tmp_path / "report.xml") == Counts(passed=1, failed=1, errors=1, skipped=2)
    assert [name for name, _ in slowest_files(tmp_path / "report.xml", 5)] == ["test_one"]
    reason, setup_reason = failure_reasons(tmp_path / "report.xml")
    assert "failed on setup" in setup_reason
    assert re.fullmatch(r"test_fails at \S*test_one.py:11: assert False", reason)


def test_every_kind_of_skip_fails_in_ci(tmp_path):
    files = {
        "test_one.py": NEEDS_DOCKER + OTHER_OUTCOMES,
        "test_two.py": "import pytest\npytest.importorskip('absent')",
    }
    done = run_pytest(tmp_path, files, "--continue-on-collection-errors", CI="true")
    for reason in ("no Docker engine answers", "no luck", "could not import 'absent'"):
        assert f"with CI=true it has to run ({reason}" in done.stdout
    assert read_counts(tmp_path / "report.xml") == Counts(failed=2, errors=3)


def test_run_that_selects_no_test_fails(capfd):
    arguments = ["--only", "tests", "-k", "no_test_has_this_name", "--", "tests/process/project"]
    assert runner.run_all(runner.parse_arguments(arguments)) == 1
    assert " 1 errors in " in capfd.readouterr().out.splitlines()[-1]


@pytest.mark.parametrize(
    ("command", "counts", "output"),
    [
        (("sh", "-c", "echo bad; exit 3"), Counts(failed=1), "\nbad\n"),
        (("/nowhere/tool",), Counts(failed=1), "is not installed"),
        (("true",), Counts(passed=1), ""),
    ],
)
def test_check_fails_if_its_tool_fails_or_is_missing(command, counts, output):
    outcome, printed = runner.run_check(runner.Check("name", command))
    assert outcome.counts == counts
    assert output in printed
