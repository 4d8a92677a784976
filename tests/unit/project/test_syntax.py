"""Code that runs on an older Python than the project's has none of the newer syntax."""

import subprocess
import sys

import pytest

from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("path", "python"),
    [
        pytest.param("orca", "py314", id="the executable for macOS"),
        pytest.param("orca/cli/servers/remote", "py311", id="a server of an earlier release"),
        pytest.param("orca/examples", "py311", id="the examples' containers"),
    ],
)
def test_code_has_the_syntax_of_the_oldest_python_that_runs_it(path, python):
    # F821 finds an annotation that names a later definition, which Python before 3.14 evaluates at once.
    check = ["check", "--isolated", "--no-cache", f"--target-version={python}", "--select=F821", path]
    done = subprocess.run([sys.executable, "-m", "ruff", *check], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
