"""Fetch, read and receive the language model of the host's node."""

import base64
import hashlib
import json
import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from orca.cli.servers.remote.daemon import running_daemon
from orca.cli.servers.remote.programs import StepError, run, run_with_progress

CHUNK_BYTES: Final = 4 * 2**20
_INCOMING: Final = ".incoming"


@dataclass(frozen=True)
class ModelHost:
    """What decides how a host gets the model."""

    memory_bytes: int
    has_runtime: bool = False


def describe() -> ModelHost:
    """Describe the host. Raises StepError."""
    has_runtime = json.loads(_orca_model("--json"))["llama_cpp"]
    memory_bytes = os.sysconf("SC_PAGE_SIZE") * os.sysconf("SC_PHYS_PAGES")
    return ModelHost(memory_bytes, has_runtime=has_runtime)


def get(names: list[str]) -> str:
    """Run `orca model get`, and return the path of the model. Raises StepError."""
    command = _model_command("get", "--local", "--yes", "--", *names)
    run_with_progress("install the model", *command, env=os.environ | _node_environment())
    return str(json.loads(_orca_model("--json"))["models"][0]["file"])


def digest(path: str) -> str:
    """Return a file's SHA-256."""
    with Path(path).open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def has_model(name: str, expected: str) -> bool:
    """Return whether the host has this very file."""
    path = _directory() / name
    return path.is_file() and digest(str(path)) == expected


def read_chunk(path: str, offset: int) -> str:
    """Return a chunk of a file in base64; nothing at its end."""
    with Path(path).open("rb") as file:
        return base64.b64encode(os.pread(file.fileno(), CHUNK_BYTES, offset)).decode()


def write_chunk(offset: int, chunk: str) -> None:
    """Add a chunk to the incoming model."""
    path = _directory() / _INCOMING
    path.parent.mkdir(parents=True, exist_ok=True)
    try:
        with path.open("ab" if offset else "wb") as file:
            file.write(base64.b64decode(chunk))
            file.flush()
            os.fsync(file.fileno())
    except OSError:
        path.unlink(missing_ok=True)  # the disk may be full
        raise


def keep_incoming(name: str, expected: str) -> None:
    """Give the incoming model its name, if it is intact. Raises StepError."""
    path = _directory() / _INCOMING
    if digest(str(path)) != expected:
        path.unlink()
        raise StepError(f"the copy of {name} has a wrong checksum", "repeat the command")
    os.utime(path, (0, 0))  # a node uses its newest model, and this one is not tested yet
    path.replace(path.with_name(name))


def activate(name: str) -> None:
    """Unpack the engine if it is missing, and make the node use a model that the host has. Raises StepError."""
    get([str(_directory() / name)])


def _node_environment() -> dict[str, str]:
    entries = os.fsdecode(Path(f"/proc/{running_daemon().pid}/environ").read_bytes()).split("\0")
    pairs = (entry.partition("=") for entry in entries)
    return {name: value for name, _, value in pairs if name in {"ORCA_MODELS_DIR", "PYTHONPATH"}}


def _directory() -> Path:
    return Path(_node_environment().get("ORCA_MODELS_DIR") or "/var/cache/orca/models")


def _orca_model(*arguments: str) -> str:
    return run("install the model", *_model_command(*arguments), env=os.environ | _node_environment())


def _model_command(*arguments: str) -> tuple[str | Path, ...]:
    daemon = running_daemon()
    if daemon.data_dir.stat().st_uid:
        raise StepError("the node does not run as root", "run `orca model get` there as its user")
    config = ("--config", str(file)) if (file := daemon.config_file()) else ()
    return (daemon.python, "-m", "orca", "model", *config, *arguments)
