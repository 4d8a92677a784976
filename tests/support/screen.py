"""A full-screen program in tmux: send keys and capture what it shows."""

import contextlib
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tests.support.waiting import pause

WAIT_S = 60.0


class Screen:
    """A tmux server at `socket` with one session."""

    def __init__(self, socket: Path, environ: Mapping[str, str]) -> None:
        self._tmux = ["tmux", "-u", "-f", "/dev/null", "-S", str(socket)]
        self._environ = dict(environ)

    def call(self, *words: str) -> str:
        """A command of tmux; what it prints."""
        done = subprocess.run(
            [*self._tmux, *words], env=self._environ, cwd=ROOT, capture_output=True, timeout=WAIT_S, check=True
        )
        return done.stdout.decode()

    def press(self, *keys: str) -> None:
        """Keys by tmux's names: Enter, Escape, Up, or a character."""
        for key in keys:
            self.call("send-keys", key)

    def type(self, text: str) -> None:
        """Characters as they are."""
        self.call("send-keys", "-l", text)

    def resize(self, rows: int, columns: int) -> None:
        self.call("resize-window", "-x", str(columns), "-y", str(rows))

    def look(self) -> str:
        """The whole screen."""
        return self.call("capture-pane", "-p")

    def wait_for(self, text: str, wait_s: float = WAIT_S) -> str:
        """The whole screen, once `text` is on it."""
        deadline = time.monotonic() + wait_s
        while text not in (shown := self.look()):
            assert time.monotonic() < deadline, f"{text!r} is not shown:\n{shown}"
            pause(0.1)
        return shown


@contextlib.contextmanager
def screen(*words, environ=None, rows=24, columns=80, cwd=ROOT, host=None):
    """Run `orca WORDS` in a new terminal, which also shows its exit code. On a `host`, `environ` adds to its own."""
    if shutil.which("tmux") is None:
        pytest.skip("tmux is not installed")
    with tempfile.TemporaryDirectory(prefix="orca-screen-") as made:
        command = shlex.join([sys.executable, "-m", "orca", *words])
        if host:
            variables = {"TERM": "screen", "LANG": "C.UTF-8", "COLUMNS": columns, **(environ or {})}
            enter = host.inside(
                "env", "--default-signal=INT", *(f"{name}={value}" for name, value in variables.items())
            )
            command, environ = f"trap '' INT; {shlex.join(enter)} {command}", os.environ  # Ctrl-C would end nsenter
        shown = Screen(Path(made) / "tmux", environ)
        command += "; echo ended with $?; exec cat"
        shown.call("new-session", "-d", "-c", str(cwd), "-x", str(columns), "-y", str(rows), command)
        try:
            yield shown
        finally:
            with contextlib.suppress(subprocess.CalledProcessError):
                shown.call("kill-server")
