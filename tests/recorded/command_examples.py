"""Print the examples of a release's help: `PYTHONPATH=CHECKOUT python -P tests/recorded/command_examples.py`.

Users copy them into scripts. Each line has the arguments of one `orca` command.
"""

import shlex
import sys

import asyncclick as click

from tests.unit.docs.cli_reference import commands, walk
from tests.unit.docs.test_cli import command_lines


def examples():
    for top_command in commands().values():
        for command, _ in walk(top_command, click.Context(top_command)):
            for example in getattr(command, "examples", ()):
                yield from command_lines(example)


if __name__ == "__main__":
    lines = {shlex.join(arguments) for arguments in examples()}
    sys.stdout.write("\n".join(sorted(lines)) + "\n")
