"""An interrupted `--all` continues where it stopped, and never skips what has not passed on this code."""

import os
import subprocess
import sys

import pytest

import tests.__main__ as runner
from tests.support import results
from tests.support.paths import ROOT

SCENARIO = """
import os, pathlib, signal, pytest

def note(name):
    with open("../runs", "a") as runs:
        runs.write(f"{name} ")

def test_first_step():
    note(NAME)

def test_second_step():
    fault = pathlib.Path(f"../fault-of-{NAME}")
    kind = fault.read_text() if fault.exists() else ""
    if kind == "interrupt":
        os.kill(os.getpid(), signal.SIGKILL)
    if kind == "skip":
        pytest.skip("a prerequisite is missing")
    assert kind != "fail"
"""


class Project:
    """A checkout with three test files and one check. Its faults and its list of runs are outside it."""

    def __init__(self, directory, capfd):
        self.root = directory / "checkout"
        self._directory = directory
        self._capfd = capfd

        self.root.mkdir()
        for name in "abc":
            (self.root / f"test_{name}.py").write_text(f"NAME = {name!r}\n{SCENARIO}")
        (self.root / "pytest.ini").write_text("[pytest]\naddopts = -p tests.conftest -p no:cacheprovider\n")
        (self.root / ".gitignore").write_text("__pycache__\n.hypothesis\n")
        self.git("init")
        self.commit()

    def git(self, *arguments):
        identity = ("-c", "user.name=Test", "-c", "user.email=test@example.com")
        subprocess.run(["git", *identity, *arguments], cwd=self.root, check=True, capture_output=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "-m", "Change")

    def run(self, *arguments, **faults):
        """Return the exit code, the names of what has run, and the output."""
        for name in "abc":
            (self._directory / f"fault-of-{name}").write_text(faults.get(name, ""))
        runs = self._directory / "runs"
        runs.write_text("")

        code = runner.run_all(runner.parse_arguments(list(arguments)))
        return code, sorted(runs.read_text().split()), self._capfd.readouterr().out


@pytest.fixture
def workers():
    return 0


@pytest.fixture
def project(tmp_path, monkeypatch, capfd, workers):
    made = Project(tmp_path, capfd)
    check = runner.Check("lint", (sys.executable, "-c", "open('../runs', 'a').write('check ')"))
    monkeypatch.setattr(runner, "select", lambda _: ([check], [runner.Tier("system", ".", workers)]))
    monkeypatch.setattr(runner, "ROOT", made.root)
    monkeypatch.setattr(results, "DIRECTORY", tmp_path / "results")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("CI", "")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/absent.sock")
    return made


def test_interrupted_run_repeats_the_unfinished_file_whole_and_ends_with_one_total(project):
    code, ran, _ = project.run("--all", b="interrupt")
    assert (code, ran) == (1, ["a", "b", "check"])

    code, ran, output = project.run("--all")
    assert (code, ran) == (0, ["b", "c"])
    assert " 7 passed in " in output.splitlines()[-1]

    code, ran, output = project.run("--all")
    assert (code, ran) == (0, [])
    assert " 7 passed in " in output.splitlines()[-1]


@pytest.mark.parametrize("workers", [2])
@pytest.mark.long
def test_file_that_failed_or_skipped_a_test_runs_again_and_the_failure_is_still_named(project):
    assert project.run("--all", a="fail", b="skip")[0] == 1

    code, ran, output = project.run("--all")

    assert (code, ran) == (0, ["a", "b"])
    assert "failed in an earlier attempt: test_a.py::test_second_step" in output
    assert " 7 passed in " in output.splitlines()[-1]


@pytest.mark.long
def test_ci_and_a_fresh_run_skip_nothing(project):
    everything = ["a", "b", "c", "check"]
    for arguments in (["--all"], ["--ci"], ["--ci"], ["--all", "--fresh"]):
        assert project.run(*arguments)[1] == everything, arguments


def test_results_are_dropped_after_any_change_of_the_code_or_its_settings(project, tmp_path, monkeypatch):
    directory = tmp_path / "kept"
    file = directory / "system.jsonl"
    changes = (
        project.commit,
        lambda: (project.root / "test_a.py").write_text(""),
        lambda: (project.root / "new.py").write_text("1"),
        lambda: (project.root / "new.py").write_text("2"),
        lambda: monkeypatch.setitem(os.environ, "ORCA_PROJECTS", "7"),
    )
    results.open_results(directory, results.fingerprint(project.root))
    for change in changes:
        results.append_result(file, results.Result("test_a.py", passed=2))
        results.open_results(directory, results.fingerprint(project.root))
        assert results.read_results(file)

        change()
        results.open_results(directory, results.fingerprint(project.root))
        assert results.read_results(file) == []


def test_result_that_was_cut_off_is_left_out_and_spoils_no_other(tmp_path):
    file = tmp_path / "system.jsonl"
    results.append_result(file, results.Result("test_a.py", passed=2))
    file.write_bytes(file.read_bytes()[:-5])
    results.append_result(file, results.Result("test_b.py", passed=2))

    assert [result.unit for result in results.read_results(file)] == ["test_b.py"]
