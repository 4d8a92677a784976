"""A separate process that kills a command whose input is cut off, even if that is because the daemon was killed.

Docker turns a closed connection into a regular end of input, upon which a command would commit half a restore. This
process inherits the connection, which therefore stays open until the command is dead.

Usage: `python input_guard.py ENGINE CONTAINER [EXEC]`. One byte on its own input releases it; the end of that input
makes it kill the container, or the exec. It uses only the standard library, so that it starts quickly.
"""

import contextlib
import http.client
import json
import os
import signal
import socket
import sys
import time
from pathlib import Path
from typing import Any


def _request(engine: str, method: str, path: str) -> Any:
    """Return the decoded response. There is no timeout: a frozen engine would pass on the end of input later."""
    with contextlib.closing(http.client.HTTPConnection(engine.partition("://")[2].strip("/"))) as connection:
        if engine.startswith("unix://"):
            connection.host, connection.sock = "engine", socket.socket(socket.AF_UNIX)
            connection.sock.connect(engine.removeprefix("unix://"))
        connection.request(method, path)
        return json.loads(connection.getresponse().read() or "{}")


def _kill_exec(engine: str, container: str, exec_id: str) -> None:
    """The engine cannot kill an exec. If this process cannot either, it leaves the command waiting for input."""
    while (state := _request(engine, "GET", f"/exec/{exec_id}/json")).get("Running"):
        with contextlib.suppress(OSError):
            # The PID means another process if the engine runs in a VM or Orca in a container.
            if (pid := state.get("Pid")) and container in Path(f"/proc/{pid}/cgroup").read_text():
                os.killpg(pid, signal.SIGKILL)
                return
        time.sleep(1)


def main(engine: str, container: str, exec_id: str = "") -> None:
    """Wait for the release, and kill the command without one."""
    if os.read(0, 1):
        return
    with contextlib.suppress(OSError, http.client.HTTPException):  # the connection has ended with the engine
        if exec_id:
            _kill_exec(engine, container, exec_id)
        else:
            _request(engine, "POST", f"/containers/{container}/kill")


if __name__ == "__main__":
    for _number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
        signal.signal(_number, signal.SIG_IGN)
    if os.fork() == 0:  # the daemon waits only for the parent
        main(*sys.argv[1:])
