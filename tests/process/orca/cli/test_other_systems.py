"""The client on a simulated macOS and Windows. The tutorial's test and those of contexts use that macOS too."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from orca.cli.subcommands import SUBCOMMANDS
from tests.support.daemon import running_node
from tests.support.images import ensure_image
from tests.support.other_systems import simulate

pytestmark = pytest.mark.long


def run_on(system, directory, script, **variables):
    environ = {
        "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
        "HOME": str(directory),
        "PYTHONPATH": str(simulate(system, directory / "startup")),
        "ORCA_NODE": f"unix:{directory}/none.sock",
        **variables,
    }
    command = ["sh", "-ec", script]
    return subprocess.run(command, cwd=directory, env=environ, input="", capture_output=True, text=True, check=False)


@pytest.mark.parametrize("command", ["orca context ls", "orca deploy", "git-remote-orca origin shop"])
def test_windows_gets_one_line_that_names_wsl(command, tmp_path):
    done = run_on("windows", tmp_path, command)

    (line,) = done.stderr.splitlines()
    assert "WSL" in line
    assert done.returncode == 1


@pytest.mark.parametrize("command", ["up", "join 127.0.0.1", "system status", "demo"])
def test_macos_is_told_that_a_node_needs_linux(command, tmp_path):
    done = run_on("macos", tmp_path, f"orca {command}")

    assert done.stderr.startswith(f"error: `orca {command.split()[0]}` needs Linux")
    assert done.returncode == 2


def test_every_command_loads_on_macos(tmp_path):
    program = "from orca.cli.main import run\nimport sys\nsys.exit(any(run([name, '--help']) for name in sys.argv[1:]))"
    (tmp_path / "orca").write_text(program)

    done = run_on("macos", tmp_path, f"python ./orca {' '.join(command.name for command in SUBCOMMANDS)}")

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.docker
def test_macos_builds_deploys_and_copies_files(tmp_path):
    (tmp_path / "app/settings").mkdir(parents=True)
    (tmp_path / "app/settings/site.conf").write_text("shipped\n")
    (tmp_path / "app/Dockerfile").write_text(f"FROM {ensure_image()}\nCOPY Dockerfile /\n")
    (tmp_path / "app/compose.yaml").write_text(
        "name: macos\nservices:\n  web:\n    build: .\n    volumes: ['./settings:/settings:ro']\n"
        "    command: sh -c 'echo started; exec sleep 999'\n"
    )
    script = """
        orca deploy app
        orca cp app/settings web:/uploaded
        orca exec web -- sh -c 'cat /settings/site.conf >> /uploaded/site.conf'
        orca cp web:/uploaded downloaded
        orca shell -c 'logs web'
        orca down macos --yes
    """

    with running_node() as node:
        done = run_on("macos", tmp_path, script, ORCA_NODE=f"unix:{node.data}/api.sock")

    assert done.returncode == 0, done.stderr
    assert "started" in done.stdout
    assert (tmp_path / "downloaded/site.conf").read_text() == "shipped\n" * 2
