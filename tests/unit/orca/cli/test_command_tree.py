"""Rules that hold for every command and subcommand."""

import inspect
import io
import json
import shlex
import sys
import time
from datetime import datetime

import asyncclick as click
import pytest

from orca.cli.arguments.time_option import BackupSelector
from orca.cli.command_group import CommandGroup
from orca.cli.confirmation import confirm
from orca.cli.main import run
from orca.cli.output.console import Console
from orca.cli.parser_and_dispatch import Command, make_group
from orca.cli.shell import complete
from orca.cli.subcommands import ALIASES, SUBCOMMANDS, is_read_only
from orca.repl.cluster_cache import ClusterCache
from tests.support.orca.cli.in_process import parse
from tests.unit.docs.cli_reference import commands


def below(command):
    yield command
    for child in getattr(command, "commands", {}).values():
        yield from below(child)


TREE = {command.path: command for top in commands().values() for command in below(top)}
GROUPS = [path for path, command in TREE.items() if isinstance(command, CommandGroup)]
LEAVES = [path for path in TREE if path not in GROUPS]
TIME_FLAGS = ("timeout", "deadline", "every", "ttl", "for", "since", "until", "pause", "at", "interval", "after")
TIME_OPTIONS = [
    (path, flag)
    for path in LEAVES
    for param in TREE[path].params
    for flag in param.opts
    if isinstance(param, click.Option)
    and (flag.rpartition("-")[2] in TIME_FLAGS or param.name.endswith(("_s", "_hours")))
]


def example(path, index=0):
    """Return the arguments of an example that follow the command's name."""
    words = shlex.split(TREE[path].examples[index].partition(" > ")[0])
    assert words[: 1 + len(path.split())] == ["orca", *path.split()]
    return words[1 + len(path.split()) :]


def chosen(monkeypatch, line):
    """Return the path of the command that `line` runs, and its parameters."""
    paths, invoke = [], Command.invoke

    async def record(command, ctx):
        paths.append(command.path)
        return await invoke(command, ctx)

    monkeypatch.setattr(Command, "invoke", record)
    keywords = parse(*shlex.split(line)).perform.keywords
    return paths[0], keywords


@pytest.mark.parametrize("path", LEAVES)
def test_every_command_has_examples_that_parse_and_accepts_yes(path):
    assert TREE[path].examples
    for index in range(len(TREE[path].examples)):
        invocation = parse(*path.split(), *example(path, index))
        inspect.signature(TREE[path].function).bind(invocation.session, **invocation.perform.keywords)
    assert parse(*path.split(), "-y", *example(path)).question == ""


@pytest.mark.parametrize("path", TREE)
def test_every_help_has_its_own_description_and_options_in_eighty_columns(path, capsys):
    assert run([*path.split(), "--help"]) == 0
    text = capsys.readouterr().out
    assert text.startswith(f"Usage: orca {path} ")
    assert TREE[path].short_help.endswith(".")
    assert max(map(len, text.splitlines())) <= 80
    assert run(["help", *path.split()]) == 0
    assert capsys.readouterr().out == text
    rows = text.partition("\nOptions:\n")[2].partition("\n\n")[0].splitlines()
    own = [param for param in TREE[path].params if isinstance(param, click.Option) and not param.hidden]
    assert sum(row.startswith("  -") for row in rows) == len(own) + 1
    if path in GROUPS:
        assert "..." not in text.partition("\nCommands:\n")[2], "a summary is cut off"
    else:
        assert TREE[path].examples[0] in text


@pytest.mark.parametrize("line", ["help exec web rm -r /data", "help run alpine -- true", "help secrets rm -- key"])
def test_help_never_runs_the_command(line, capsys):
    assert parse(*line.split()) == 0
    assert capsys.readouterr().out.startswith("Usage: ")


@pytest.mark.parametrize("path", GROUPS)
def test_every_group_completes_its_subcommands(path):
    assert {name for name, _ in complete(path.split(), "", ClusterCache())} == set(TREE[path].commands)


@pytest.mark.parametrize("path", [path for path in LEAVES if " " in path])
def test_options_may_precede_the_subcommand(path, monkeypatch):
    top, *names = path.split()
    arguments = example(path)
    split = next((index for index, word in enumerate(arguments) if word.startswith("-")), len(arguments))
    early = shlex.join([top, *arguments[split:], *names, *arguments[:split]])
    monkeypatch.setattr(time, "time", lambda: 1.8e9)
    assert chosen(monkeypatch, early) == (path, parse(top, *names, *arguments).perform.keywords)


@pytest.mark.parametrize(("path", "flag"), TIME_OPTIONS)
def test_every_time_option_takes_a_duration(path, flag):
    (param,) = (param for param in TREE[path].params if flag in param.opts)
    assert param.type.convert("30m", param, None) != "30m"
    assert parse(*path.split(), flag, "30m", *example(path)).perform


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("backup repository --every 90m", "every_hours", 1.5),
        ("backup repository --every 6", "every_hours", 6),
        ("backup repository --verify-every 7d", "verify_every_hours", 168),
        ("nodes reboot --timeout 20m", "timeout_s", 1200),
        ("upgrade --timeout 90", "timeout_s", 90),
        ("address zone add example.com --ttl 1m", "ttl", 60),
    ],
)
def test_duration_is_converted_to_the_unit_of_a_bare_number(line, name, value):
    assert parse(*line.split()).perform.keywords[name] == value


@pytest.mark.parametrize("line", ["upgrade --timeout 2h", "upgrade --timeout 6x", "address zone add z --ttl 1500ms"])
def test_duration_outside_the_range_of_the_number_is_rejected(line):
    with pytest.raises(click.BadParameter):
        parse(*line.split())


def test_backup_is_selected_by_age_but_an_id_is_never_taken_for_one():
    convert = BackupSelector().convert
    for age, seconds in (("6h", 6 * 3600), ("100d", 100 * 86400)):
        assert datetime.fromisoformat(convert(age, None, None)).timestamp() == pytest.approx(
            time.time() - seconds, abs=60
        )
    for text in ("0000012d", "2026-01-31", ""):
        assert convert(text, None, None) == text


@pytest.mark.parametrize(
    ("line", "path"),
    [
        *(("nodes", "nodes ls"), ("node list", "nodes ls"), ("secret ls", "secrets ls"), ("volumes", "volume ls")),
        *(("volume remove data", "volume rm"), ("secret delete key", "secrets rm"), ("token rm ci", "token revoke")),
        *(("gossip keys list", "gossip keys ls"), ("gossip key", "gossip keys ls"), ("quorum ls", "quorum status")),
        *(("alerts web", "alerts show"), ("alerts -a", "alerts ls"), ("alert rule list", "alerts rules ls")),
        *(
            ("service ls", "ls"),
            ("services", "ls"),
            ("service remove web", "rm"),
            ("service up", "ls"),
            ("ca", "ca show"),
        ),
        *(("backup --json", "backup ls"), ("backup --at now verify", "backup verify"), ("backup -- now", "backup now")),
        *(("secrets --project rm ls", "secrets ls"), ("lock -qm release acquire", "lock acquire")),
    ],
)
def test_guessed_and_bare_forms_select_the_command(line, path, monkeypatch):
    assert chosen(monkeypatch, line)[0] == path


def test_every_alias_leads_to_a_command_and_hides_none():
    names = {entry.name for entry in SUBCOMMANDS}
    assert names >= set(ALIASES.values())
    assert not names & set(ALIASES)
    assert make_group().list_commands(None) == [entry.name for entry in SUBCOMMANDS]
    assert (is_read_only(["services", "ls"]), is_read_only(["service", "rm", "web"])) == (True, False)


@pytest.mark.parametrize(
    ("line", "code", "message"),
    [
        ("backup now --keep 3", "invalid_request", "--keep applies only to `orca backup repository`"),
        ("address --interface eth0 zone add z", "invalid_request", "applies only to `orca address floating add`"),
        ("alerts rules --severity error", "invalid_request", "applies only to `orca alerts notify add`"),
        ("backup verfy", "invalid_request", "did you mean `orca backup verify`?"),
        ("volume move", "invalid_request", "Missing argument 'NAME'"),
        ("secrets set key hunter2", "invalid_request", "Too many arguments"),
        ("domain unshare ''", "invalid_request", "DOMAIN must not be empty"),
        ("volume standby data --every often", "invalid_request", "--every: invalid duration"),
        ("backup now --nonsense", "usage", "No such option"),
        ("token", "usage", "expected one of: create, ls, revoke"),
        ("ca renew", "invalid_request", "expected one of: show, rotate"),
    ],
)
def test_mistake_is_explained_with_its_error_code(line, code, message, capsys):
    assert run(["--json", *shlex.split(line)]) == 2
    error = json.loads(capsys.readouterr().err)["error"]
    assert (error["code"], message in error["message"], "hunter2" in error["message"]) == (code, True, False)


@pytest.mark.parametrize("path", [path for path in LEAVES if path.split()[-1] in {"rm", "revoke", "logout", "down"}])
def test_every_removal_asks_or_has_its_own_question(path):
    invocation = parse(*path.split(), *example(path))
    assert invocation.question or {"is_confirmed", "is_sure"} & invocation.perform.keywords.keys()


@pytest.mark.parametrize(
    ("line", "question"),
    [
        ("secrets rm a shop/b", "Delete secret default/a, shop/b?"),
        (
            "backup restore --volume shop/data staging/data --overwrite",
            "Unlike `orca restore`, this cannot be undone. Replace the files of staging/data?",
        ),
        ("backup restore data.age shop/data --overwrite", "This cannot be undone. Replace the files of shop/data?"),
        ("backup restore --volume shop/data", ""),
        ("volume standby data --off", "Delete the file standby of data?"),
        ("volume standby data", ""),
    ],
)
def test_question_names_what_is_destroyed(line, question):
    assert parse(*line.split()).question == question


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.mark.parametrize("typed", ["\n", "", "no\n"])
def test_command_does_not_run_unless_the_user_agrees(typed, monkeypatch):
    monkeypatch.setattr(sys, "stdin", Terminal(typed))
    monkeypatch.setattr(sys, "stderr", screen := Terminal())
    assert run(["context", "rm", "prod"]) == 2
    assert "[y/N]" in screen.getvalue()
    assert "aborted; nothing was changed" in screen.getvalue()


@pytest.mark.parametrize(
    ("stdin", "stderr", "as_json"),
    [(io.StringIO, Terminal, False), (Terminal, io.StringIO, False), (Terminal, Terminal, True)],
)
def test_script_is_not_asked_and_keeps_its_input(stdin, stderr, as_json, monkeypatch):
    monkeypatch.setattr(sys, "stdin", stdin("n\n"))
    console = Console(err=stderr(), as_json=as_json)
    confirm(console, "Delete?")
    assert (console.err.getvalue(), sys.stdin.read()) == ("", "n\n")
