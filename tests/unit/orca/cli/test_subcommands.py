"""The subcommand table and fast help."""

import tomllib

import asyncclick as click
import pytest

from orca.build_commit import commit, describe
from orca.cli.main import run
from orca.cli.parser_and_dispatch import make_group
from orca.cli.subcommands import GROUPS, SUBCOMMANDS, help_text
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
    text = help_text()
    assert {one.group for one in SUBCOMMANDS} == {group for group, _ in GROUPS}
    assert all(f"  {one.name} " in text for one in SUBCOMMANDS)
    assert max(map(len, text.splitlines())) <= 80


@pytest.mark.parametrize("args", [[], ["--help"], ["-h"], ["help"]])
def test_help_is_printed_without_the_parser(args: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(args) == 0
    assert capsys.readouterr().out == help_text()


def test_version_is_that_of_the_package(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--version"]) == 0
    assert capsys.readouterr().out == f"orca {describe(VERSION, commit())}\n"
    assert tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["version"] == VERSION


@pytest.mark.parametrize(
    "args",
    [["--help"], *([one.name, "--help"] for one in SUBCOMMANDS)],
    ids=lambda args: args[0],
)
def test_every_help_fits_eighty_columns(args: list[str], capsys: pytest.CaptureFixture[str]) -> None:
    assert run(args) == 0
    assert max(map(len, capsys.readouterr().out.splitlines())) <= 80
