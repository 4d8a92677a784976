"""Find out whether the host is shutting down."""

import subprocess
from pathlib import Path
from typing import Final

import trio

_RESPONSE_S: Final = 3.0
_NOLOGIN: Final = Path("/run/nologin")
_STAYING_UP: Final = frozenset({"initializing", "starting", "running", "degraded", "maintenance"})


async def is_host_shutting_down() -> bool:
    """Ask systemd. Only if it cannot say, go by the file with which a shutdown blocks logins.

    That file also exists while a host boots, and for minutes before a scheduled shutdown that may be cancelled.
    """
    state = await _systemd_state()
    return state == "stopping" or (state not in _STAYING_UP and await trio.Path(_NOLOGIN).exists())


async def _systemd_state() -> str:
    with trio.move_on_after(_RESPONSE_S):
        try:
            done = await trio.run_process(
                ("systemctl", "is-system-running"), capture_stdout=True, stderr=subprocess.DEVNULL, check=False
            )
        except OSError:
            return ""
        return done.stdout.decode(errors="replace").strip()
    return ""
