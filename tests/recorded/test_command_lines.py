"""Released command lines still parse, also with options before the subcommand."""

import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from orca.cli.parser_and_dispatch import Invocation
from tests.support.orca.cli.in_process import parse
from tests.unit.docs.test_cli import problem

LINES = (Path(__file__).parent / "command_lines.txt").read_text().splitlines()
EXAMPLES = sorted((Path(__file__).parent / "examples").glob("*.txt"))


def test_every_released_command_line_is_accepted():
    for line in LINES:
        invocation = parse(*shlex.split(line))
        assert isinstance(invocation, Invocation), line
        assert invocation.session.console.as_json, line


@pytest.mark.parametrize("recording", EXAMPLES, ids=lambda path: path.stem)
async def test_every_example_in_the_help_of_a_release_is_accepted(recording):
    for line in recording.read_text().splitlines():
        assert await problem(shlex.split(line)) is None, line


def test_help_of_model_has_the_flag_that_released_clients_look_for_on_a_server():
    command = [sys.executable, "-m", "orca", "model", "--config", "/dev/null", "--help"]
    assert "--local" in subprocess.run(command, capture_output=True, text=True, check=True).stdout
