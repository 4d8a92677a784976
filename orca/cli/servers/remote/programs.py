"""Run programs and write files on the host."""

import json
import os
import subprocess
from collections.abc import Mapping
from contextlib import suppress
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
        raise _failure(what, done.stderr or done.stdout, done.returncode)
    return done.stdout


def run_with_progress(what: str, *command: str | Path, env: Mapping[str, str]) -> None:
    """Run a long command, and show the client each line of its stderr at once. Raises like `run`."""
    lines = []
    with subprocess.Popen(  # noqa: S603 - no shell
        command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, errors="replace", env=env
    ) as process:
        for line in process.stderr or ():
            lines.append(line)
            with suppress(OSError):  # a step runs to its end even if the client is gone
                print(json.dumps({"progress": line.rstrip()}), flush=True)  # noqa: T201
    if process.returncode:
        raise _failure(what, "".join(lines), process.returncode)


def _failure(what: str, output: str, code: int) -> StepError:
    reason, _, hint = output.partition("\nhint: ")
    reason = last_lines(f"\n{reason}".rpartition("\nerror: ")[2]) or f"exit code {code}"
    return StepError(f"cannot {what}: {reason}", last_lines(hint))


def systemctl(*arguments: str) -> str:
    """Return the output of `systemctl`. Raises StepError."""
    return run(f"run `systemctl {' '.join(arguments)}`", "systemctl", *arguments).strip()


def unit_property(unit: str, name: str) -> str:
    """Return a property of a unit, which need not exist. Raises StepError."""
    return systemctl("show", "--value", "--property", name, unit)


def last_lines(output: str) -> str:
    """Return the end of a program's output as one line."""
    return "; ".join([line.strip() for line in output.splitlines() if line.strip()][-4:])


def write_setting(path: str, text: str) -> None:
    """Call `write_file` for the client, which can send a path only as a string."""
    write_file(Path(path), text)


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
