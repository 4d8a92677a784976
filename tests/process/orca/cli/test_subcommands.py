"""The modules that the command line and the daemon import at startup."""

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.daemon import running_node
from tests.support.paths import ROOT

pytestmark = pytest.mark.long


def imported_by(*args: str) -> set[str]:
    """Modules that `python -m orca ARGS` imports."""
    command = [sys.executable, "-X", "importtime", "-m", "orca", *args]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, cwd=ROOT, check=False)
    return modules_in(done.stderr)


def modules_in(stderr: str) -> set[str]:
    """Return the modules that the output of `-X importtime` lists."""
    lines = [line for line in stderr.splitlines() if line.startswith("import time:")]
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


def test_daemon_starts_without_the_packages_that_only_some_features_need() -> None:
    with running_node(needs_docker=False, start=False, env={"PYTHONPROFILEIMPORTTIME": "1"}) as node:
        node.popen = subprocess.Popen  # a child of the fork server has its imports already
        node.start()
        found = modules_in(node.log)
    assert "node.agent.main" in found
    assert not found & {"apprise", "dnslib", "docker", "h2", "numpy", "prompt_toolkit", "pyrage", "wasmtime", "yaml"}
    # The list includes failed imports, so it names `rich` itself even when that is hidden from structlog.
    assert not found & {"rich.console", "pygments"}


REPORT_COLLECTOR = """
import gc, sys
from orca.cli.main import main

def note_collection(phase, details):
    is_importing_node = "node" in sys.modules and not hasattr(sys.modules.get("node.agent.main"), "serve_node")
    if is_importing_node:
        print("collected during the import")

def report_instead_of_serving(frame, event, argument):
    if event == "call" and frame.f_code.co_name == "run_node":
        print(f"enabled={gc.isenabled()} frozen={gc.get_freeze_count() > 0}")
        sys.exit(0)

gc.callbacks.append(note_collection)
sys.setprofile(report_instead_of_serving)
main()
"""


def test_daemon_pauses_garbage_collection_only_while_it_imports(tmp_path: Path) -> None:
    addresses = ["--api", "127.0.0.1:0", "--http", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--mesh", "0"]
    command = [sys.executable, "-c", REPORT_COLLECTOR, "up", "--no-docker", "--data-dir", str(tmp_path), *addresses]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, cwd=ROOT, check=True)
    assert done.stdout == "enabled=True frozen=True\n"


def test_command_skips_the_last_collection_but_runs_exit_handlers() -> None:
    code = (
        "import atexit, gc\n"
        "from orca.cli.main import main\n"
        "atexit.register(lambda: print(f'frozen={gc.get_freeze_count() > 0}'))\n"
        "main()"
    )
    command = [sys.executable, "-c", code, "ps", "--help"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, cwd=ROOT, check=True)
    assert done.stdout.endswith("frozen=True\n")
