"""The modules that the command line imports at startup."""

import socket
import subprocess
import sys

import pytest

from tests.support.paths import ROOT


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


@pytest.mark.parametrize("subcommand", ["status", "ps", "stats", "version"])
def test_read_commands_start_no_event_loop_and_load_nothing_heavy(subcommand: str) -> None:
    with socket.socket() as refusing:
        refusing.bind(("127.0.0.1", 0))
        found = imported_by(subcommand, "--node", f"127.0.0.1:{refusing.getsockname()[1]}")
    assert "h11" in found
    assert not found & {"trio", "rich", "trio_websocket", "node", "yaml", "docker", "wasmtime"}
