"""Start gates, and find those that earlier daemons have started. Each listens at a socket in one directory."""

import functools
import hashlib
import os
import secrets
import socket
import sys
from pathlib import Path
from typing import Final

from node.core.tasks.detached_process import start_detached
from orca.http.connectors_and_listeners import short_socket_path
from orca.version import VERSION

LOG_NAME: Final = "gate.log"
CONNECTIONS_MAX: Final = 50_000
"""For one gate, unless its limit on descriptors allows fewer."""


@functools.cache
def current_build() -> str:
    """Identify the code of this daemon's gates. Call it early, because an upgrade replaces the files."""
    digest = hashlib.sha256(f"{sys.executable} {sys.version} {VERSION}".encode())
    for source in sorted(Path(__file__).parent.glob("*.py")):
        digest.update(source.read_bytes())
    return digest.hexdigest()[:16]


def start_guard(directory: Path, build: str) -> tuple[Path, socket.socket]:
    """Start a gate, and return its path and a connection to it. Raises OSError."""
    directory.mkdir(mode=0o700, exist_ok=True)
    path = directory.absolute() / f"{secrets.token_hex(4)}.sock"
    with socket.socket(socket.AF_UNIX) as control, short_socket_path(os.fspath(path)) as address:
        control.bind(address)
        control.listen()
        arguments = [str(path), str(control.fileno()), build, str(CONNECTIONS_MAX)]
        command = [sys.executable, "-u", "-m", "node.ingress.gate", *arguments]
        start_detached('"$@" >&2 &', ["orca-gate", *command], [control.fileno()], directory / LOG_NAME)
        return path, _connect(path)


def find_gates(directory: Path) -> list[tuple[Path, socket.socket]]:
    """Return the path of each running gate, with a connection to it."""
    found = []
    for path in sorted(directory.glob("*.sock")):
        try:
            found.append((path, _connect(path)))
        except ConnectionRefusedError:  # it has exited, or the host has booted since
            path.unlink()
    return found


def _connect(path: Path) -> socket.socket:
    with socket.socket(socket.AF_UNIX) as connection, short_socket_path(os.fspath(path)) as address:
        connection.connect(address)
        return connection.dup()
