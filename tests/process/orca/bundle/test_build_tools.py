"""A compiler that Orca starts does not outlive it."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from orca.bundle.build_tools import run_tool, scratch_directory
from tests.support.paths import ROOT
from tests.support.waiting import until

BUILD = """
import os, sys
from orca.bundle.build_tools import run_tool, scratch_directory

with scratch_directory("orca-test-") as scratch:
    compiler = 'sleep 600 & echo "$! $1" > "$2.new"; mv "$2.new" "$2"; wait'
    run_tool(("sh", "-c", compiler, "sh", scratch, sys.argv[1]), os.environ)
"""


def is_running(pid):
    try:
        return ") Z " not in Path(f"/proc/{pid}/stat").read_text()
    except FileNotFoundError, ProcessLookupError:
        return False


@pytest.mark.parametrize("ending", [signal.SIGTERM, signal.SIGKILL, signal.SIGHUP])
def test_children_of_a_tool_and_its_files_end_with_orca(tmp_path, ending):
    note = tmp_path / "started"
    with subprocess.Popen([sys.executable, "-c", BUILD, note], cwd=ROOT) as orca:
        until(note.exists, "the compiler runs")
        child, scratch = note.read_text().split()
        assert is_running(child)
        orca.send_signal(ending)

    assert orca.returncode == -ending
    until(lambda: not is_running(child) and not Path(scratch).exists(), "nothing is left")


def test_tool_that_ends_returns_its_code_and_output():
    with scratch_directory("orca-test-") as scratch:
        done = run_tool(("/bin/sh", "-c", "echo built; echo warned >&2; exit 3"), {})
    assert (done.returncode, done.stdout, done.stderr) == (3, "built\n", "warned\n")
    assert not scratch.exists()
