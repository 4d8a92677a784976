"""Run the host's network tools."""

import subprocess
from typing import Final

import trio

from orca.errors import RuntimeUnavailableError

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
        with trio.fail_after(CALL_S):
            done = await trio.run_process(
                command, stdin=text.encode(), capture_stdout=True, stderr=subprocess.STDOUT, check=False
            )
    except (OSError, trio.TooSlowError) as error:
        raise RuntimeUnavailableError(f"cannot run {command[0]}: {str(error) or 'it did not exit in time'}") from error
    if done.returncode:
        said = done.stdout.decode(errors="replace").strip()[-OUTPUT_CHARACTERS_MAX:]
        raise RuntimeUnavailableError(f"`{' '.join(command)}` exited with code {done.returncode}: {said}")
    return done.stdout.decode(errors="replace")
