"""Released command lines still parse, with options before the subcommand and options that it has no use for."""

import shlex
import subprocess
import sys
from pathlib import Path

from orca.cli.parser_and_dispatch import Invocation
from tests.support.orca.cli.in_process import parse

LINES = (Path(__file__).parent / "command_lines.txt").read_text().splitlines()


def test_every_released_command_line_is_accepted():
    for line in LINES:
        invocation = parse(*shlex.split(line))
        assert isinstance(invocation, Invocation), line
        assert invocation.session.console.as_json, line


def test_help_of_model_has_the_flag_that_released_clients_look_for_on_a_server():
    command = [sys.executable, "-m", "orca", "model", "--config", "/dev/null", "--help"]
    assert "--local" in subprocess.run(command, capture_output=True, text=True, check=True).stdout
