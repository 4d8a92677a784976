"""A private Docker engine for one benchmark, in separate namespaces.

The benchmark re-executes itself in new network, mount and PID namespaces, under an init that reaps the engine's
orphans. The engine therefore shares no bridge, address pool, firewall rule or Swarm port with another engine, and
everything the benchmark started is gone however it exits.
"""

import http.client
import io
import json
import os
import shutil
import socket
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final, TypeVar

import msgspec

from simulations.bench.report import Measurement, print_progress

T = TypeVar("T")
ROOT: Final = Path(__file__).parents[2]
IMAGE: Final = "orca-bench-web:1"
PORT: Final = 8080
COMMAND: Final = ("/bin/sh", "-c", f"hostname > /www/index.html && exec httpd -f -p {PORT} -h /www")
"""Serves the container's hostname."""
_BUSYBOX: Final = Path("/bin/busybox")
_INSIDE: Final = "--inside"
_LOG_END: Final = 3000


class UnixConnection(http.client.HTTPConnection):
    """An HTTP connection over the Unix socket at `path`. Not thread-safe."""

    def __init__(self, path: Path, timeout_s: float = 120.0) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        """Open the unix socket."""
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(str(self._path))


class EngineSocket(UnixConnection):
    """A connection to the Engine API."""

    def call(self, method: str, path: str, body: Any = None) -> Any:
        """Make one call and return its response. Raises RuntimeError with the engine's message on failure."""
        headers = {} if body is None else {"content-type": "application/json"}
        self.request(method, "/v1.41" + path, None if body is None else json.dumps(body), headers)
        answer = self.getresponse()
        content = answer.read()
        if answer.status >= 400:
            raise RuntimeError(f"{method} {path}: {answer.status} {content.decode(errors='replace')}")
        return json.loads(content) if content[:1] in (b"{", b"[") else None


def why_no_engine() -> str:
    """Return why a private engine cannot start here, or "" if it can."""
    if os.geteuid() != 0:
        return "starting a private Docker engine requires root"
    missing = [name for name in ("dockerd", "docker-init", "unshare", "mount", "ip") if shutil.which(name) is None]
    if missing:
        return f"{', '.join(missing)} missing"
    return "" if _BUSYBOX.exists() else f"{_BUSYBOX} is missing (apt install busybox-static)"


def run_inside(module: str, measure: Callable[[Path, EngineSocket], list[Measurement]]) -> list[Measurement]:
    """Call `measure` with a directory and a private engine, and return its results.

    When `module` runs as a program, its `main` must call this function.
    """
    if _INSIDE in sys.argv:
        directory = Path(sys.argv[sys.argv.index(_INSIDE) + 1])
        with _own_engine(directory) as engine:
            lines = measure(directory, engine)
        (directory / "lines").write_bytes(msgspec.json.encode(lines))
        sys.exit(0)
    reason = why_no_engine()
    if reason:
        print_progress(f"{module}: skipped: {reason}")
        return []
    with tempfile.TemporaryDirectory(prefix="orca-bench-", ignore_cleanup_errors=True) as name:
        init = shutil.which("docker-init") or ""
        flags = ("--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
        command = ["unshare", *flags, init, "--", sys.executable, "-m", module, _INSIDE, name]
        subprocess.run(command, cwd=ROOT, check=True, stdout=sys.stderr)
        return msgspec.json.decode((Path(name) / "lines").read_bytes(), type=list[Measurement])


@contextmanager
def _own_engine(directory: Path) -> Iterator[EngineSocket]:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    # Unless DNS lookups fail immediately, Swarm spends ten seconds looking for a registry.
    resolver = directory / "resolv.conf"
    resolver.write_text("nameserver 127.0.0.1\noptions timeout:1 attempts:1\n")
    subprocess.run(["mount", "--bind", str(resolver), "/etc/resolv.conf"], check=True)
    path = directory / "d.sock"
    command = [
        "dockerd", "--data-root", str(directory / "data"), "--exec-root", str(directory / "exec"),
        "--pidfile", str(directory / "pid"), "-H", f"unix://{path}",
    ]  # fmt: skip
    log = directory / "dockerd.log"
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        engine = EngineSocket(path)

        def answers() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"dockerd exited:\n{log.read_text()[-_LOG_END:]}")
            try:
                engine.call("GET", "/_ping")
            except (OSError, RuntimeError, http.client.HTTPException):
                engine.close()
                return False
            return True

        until(answers, "the engine responds")
        _load_image(engine)
        yield engine
    finally:
        process.terminate()
        try:
            process.wait(30)
        except subprocess.TimeoutExpired:
            process.kill()


def _load_image(engine: EngineSocket) -> None:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for directory in ("bin", "www", "tmp"):
            entry = tarfile.TarInfo(directory)
            entry.type, entry.mode = tarfile.DIRTYPE, 0o755
            tar.addfile(entry)
        content = _BUSYBOX.read_bytes()
        entry = tarfile.TarInfo("bin/busybox")
        entry.size, entry.mode = len(content), 0o755
        tar.addfile(entry, io.BytesIO(content))
        for applet in ("sh", "httpd", "hostname"):
            entry = tarfile.TarInfo(f"bin/{applet}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            tar.addfile(entry)
    repository, _, tag = IMAGE.partition(":")
    engine.request(
        "POST",
        f"/v1.41/images/create?fromSrc=-&repo={repository}&tag={tag}&changes=ENV%20PATH%3D/bin",
        buffer.getvalue(),
        {"content-type": "application/x-tar"},
    )
    answer = engine.getresponse().read()
    if b"error" in answer:
        raise RuntimeError(answer.decode())


def until(look: Callable[[], T | None], what: str, *, timeout_s: float = 120.0, pause_s: float = 0.01) -> T:
    """Poll `look` and return its first truthy result. Raises TimeoutError."""
    deadline = time.monotonic() + timeout_s
    while True:
        found = look()
        if found:
            return found
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out after {timeout_s:g} s waiting until {what}")
        time.sleep(pause_s)


def fetch_body(host: str, port: int, path: str = "/", headers: Sequence[tuple[str, str]] = ()) -> str | None:
    """Send a GET on a new connection. Return the body if the status is 200, otherwise None."""
    connection = http.client.HTTPConnection(host, port, timeout=5)
    try:
        connection.request("GET", path, headers=dict(headers))
        answer = connection.getresponse()
        content = answer.read().decode(errors="replace")
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()
    return content.strip() if answer.status == 200 else None
