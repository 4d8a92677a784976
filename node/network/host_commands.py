"""Run the host's network tools."""

import subprocess
from typing import Final

from orca.errors import RuntimeUnavailableError
from orca.host.child_processes import run_program

CALL_S: Final = 10.0
OUTPUT_CHARACTERS_MAX: Final = 300


async def succeeds(command: list[str], text: str = "") -> bool:
    """Run `command` and return whether it succeeded."""
    try:
        await run_command(command, text)
    except RuntimeUnavailableError:
        return False
    return True


async def run_command(command: list[str], text: str = "") -> str:
    """Run `command` with the input `text` and return its output. Raises RuntimeUnavailableError."""
    try:
        done = await run_program(command, stdin=text.encode(), stderr=subprocess.STDOUT, limit_s=CALL_S)
    except OSError as error:
        raise RuntimeUnavailableError(f"cannot run {command[0]}: {error}") from error
    if done.returncode:
        said = done.stdout.decode(errors="replace").strip()[-OUTPUT_CHARACTERS_MAX:]
        raise RuntimeUnavailableError(f"`{' '.join(command)}` exited with code {done.returncode}: {said}")
    return done.stdout.decode(errors="replace")
