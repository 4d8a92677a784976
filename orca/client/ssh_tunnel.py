"""Connections to a node's Unix socket through the system's `ssh`. Does not import trio.

A process logs in to each host once. The tunnel listens on a private local socket, so that the commands which `orca
shell` forks share it. `ssh` ignores Ctrl-C, because an interrupted command still needs the node to clean up. A watchdog
ends it when this process does, even by SIGKILL.
"""

import atexit
import contextlib
import os
import selectors
import shlex
import shutil
import socket
import subprocess
import tempfile
import threading
from pathlib import Path
from typing import Final

from orca.client import ssh_multiplexer
from orca.client.ssh import DEFAULT_PORT, DEFAULT_SOCKET, MAY_PROMPT, SshDestination, ssh_argv

CONNECT_TIMEOUT_S: Final = 10.0
LOGIN_S: Final = 15.0
"""Time for the login after the host has responded."""
PROMPT_S: Final = 120.0
"""The same if `ssh` can ask the user; sshd's default LoginGraceTime."""
_LINE_BYTES_MAX: Final = 4096
_IGNORE_INTERRUPT: Final = 'trap "" INT; exec "$@"'
_WATCHDOG: Final = 'read -r _; kill "$1"; rm -r "$2"'
_AS_OWNER: Final = (
    # A server may have no other Python than that of a release. The newest is taken, so that older ones can be deleted.
    'python=python3 newest=""; '
    'for list in "$HOME"/.local/share/orca-releases/*/parts.txt /opt/orca-releases/*/parts.txt; do '
    'if [ -x "${list%/*}/bin/python" ] && { [ -z "$newest" ] || [ "$list" -nt "$newest" ]; }; '
    "then newest=$list python=${list%/*}/bin/python; fi; done; "
    'set -- "$python" "$@"; '
    'if [ ! -w "$0" ] && sudo -n true 2>/dev/null; then exec sudo -n "$@"; else exec "$@"; fi'
)

_tunnels: dict[tuple[SshDestination, str], _Tunnel] = {}
_logins: dict[tuple[SshDestination, str], threading.Lock] = {}
os.register_at_fork(after_in_child=_logins.clear)


def connect(destination: SshDestination, socket_path: str, timeout_s: float = CONNECT_TIMEOUT_S) -> socket.socket:
    """Return a connection to `socket_path` on the host, logging in if necessary. Blocks. Raises OSError."""
    key = destination, socket_path
    with _logins.setdefault(key, threading.Lock()):
        tunnel = _tunnels.get(key)
        if tunnel is None or not tunnel.path.exists():
            tunnel = _tunnels[key] = _Tunnel(destination, socket_path, timeout_s)
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.settimeout(timeout_s)
        connection.connect(str(tunnel.path))
        if (status := _read_line(connection)) != b"\n":
            raise ConnectionError(_printable(status) or "the SSH connection was lost")
    except BaseException:
        connection.close()
        raise
    return connection


@atexit.register
def close_tunnels() -> None:
    """End this process's SSH sessions and wait for their processes."""
    while _tunnels:
        _tunnels.popitem()[1].close()


class _Tunnel:
    """One SSH session. The local socket at `path` exists for as long as it lasts."""

    def __init__(self, destination: SshDestination, socket_path: str, timeout_s: float) -> None:
        if shutil.which("ssh") is None:
            raise ConnectionError("ssh is not installed; install the OpenSSH client")
        self._owner = os.getpid()
        with contextlib.ExitStack() as stack:
            # $TMPDIR may be too long for a socket address.
            directory = tempfile.mkdtemp(prefix="orca-ssh-", dir=None if len(tempfile.gettempdir()) < 70 else "/tmp")  # noqa: S108
            self.path = Path(directory, "api")
            self._log_in(stack, destination, socket_path, timeout_s)
            self._listener = stack.enter_context(socket.socket(socket.AF_UNIX))
            self._listener.bind(str(self.path))
            self._listener.listen()
            self._thread = threading.Thread(target=self._run, args=(stack.pop_all(),), daemon=True)
        self._thread.start()

    def close(self) -> None:
        if self._owner == os.getpid():
            _shut_down(self._session)
            self._thread.join()

    def _log_in(
        self, stack: contextlib.ExitStack, destination: SshDestination, socket_path: str, timeout_s: float
    ) -> None:
        program = Path(ssh_multiplexer.__file__).read_bytes()
        python = ("-I", "-c", f"import sys; exec(sys.stdin.buffer.read({len(program)}))", socket_path)
        port = str(DEFAULT_PORT) if socket_path == DEFAULT_SOCKET else ""  # another socket's node has another port
        command = shlex.join(("sh", "-c", _AS_OWNER, str(Path(socket_path).parent), *python, port))
        options = () if MAY_PROMPT.get() else ("BatchMode=yes",)
        argv = ssh_argv(destination, command, options=options, connect_timeout_s=timeout_s)
        ssh = self._spawn(stack, argv)
        wait_s = PROMPT_S if MAY_PROMPT.get() and os.isatty(2) else timeout_s + LOGIN_S
        self._session.settimeout(wait_s)
        said = ""
        try:
            self._session.sendall(program)
            while line := _read_line(self._session):  # skips what the login scripts print
                if line.endswith(ssh_multiplexer.GREETING):
                    self._session.settimeout(None)
                    return
                said = _printable(line) or said  # a server that turns the user away says why here
        except TimeoutError as error:
            raise ConnectionError(self._errors() or f"no SSH login within {wait_s:g} s") from error
        except ConnectionError:
            pass
        with contextlib.suppress(subprocess.TimeoutExpired):
            ssh.wait(timeout_s)  # the host's error message may arrive after the end of its output
        raise ConnectionError(
            "; ".join(filter(None, (said, self._errors()))) or f"ssh exited with code {ssh.returncode}"
        )

    def _spawn(self, stack: contextlib.ExitStack, argv: list[str]) -> subprocess.Popen[bytes]:
        """Start `ssh` and its watchdog. Closing `stack` ends both."""
        stack.callback(shutil.rmtree, self.path.parent, ignore_errors=True)
        self._session, theirs = socket.socketpair()
        stack.enter_context(self._session)
        with theirs, self.path.with_name("errors").open("wb") as errors:
            ssh = subprocess.Popen(  # noqa: S603 - see `parse_destination`
                ("/bin/sh", "-c", _IGNORE_INTERRUPT, "sh", *argv),
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=errors,
            )
        stack.enter_context(ssh)
        stack.callback(ssh.terminate)
        watchdog = subprocess.Popen(  # noqa: S603 - a fixed script
            ("/bin/sh", "-c", _WATCHDOG, "sh", str(ssh.pid), self.path.parent),
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        stack.enter_context(watchdog)
        stack.callback(watchdog.kill)
        return ssh

    def _errors(self) -> str:
        lines = filter(None, map(_printable, self.path.with_name("errors").read_bytes().splitlines()))
        return "; ".join(list(lines)[-2:])

    def _run(self, stack: contextlib.ExitStack) -> None:
        stop, stopped = socket.socketpair()
        with stack, stop, stopped, self._session.makefile("rb") as frames:
            multiplexer = ssh_multiplexer.Multiplexer(frames.read, self._session.sendall)
            acceptor = threading.Thread(target=self._accept, args=(multiplexer, stopped), daemon=True)
            acceptor.start()
            multiplexer.run()
            self.path.unlink(missing_ok=True)
            _shut_down(self._session)
            _shut_down(stop)
            acceptor.join()

    def _accept(self, multiplexer: ssh_multiplexer.Multiplexer, stopped: socket.socket) -> None:
        with selectors.DefaultSelector() as selector:
            selector.register(self._listener, selectors.EVENT_READ)
            selector.register(stopped, selectors.EVENT_READ)
            while all(key.fileobj is not stopped for key, _ in selector.select()):
                try:
                    multiplexer.open(self._listener.accept()[0])
                except OSError:  # out of descriptors; the next connection logs in again
                    _shut_down(self._session)
                    return


def _read_line(connection: socket.socket) -> bytes:
    with connection.makefile("rb", buffering=0) as unbuffered:
        return unbuffered.readline(_LINE_BYTES_MAX)


def _printable(line: bytes) -> str:
    return "".join(filter(str.isprintable, line.decode(errors="replace"))).strip()


def _shut_down(connection: socket.socket) -> None:
    with contextlib.suppress(OSError):
        connection.shutdown(socket.SHUT_RDWR)
