"""Keep the kernel from choosing the daemon when an app takes all memory.

A child inherits its parent's OOM score, but a backup, a build or a hook must be no safer than an app. The daemon
therefore resets the scores of its descendants. The small helpers that detach themselves to serve containers while it is
down, such as the singleton watchdog, stay protected. Containers are children of their engine, and inherit nothing.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

DAEMON_OOM_SCORE: Final = -900
"""Apps are killed first. It is not -1000, so a daemon that itself takes nearly all memory can still be killed."""
_PROC: Final = Path("/proc")
_RESET_EVERY_S: Final = 1.0


async def protect_daemon() -> None:
    """Lower this process's score, if it may and nobody has set one, and keep it from its descendants."""
    score = await trio.to_thread.run_sync(_lower_score, _PROC / "self")
    while score < 0:
        await trio.to_thread.run_sync(reset_descendants, _PROC / "self", score, 0)
        await trio.sleep(_RESET_EVERY_S)


def reset_descendants(process: Path, inherited: int, normal: int) -> None:
    """Give the `normal` score to the descendants of a process that have not chosen their own."""
    for child in _children(process):
        with suppress(OSError):  # it has exited
            if _read_score(child) == inherited:
                _write_score(child, normal)
        reset_descendants(child, inherited, normal)


def _lower_score(process: Path) -> int:
    with suppress(OSError):  # it takes CAP_SYS_RESOURCE
        if _read_score(process) == 0:
            _write_score(process, DAEMON_OOM_SCORE)
        return _read_score(process)
    return 0


def _children(process: Path) -> Iterator[Path]:
    with suppress(OSError):  # it has exited
        for thread in (process / "task").iterdir():
            with suppress(OSError):
                yield from (_PROC / pid for pid in (thread / "children").read_text().split())


def _read_score(process: Path) -> int:
    return int((process / "oom_score_adj").read_text())


def _write_score(process: Path, score: int) -> None:
    (process / "oom_score_adj").write_text(str(score))
