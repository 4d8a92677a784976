"""Run programs and write files on the host."""

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Final

RUN_DIR: Final = Path("/run/orca-setup")
"""For what must not survive a reboot."""
_PROGRAM_S: Final = 3600


class StepError(Exception):
    """A failure to show to the user."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint


def run(what: str, *command: str | Path, stdin: str = "", env: Mapping[str, str] | None = None) -> str:
    """Return the output of a command. Raises StepError, which says that it cannot do `what`."""
    try:
        done = subprocess.run(  # noqa: S603 - no shell
            command, input=stdin, capture_output=True, errors="replace", env=env, timeout=_PROGRAM_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise StepError(f"cannot {what}: {error}") from error
    if done.returncode:
        reason, _, hint = (done.stderr or done.stdout).partition("\nhint: ")
        reason = last_lines(f"\n{reason}".rpartition("\nerror: ")[2]) or f"exit code {done.returncode}"
        raise StepError(f"cannot {what}: {reason}", last_lines(hint))
    return done.stdout


def systemctl(*arguments: str) -> str:
    """Return the output of `systemctl`. Raises StepError."""
    return run(f"run `systemctl {' '.join(arguments)}`", "systemctl", *arguments).strip()


def unit_property(unit: str, name: str) -> str:
    """Return a property of a unit, which need not exist. Raises StepError."""
    return systemctl("show", "--value", "--property", name, unit)


def last_lines(output: str) -> str:
    """Return the end of a program's output as one line."""
    return "; ".join([line.strip() for line in output.splitlines() if line.strip()][-4:])


def write_file(path: Path, text: str, mode: int = 0o644) -> None:
    """Replace `path` atomically and durably."""
    path.parent.mkdir(parents=True, exist_ok=True)
    partial = path.with_name(f".{path.name}.partial")
    with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as file:
        file.write(text.encode())
        file.flush()
        os.fsync(file.fileno())
    partial.replace(path)
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
