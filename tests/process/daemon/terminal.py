"""Run a program in a pseudo-terminal and read its output without escape sequences."""

import contextlib
import fcntl
import os
import pty
import re
import select
import signal
import struct
import sys
import termios
import time
from collections.abc import Iterator, Mapping

from tests.support.paths import ROOT

ORCA = (sys.executable, "-m", "orca")
WAIT_S = 60.0
_SEQUENCES = re.compile(r"\x1b(?:\[[0-9;?]*[a-zA-Z]|\][^\x07]*\x07|[=>]|\([AB0])")
_WHERE = "\x1b[6n"
"""The cursor position query, to which a terminal must respond."""


class Terminal:
    """The user's side of the terminal."""

    def __init__(self, master: int, pid: int) -> None:
        self._master = master
        self.pid = pid
        self._shown = ""
        self._read_to = 0

    def type(self, keys: str) -> None:
        self._read_to = len(self._shown)
        os.write(self._master, keys.encode())

    def resize(self, rows: int, columns: int) -> None:
        fcntl.ioctl(self._master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        os.kill(self.pid, signal.SIGWINCH)

    def wait_for(self, text: str, wait_s: float = WAIT_S) -> None:
        """Wait until `text` is drawn after the previous match and the last input."""
        deadline = time.monotonic() + wait_s
        while text not in self._shown[self._read_to :]:
            assert time.monotonic() < deadline, f"{text!r} is not shown: {self._shown[self._read_to :][-3000:]!r}"
            self._read()
        self._read_to = self._shown.index(text, self._read_to) + len(text)

    def wait_for_toolbar(self, text: str) -> None:
        """Wait until the toolbar has `text`. An update draws only the changed characters, so ask for a redraw."""
        deadline = time.monotonic() + WAIT_S
        while text not in self._shown[self._read_to :] and time.monotonic() < deadline:
            os.write(self._master, b"\x0c")
            redraw_at = time.monotonic() + 0.5
            while time.monotonic() < redraw_at:
                self._read()
        self.wait_for(text, 0)

    def ended(self, wait_s: float = WAIT_S) -> int:
        """Wait for the program to exit, and return its exit code."""
        deadline = time.monotonic() + wait_s
        while True:
            done, status = os.waitpid(self.pid, os.WNOHANG)
            if done:
                return os.waitstatus_to_exitcode(status)
            assert time.monotonic() < deadline, f"it does not exit: {self._shown[-2000:]!r}"
            self._read()

    def _read(self) -> None:
        if not select.select([self._master], [], [], 0.05)[0]:
            return
        with contextlib.suppress(OSError):
            chunk = os.read(self._master, 65536).decode(errors="replace")
            if _WHERE in chunk:
                os.write(self._master, b"\x1b[1;1R")
            self._shown += _SEQUENCES.sub("", chunk)


@contextlib.contextmanager
def terminal(
    *args: str, environ: Mapping[str, str], rows: int = 30, columns: int = 100, program: tuple[str, ...] = ORCA
) -> Iterator[Terminal]:
    """Run `orca ARGS`, or another `program`, in its own terminal. It is killed at the end."""
    master, own = pty.openpty()
    fcntl.ioctl(master, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
    # This process has threads, so it must not fork.
    streams = [(os.POSIX_SPAWN_DUP2, own, number) for number in (0, 1, 2)]
    command = ["/usr/bin/setsid", "--ctty", "env", f"--chdir={ROOT}", *program, *args]
    pid = os.posix_spawn(command[0], command, {**environ, "TERM": "xterm"}, file_actions=streams)
    os.close(own)
    made = Terminal(master, pid)
    try:
        yield made
    finally:
        with contextlib.suppress(ProcessLookupError, ChildProcessError):
            os.kill(pid, signal.SIGKILL)
            os.waitpid(pid, 0)
        os.close(master)
