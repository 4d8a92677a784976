"""Find the host's node, however it was installed, and call its API."""

import http.client
import json
import os
import re
import shlex
import socket
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from orca.cli.servers.remote.programs import RUN_DIR, StepError, run, unit_property

RELEASES: Final = Path("/opt/orca-releases")
DATA_DIR: Final = Path("/var/lib/orca")
CONFIG_FILE: Final = Path("/etc/orca/cluster.toml")
UNIT_FILE: Final = Path("/etc/systemd/system/orca.service")
SETUP_FILE: Final = DATA_DIR / "setup.json"
"""Says what the data directory is for. It is written before any other file there."""
TRIAL_FILE: Final = RUN_DIR / "trial"
"""Exists while the node runs a release that its unit may not name yet."""
_UNIT_PROGRAM: Final = re.compile(r"argv\[\]=(/\S*python[\d.]*(?: -\w)* -m orca|/\S*/orca) (?:up|join)\b")
_RESPONSE_S: Final = 15.0
_START_S: Final = 60.0


@dataclass(frozen=True)
class NodeState:
    """What a host has of a node.

    `founded_for` identifies the hosts of the `orca init` that created the cluster here. `unit` is the system unit of a
    running node, and `release` its directory in `RELEASES`; each is empty if there is none.

    A stopped node `is_stranded` if the program in its unit no longer loads, as after an upgrade of the system's Python.
    Otherwise its `version` is that program's, if the unit has one that is recognized.
    """

    has_data: bool = False
    has_unit: bool = False
    is_running: bool = False
    data_dir: str = str(DATA_DIR)
    cluster: str = ""
    founded_for: tuple[str, ...] = ()
    node: str = ""
    name: str = ""
    address: str = ""
    version: str = ""
    release: str = ""
    unit: str = ""
    arguments: tuple[str, ...] = ()
    config_file: str = ""
    config: str = ""
    is_witness: bool = False
    is_stranded: bool = False


class Daemon(NamedTuple):
    """A node's process. `arguments` start with `up` or `join`."""

    pid: int
    python: Path
    arguments: tuple[str, ...]
    data_dir: Path

    def unit(self) -> str:
        """Return the system unit whose main process this is, if it runs as root; else an empty string."""
        groups = Path(f"/proc/{self.pid}/cgroup").read_text().split()
        unit = next((one.rpartition("/")[2] for one in groups if one.endswith(".service")), "")
        is_main = unit and unit_property(unit, "MainPID") == str(self.pid)
        return unit if is_main and self.data_dir.stat().st_uid == 0 else ""

    def config_file(self) -> Path | None:
        """Return the file of `--config`."""
        words = [part for word in self.arguments for part in (word.split("=", 1) if word[:2] == "--" else [word])]
        if "--config" not in words:
            return None
        return Path(f"/proc/{self.pid}/cwd", words[words.index("--config") + 1]).resolve()


def command_lines() -> Iterator[tuple[Path, list[str]]]:
    """Yield the /proc directory and the arguments of each process outside containers."""
    own = Path("/proc/self/ns/pid").readlink()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited
            if (process / "ns/pid").readlink() == own:
                yield process, os.fsdecode((process / "cmdline").read_bytes()).split("\0")[:-1]


def find_daemon() -> Daemon | None:
    """Return the process that holds a data directory. Raises StepError if there are several."""
    found = set()
    for process, words in command_lines():
        start = next((index for index, word in enumerate(words) if word in {"up", "join"}), 0)
        if not any(Path(word).name == "orca" for word in words[:start]):
            continue
        with suppress(OSError):
            for descriptor in (process / "fd").iterdir():
                with suppress(OSError):
                    lock = descriptor.readlink()
                    if lock.name == "lock" and lock.read_bytes().strip() == process.name.encode():
                        found.add(Daemon(int(process.name), Path(words[0]), tuple(words[start:]), lock.parent))
    if len(found) > 1:
        raise StepError("several nodes run on this host", "manage them by hand, with `orca system`")
    return next(iter(found), None)


def running_daemon() -> Daemon:
    """Return the node's process. Raises StepError."""
    if (daemon := find_daemon()) is None:
        raise StepError("the node is not running", "see `orca system status` on that host")
    return daemon


def call_api(path: str, body: dict[str, Any] | None = None) -> Any:
    """Send a GET to the node, or a POST with `body`, and return the response. Raises StepError."""
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(_RESPONSE_S)
        try:
            connection.sock.connect(str(running_daemon().data_dir / "api.sock"))
            if body is None:
                connection.request("GET", path)
            else:
                connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
            response = connection.getresponse()
            reply = json.load(response)
        except (OSError, ValueError, http.client.HTTPException) as error:
            raise StepError(f"the node does not respond: {error}", "see `orca system status` on that host") from error
    if response.status >= 400:
        raise StepError(reply["error"]["message"], reply["error"].get("hint", ""))
    return reply


def read_setup() -> dict[str, Any]:
    """Return the content of `SETUP_FILE`; empty if there is none."""
    try:
        return dict(json.loads(SETUP_FILE.read_bytes()))
    except (FileNotFoundError, TypeError, ValueError):
        return {}


def node_state() -> NodeState:
    """Describe the node, once it has finished starting. Changes nothing. Raises StepError."""
    ends_at = time.monotonic() + _START_S
    while Path("/run/systemd/system").is_dir() and time.monotonic() < ends_at:
        if unit_property(UNIT_FILE.name, "SubState") not in {"start", "reload", "reload-notify"}:
            break
        time.sleep(0.5)
    daemon = find_daemon()
    return _stopped_state() if daemon is None else _running_state(daemon)


def can_start(unit: str) -> bool:
    """Return whether the program that a unit names can still load Orca. One that is not recognized counts as able."""
    try:
        _run_unit_program(unit, "up", "--help")  # the help needs Orca's dependencies, and starts no node
    except StepError:
        return False
    return True


def _run_unit_program(unit: str, *arguments: str) -> str:
    """Return the output of a unit's program for `arguments`; empty if it is not recognized. Raises StepError."""
    program = _UNIT_PROGRAM.search(unit_property(unit, "ExecStart"))
    if program is None:
        return ""

    variables = shlex.split(unit_property(unit, "Environment"))
    directory = unit_property(unit, "WorkingDirectory").lstrip("!") or "/"
    return run("load the node's release", "env", f"--chdir={directory}", *variables, *program[1].split(), *arguments)


def _stopped_state() -> NodeState:
    setup, has_config = read_setup(), CONFIG_FILE.exists()
    has_unit = UNIT_FILE.exists()
    is_stranded = has_unit and not can_start(UNIT_FILE.name)
    version = ""
    if has_unit and not is_stranded:
        found = re.search(r"^orca (\S+)", _run_unit_program(UNIT_FILE.name, "--version"), re.MULTILINE)
        version = found[1] if found else ""
    return NodeState(
        has_data=bool(setup) or has_unit or (DATA_DIR / "store").exists(),
        has_unit=has_unit,
        cluster=setup.get("cluster", ""),
        founded_for=tuple(setup.get("founded_for", ())),
        name=setup.get("name", ""),
        version=version,
        config_file=str(CONFIG_FILE) if has_config else "",
        config=CONFIG_FILE.read_text("utf-8") if has_config else "",
        is_stranded=is_stranded,
    )


def _running_state(daemon: Daemon) -> NodeState:
    facts, config_file, environment = call_api("/v1/node")["facts"], daemon.config_file(), daemon.python.parent.parent
    address = next(one["address"] for one in call_api("/v1/nodes")["members"] if one.get("is_observer"))
    return NodeState(
        has_data=True,
        has_unit=UNIT_FILE.exists(),
        is_running=True,
        data_dir=str(daemon.data_dir),
        cluster=call_api("/v1/status")["cluster"],
        founded_for=tuple(read_setup().get("founded_for", ())) if daemon.data_dir == DATA_DIR.resolve() else (),
        node=facts["id"],
        name=facts["name"],
        address=address.rpartition(":")[0].strip("[]"),
        version=facts["version"],
        release=environment.name if environment.parent == RELEASES and not TRIAL_FILE.exists() else "",
        unit=daemon.unit(),
        arguments=daemon.arguments,
        config_file=str(config_file or ""),
        config=config_file.read_text("utf-8") if config_file else "",
        is_witness=facts.get("is_witness", False),
    )
