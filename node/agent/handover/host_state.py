"""Find out whether the host is shutting down."""

from pathlib import Path
from typing import Final

import trio

from orca.child_processes import run_program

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
    try:
        done = await run_program(("systemctl", "is-system-running"), limit_s=_RESPONSE_S)
    except OSError:
        return ""
    return done.stdout.decode(errors="replace").strip()
