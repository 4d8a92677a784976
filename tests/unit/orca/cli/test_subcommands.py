"""The subcommand table and fast help."""

import tomllib

import asyncclick as click
import pytest

from orca.build_commit import commit, describe
from orca.cli.main import run
from orca.cli.parser_and_dispatch import make_group
from orca.cli.subcommands import GROUPS, SUBCOMMANDS, full_help_text, help_text
from orca.version import VERSION
from tests.support.paths import ROOT


def test_every_subcommand_of_the_table_is_a_command_with_the_same_summary() -> None:
    group = make_group()
    context = click.Context(group)
    for one in SUBCOMMANDS:
        command = group.get_command(context, one.name)
        assert command is not None
        assert command.name == one.name
        assert command.short_help == one.summary
        assert (command.help or "").startswith(one.summary)
    assert group.get_help(context) == help_text().rstrip("\n")


def test_every_subcommand_is_in_the_help_and_every_line_fits() -> None:
    text = full_help_text()
    assert {one.group for one in SUBCOMMANDS} == {group for group, _ in GROUPS}
    assert all(f"  {one.name} " in text for one in SUBCOMMANDS)
    assert max(map(len, text.splitlines())) <= 80


def test_short_help_names_every_command_on_one_screen() -> None:
    lines = help_text().splitlines()
    assert len(lines) < 24
    assert max(map(len, lines)) <= 80
    assert {entry.name for entry in SUBCOMMANDS} <= set(help_text().split())


def test_help_command_describes_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["help"]) == 0
    assert capsys.readouterr().out == full_help_text()


@pytest.mark.parametrize("args", [[], ["--help"], ["-h"]])
def test_help_is_printed_without_the_parser(args: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(args) == 0
    assert capsys.readouterr().out == help_text()


def test_version_is_that_of_the_package(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--version"]) == 0
    assert capsys.readouterr().out == f"orca {describe(VERSION, commit())}\n"
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"] == VERSION
