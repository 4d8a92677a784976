"""Run child processes from trio code, and leave none behind when the task is cancelled.

`run_program` runs one to completion. `helper_process` keeps one for the duration of a block. Further keyword arguments
of both go to trio, and from there to `subprocess.Popen`.
"""

import math
import os
import signal
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

import trio

type Stop = Callable[[trio.Process], Awaitable[None]]


async def run_program(
    command: Sequence[str], *, limit_s: float = math.inf, check: bool = False, **options: Any
) -> subprocess.CompletedProcess[bytes]:
    """Run `command` and return its exit code and output. Its stderr is captured too, unless `stderr` redirects it.

    Raises OSError if it cannot start, and the subclass TimeoutError after `limit_s`. On a timeout or cancellation it
    gets SIGTERM, then SIGKILL after five seconds, and is reaped.
    """
    with trio.move_on_after(limit_s):
        return await trio.run_process(
            command, capture_stdout=True, capture_stderr="stderr" not in options, check=check, **options
        )
    raise TimeoutError("it did not exit in time")


def last_line(output: bytes) -> str:
    """Return the last line of `output`, where a program usually says why it failed."""
    return output.decode(errors="replace").strip().rpartition("\n")[2]


async def kill(process: trio.Process) -> None:
    """Kill `process` and wait for it."""
    process.kill()
    await process.wait()


async def kill_group(process: trio.Process) -> None:
    """Kill a process that was started with `start_new_session`, and its children, and wait for it."""
    if process.returncode is None:  # once it is reaped, its ID may belong to another process
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    await process.wait()


async def reap(process: trio.Process, stop: Stop = kill) -> None:
    """End `process` with `stop` and close its pipes, even if the task is cancelled."""
    with trio.CancelScope(shield=True):
        await stop(process)
        for pipe in (process.stdin, process.stdout, process.stderr):
            if pipe is not None:
                await pipe.aclose()


@asynccontextmanager
async def helper_process(
    command: Sequence[str], *, start_error: Callable[[str], Exception] | None = None, stop: Stop = kill, **options: Any
) -> AsyncIterator[trio.Process]:
    """Start `command`, and `reap` it when the block ends. By default, stdin and stdout are pipes and stderr is dropped.

    If it cannot start, raises the error that `start_error` makes of the reason, or else OSError.
    """
    streams: dict[str, Any] = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.DEVNULL}
    try:
        process = await trio.lowlevel.open_process(command, **(streams | options))
    except OSError as error:
        if start_error is None:
            raise
        raise start_error(error.strerror or str(error)) from error
    try:
        yield process
    finally:
        await reap(process, stop)
