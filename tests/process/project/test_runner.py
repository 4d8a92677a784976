"""`python -m tests` and the rules for skips cannot be green by accident."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import tests.__main__ as runner
from tests.support.background import Background
from tests.support.junit import Counts, failure_reasons, read_counts, slowest_files
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = pytest.mark.long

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
LENGTHS = """
import pytest
pytestmark = pytest.mark.medium
def test_medium_file():
    pass
@pytest.mark.short
def test_short_function():
    pass
@pytest.mark.long
@pytest.mark.parametrize("value", ["long", pytest.param("short", marks=pytest.mark.short)])
def test_parameters(value):
    pass
"""
NODES = """
import pytest
from tests.support.daemon import running_node
@pytest.fixture(scope="module")
def shared():
    with running_node("--name", "shared", needs_docker=False) as node:
        yield node
def test_passes(shared):
    with running_node("--name", "earlier", needs_docker=False):
        pass
def test_fails(shared):
    with running_node("--name", "own", needs_docker=False):
        pass
    assert False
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


@pytest.mark.parametrize(
    ("length", "expected"),
    [
        ("short", {"short_function", "parameters[short]"}),
        ("medium", {"short_function", "parameters[short]", "medium_file"}),
        ("long", {"short_function", "parameters[short]", "medium_file", "parameters[long]"}),
    ],
)
def test_closest_marker_decides_in_which_lengths_a_test_runs(tmp_path, length, expected):
    done = run_pytest(tmp_path, {"test_one.py": LENGTHS}, "--collect-only", "-q", f"--length={length}")
    assert set(re.findall(r"::test_(\S+)", done.stdout)) == expected


def test_failed_test_keeps_the_logs_of_shared_nodes_and_of_nodes_that_are_already_gone(tmp_path):
    done = run_pytest(tmp_path, {"test_with_nodes.py": NODES})

    (directory,) = map(Path, re.findall(r"logs in (\S+);", done.stdout))
    logs = [path.read_text() for path in directory.iterdir()]
    shutil.rmtree(directory)
    names = sorted(name for log in logs for name in re.findall(r"node is up.* name=(\w+)", log))
    assert names == ["own", "shared"], logs
    assert done.stdout.count("node is up") == 2


def test_run_that_selects_no_test_fails(capfd):
    arguments = ["--only", "tests", "-k", "no_test_has_this_name", "--", "tests/process/project"]
    assert runner.run_all(runner.parse_arguments(arguments)) == 1
    assert " 1 errors in " in capfd.readouterr().out.splitlines()[-1]


@pytest.mark.parametrize(
    ("command", "counts", "output"),
    [
        (("sh", "-c", "echo bad; exit 3"), Counts(failed=1), "bad\n"),
        (("/nowhere/tool",), Counts(failed=1), "is not installed"),
        (("true",), Counts(passed=1), ""),
    ],
)
def test_check_fails_if_its_tool_fails_or_is_missing(capfd, command, counts, output):
    outcome = runner.run_check(runner.Check("name", command))
    assert outcome.counts == counts
    assert output in capfd.readouterr().out


def test_background_check_has_a_low_priority_and_its_failure_and_output_are_reported_at_the_end(capfd):
    check = runner.Check("name", ("sh", "-c", "echo niceness $(nice); exit 3"))
    with Background(niceness=19) as background:
        background.submit(runner.run_check, check, background.run, background.say)
        assert capfd.readouterr().out == ""
        (outcome,) = background.finish()
    assert outcome.counts == Counts(failed=1)
    assert "\nniceness 19\n" in capfd.readouterr().out


def test_interrupted_run_ends_its_background_command_and_starts_no_other(tmp_path):
    started, second = tmp_path / "started", tmp_path / "second"
    program = f"import pathlib, signal; pathlib.Path({str(started)!r}).touch(); signal.pause()"
    with Background(niceness=0) as background:
        background.submit(background.run, [sys.executable, "-c", program], None)
        background.submit(background.run, ["touch", second], None)
        until(started.exists, "the first command runs")
    assert not second.exists()
