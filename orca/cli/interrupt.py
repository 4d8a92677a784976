"""Reliable Ctrl-C handling.

Python's KeyboardInterrupt is unreliable: it is swallowed in destructors and GC callbacks, prints a traceback during
imports, and is not delivered while a thread reads stdin. So SIGINT exits the process immediately until trio starts, and
cancels the command once trio runs. If the parent process ignores SIGINT (nohup, or `orca deploy … &` in a script), it
stays ignored.
"""

import os
import signal
from collections.abc import Awaitable, Callable
from types import FrameType
from typing import Final

EXIT_INTERRUPTED: Final = 130


def exit_on_interrupt() -> None:
    """Make SIGINT exit the process immediately. There is nothing to clean up yet."""
    if not is_ignored():
        signal.signal(signal.SIGINT, _leave)


def is_ignored() -> bool:
    """Return whether SIGINT is ignored."""
    return signal.getsignal(signal.SIGINT) == signal.SIG_IGN


async def run_until_interrupt(work: Callable[[], Awaitable[int | None]]) -> int:
    """Run `work` and return its exit code (0 for None). SIGINT cancels it; a second SIGINT exits immediately.

    Raises KeyboardInterrupt if cancelled.
    """
    import trio

    if is_ignored():
        return await work() or 0
    scope = trio.CancelScope()
    code = 0

    async def watch() -> None:
        async for _ in signals:
            if scope.cancel_called:
                os._exit(EXIT_INTERRUPTED)
            scope.cancel()

    with trio.open_signal_receiver(signal.SIGINT) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            with scope:
                code = await work() or 0
            nursery.cancel_scope.cancel()
    if scope.cancelled_caught:
        raise KeyboardInterrupt
    return code


async def run_until_terminated(work: Callable[[], Awaitable[int]]) -> int:
    """Run `work` and return its exit code. SIGTERM and SIGHUP cancel it, which lets it clean up.

    The exit code is then 128 plus the signal's number, as in a shell.
    """
    import trio

    watched = [signal.SIGTERM]
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # nohup ignores it
        watched.append(signal.SIGHUP)
    scope = trio.CancelScope()
    code = 0

    async def watch() -> None:
        nonlocal code
        async for number in signals:
            code = 128 + number
            scope.cancel()

    with trio.open_signal_receiver(*watched) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(watch)
            with scope:
                code = await work()
            nursery.cancel_scope.cancel()
    return code


def _leave(_number: int, _frame: FrameType | None) -> None:
    os._exit(EXIT_INTERRUPTED)
