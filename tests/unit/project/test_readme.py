"""The README's demo and test commands install only what is pinned, and CI runs both."""

import os
import subprocess

import pytest

from tests.unit.docs.pages import ROOT, blocks, section

README = (ROOT / "README.md").read_text()
DEMO, TEST = ".ci/demo", ".ci/test"


def test_readme_has_one_command_for_the_demo_and_one_for_the_tests():
    assert blocks(section(README, "Try it"), "sh") == [f"{DEMO}\n", f"{TEST}\n"]


def test_ci_runs_each_command_in_an_empty_environment_and_ends_with_the_tests():
    lines = [line for line in (ROOT / ".ci/run").read_text().splitlines() if ".venv" in line or ".ci/" in line]
    assert [line for line in lines if not line.startswith("#")] == [
        "rm -rf .venv",
        DEMO,
        "rm -rf .venv",
        f'{TEST} --ci "$@"',
    ]


@pytest.mark.parametrize("name", [".ci/run", ".ci/install", ".ci/install-model", ".ci/build", DEMO, TEST])
def test_script_is_executable_and_valid_bash(name):
    script = ROOT / name
    assert os.access(script, os.X_OK)
    assert script.read_text().startswith("#!/usr/bin/env bash\n")
    subprocess.run(["bash", "-n", script], check=True)


@pytest.mark.parametrize(
    ("name", "requirements", "command"),
    [(DEMO, [], "orca demo"), (TEST, [".ci/constraints.txt"], "python -m tests")],
)
def test_script_installs_pinned_packages_then_runs_its_command(tmp_path, name, requirements, command):
    """Run a copy of the scripts with stubs that print their command lines."""
    stubs = tmp_path / "stubs"
    files = {stubs / stub: f'#!/bin/sh\necho {stub} "$@"\n' for stub in ("python3", "python", "pip", "orca")}
    files[stubs / "python3"] += "mkdir .venv && cp -r stubs .venv/bin\n"
    files |= {tmp_path / script: (ROOT / script).read_text() for script in (".ci/install", name)}
    for path, text in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    environ = {"PATH": f"{stubs}:{os.environ['PATH']}"}
    result = subprocess.run([tmp_path / name, "--flag"], env=environ, capture_output=True, text=True, check=True)

    assert result.stdout.splitlines() == [
        "python3 -m venv .venv",
        "pip install --no-deps --require-hashes -r .ci/constraints-build.txt",
        "pip install --no-deps --require-hashes -r .ci/constraints-node.txt",
        *(f"pip install --no-deps --require-hashes --no-build-isolation -r {lock}" for lock in requirements),
        "pip install --no-deps --no-build-isolation -e .",
        f"{command} --flag",
    ]
