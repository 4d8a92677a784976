"""The table of verbs, the fast help, and what start-up imports."""

import subprocess
import sys

import pytest

from tests.unit.orca.cli.test_subcommands import ROOT


def imported_by(*args: str) -> set[str]:
    """Modules that `python -m orca ARGS` imports."""
    command = [sys.executable, "-X", "importtime", "-m", "orca", *args]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, cwd=ROOT, check=False)
    lines = [line for line in done.stderr.splitlines() if line.startswith("import time:")]
    return {line.rpartition("|")[2].strip() for line in lines}


def test_help_imports_no_parser_and_no_event_loop() -> None:
    found = imported_by("--help")
    assert "orca.cli.subcommands" in found
    assert not found & {"trio", "msgspec", "rich", "asyncclick", "typing", "inspect", "re"}


@pytest.mark.parametrize("args", [("ps", "--help"), ("ps", "--nonsense"), ("nonsense",), ("completion", "bash")])
def test_parsing_starts_no_event_loop(args: tuple[str, ...]) -> None:
    assert not imported_by(*args) & {"trio", "rich", "h11", "node"}


@pytest.mark.parametrize("verb", ["status", "ps", "stats", "version"])
def test_read_commands_start_no_event_loop_and_load_nothing_heavy(verb: str) -> None:
    found = imported_by(verb, "--node", "127.0.0.1:1")
    assert "h11" in found
    assert not found & {"trio", "rich", "trio_websocket", "node", "yaml", "docker", "wasmtime"}
