"""A separate process that kills a singleton's container when its lease expires, even if the daemon is gone.

Usage: `python watchdog.py DIRECTORY ENGINE LABEL…`. Each file `ALLOCATION.until` in the directory holds a deadline. It
uses only the standard library, so that it is small and starts quickly, and keeps no state of its own. A lock ensures
one watchdog per directory. It exits after a minute without deadlines.
"""

import contextlib
import ctypes
import fcntl
import http.client
import json
import os
import select
import signal
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

SUFFIX: Final = ".until"
LOCK: Final = "guard.lock"
SCAN_S: Final = 0.5
IDLE_S: Final = 60.0
ENGINE_S: Final = 2.0
"""A slow engine must not delay deadline checks."""
# These system calls have the same numbers on x86, Arm, RISC-V, PowerPC and s390.
_SYS_PIDFD_SEND_SIGNAL: Final = 424
_SYS_PIDFD_OPEN: Final = 434
_libc: Final = ctypes.CDLL(None, use_errno=True)


def now_s() -> float:
    """Return the seconds since the host booted, including suspend."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


def boot_id() -> str:
    """Return the host's boot ID."""
    return Path("/proc/sys/kernel/random/boot_id").read_text().strip()


def read_deadline(path: Path, boot: str) -> float | None:
    """Return a file's deadline on the `now_s` clock; None if it is missing, unreadable or from an earlier boot."""
    try:
        found = json.loads(path.read_text())
        return float(found["until_s"]) if found["boot"] == boot else None
    except OSError, ValueError, KeyError, TypeError:
        return None


class _Unix(http.client.HTTPConnection):
    """A connection to the engine's socket."""

    def __init__(self, path: str) -> None:
        super().__init__("engine", timeout=ENGINE_S)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class Engine:
    """Minimal Docker client. Calls raise OSError or HTTPException if the engine does not respond."""

    def __init__(self, address: str, labels: tuple[str, ...]) -> None:
        self._address = address
        self._labels = labels

    def containers(self, allocation: str) -> list[tuple[str, str]]:
        """Return the ID and state of each container of `allocation`."""
        wanted = {"label": [*self._labels, f"orca.allocation={allocation}"]}
        found = self._call("GET", f"/containers/json?all=1&filters={quote(json.dumps(wanted))}")
        # After a full disk, the list can show a running container as stopped.
        inspected = (self._call("GET", f"/containers/{one['Id']}/json") or {} for one in found or ())
        return [
            (str(one["Id"]), str(reply.get("State", {}).get("Status", one["State"])))
            for one, reply in zip(found or (), inspected, strict=True)
        ]

    def pid(self, container: str) -> int:
        """Return the PID of a container's init process; 0 if it is not running."""
        return int((self._call("GET", f"/containers/{container}/json") or {})["State"]["Pid"])

    def end(self, container: str, state: str) -> None:
        """Kill a container, or remove it if it was only created, so that a pending start cannot revive it."""
        if state == "created":
            self._call("DELETE", f"/containers/{container}?force=1")
        else:
            self._call("POST", f"/containers/{container}/kill?signal=KILL")

    def _call(self, method: str, target: str) -> Any:
        if self._address.startswith("unix://"):
            connection: http.client.HTTPConnection = _Unix(self._address.removeprefix("unix://"))
        else:
            host, _, port = self._address.partition("://")[2].rstrip("/").rpartition(":")
            connection = http.client.HTTPConnection(host, int(port), timeout=ENGINE_S)
        with contextlib.closing(connection):
            connection.request(method, target)
            body = connection.getresponse().read()
        return json.loads(body) if method == "GET" and body else None


class Watch(threading.Thread):
    """Enforces one allocation's deadline until its file is deleted."""

    def __init__(self, path: Path, engine: Engine, boot: str) -> None:
        super().__init__(daemon=True)
        self._path = path
        self._allocation = path.name.removesuffix(SUFFIX)
        self._engine = engine
        self._boot = boot
        self._process: int | None = None

    def run(self) -> None:
        """Run until the file is deleted, or the deadline has passed and nothing is running."""
        while (until_s := read_deadline(self._path, self._boot)) is not None:
            left_s = until_s - now_s()
            if left_s > 0:
                self._find_process(left_s)
                time.sleep(max(0.01, min(SCAN_S, until_s - now_s())))
            elif self._kill():
                # Only if it is unchanged: the daemon may have regained the lease.
                if read_deadline(self._path, self._boot) == until_s:
                    self._path.unlink(missing_ok=True)
            else:
                time.sleep(SCAN_S)

    def _find_process(self, left_s: float) -> None:
        """Open a pidfd for the container's init process, so that it can be killed without the engine."""
        if self._process is not None and not _has_ended(self._process):
            return
        if self._process is not None:
            os.close(self._process)
            self._process = None
        if left_s < ENGINE_S:
            return
        with contextlib.suppress(OSError, http.client.HTTPException, ValueError, KeyError, TypeError):
            for container, state in self._engine.containers(self._allocation):
                pid = self._engine.pid(container) if state in {"running", "paused"} else 0
                if pid:
                    process = _system_call(_SYS_PIDFD_OPEN, pid, 0)
                    # The engine may use another PID namespace, so verify the process by its mounts.
                    if container in Path(f"/proc/{pid}/mountinfo").read_text():
                        self._process = process
                        return
                    os.close(process)

    def _kill(self) -> bool:
        """Kill the allocation's containers. Return True only if the engine lists none as running."""
        if self._process is not None:
            with contextlib.suppress(OSError):
                _system_call(_SYS_PIDFD_SEND_SIGNAL, self._process, signal.SIGKILL, 0, 0)
        try:
            left = [one for one in self._engine.containers(self._allocation) if one[1] not in {"exited", "dead"}]
            for container, state in left:
                _log(f"lease of {self._allocation} expired: killing container {container[:12]} ({state})")
                self._engine.end(container, state)
        except (OSError, http.client.HTTPException, ValueError, KeyError, TypeError) as error:
            _log(f"engine request for {self._allocation} failed: {error}")
            return False
        return not left


def _system_call(number: int, *arguments: int) -> int:
    """Make a system call and return its result. Raises OSError.

    Portable builds of Python, such as conda-forge's, lack `os.pidfd_open` and `signal.pidfd_send_signal`, and so does
    glibc before 2.36.
    """
    result: int = _libc.syscall(ctypes.c_long(number), *map(ctypes.c_long, arguments))
    if result < 0:
        error_number = ctypes.get_errno()
        raise OSError(error_number, os.strerror(error_number))
    return result


def _has_ended(process: int) -> bool:
    return bool(select.select([process], [], [], 0)[0])


def _log(words: str) -> None:
    sys.stderr.write(f"{time.strftime('%Y-%m-%dT%H:%M:%SZ', time.gmtime())} {words}\n")
    sys.stderr.flush()


def main(directory: Path, engine: Engine) -> None:
    """Enforce deadlines until there have been none for `IDLE_S`."""
    boot, watches, idle_since = boot_id(), dict[str, Watch](), now_s()
    while now_s() - idle_since < IDLE_S:
        watches = {name: watch for name, watch in watches.items() if watch.is_alive()}
        for path in directory.glob(f"*{SUFFIX}"):
            if path.name not in watches and read_deadline(path, boot) is not None:
                watches[path.name] = Watch(path, engine, boot)
                watches[path.name].start()
        if watches:
            idle_since = now_s()
        time.sleep(SCAN_S)


if __name__ == "__main__":
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    _place = Path(sys.argv[1])
    with (_place / LOCK).open("a") as _lock:
        try:
            fcntl.flock(_lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.write(1, b"another guard lives\n")
            sys.exit(0)
        if os.fork():
            os._exit(0)  # detach, so that the daemon has no child to reap; the forked process keeps the lock
        os.write(1, b"ready\n")
        os.close(1)
        main(_place, Engine(sys.argv[2], tuple(sys.argv[3:])))
