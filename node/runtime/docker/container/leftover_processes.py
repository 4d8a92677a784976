"""Kill what a container still runs although the engine considers it stopped."""

import os
import signal
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

_TIMEOUT_S: Final = 10.0
_POLL_S: Final = 0.1


async def kill_leftover_processes(container: str) -> bool:
    """Return whether no process of the container with this full ID is left."""
    with trio.move_on_after(_TIMEOUT_S):
        while await trio.to_thread.run_sync(_kill, container):  # noqa: ASYNC110 - they are not our children
            await trio.sleep(_POLL_S)
        return True
    return False


def _kill(container: str) -> bool:
    """Return whether there were any. A container's control group is named after it."""
    has_found = False
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or only root may kill it
            if container in (process / "cgroup").read_text() and "(zombie)" not in (process / "status").read_text():
                has_found = True
                os.kill(int(process.name), signal.SIGKILL)
    return has_found
