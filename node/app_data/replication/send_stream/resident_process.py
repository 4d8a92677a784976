"""Keep a helper process between its uses, because starting Python for each snapshot would delay every held response."""

import subprocess
import sys
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Final, NamedTuple

import trio

from node.app_data.pool import btrfs
from node.app_data.volumes.transfer.rsync import child_process, enlarge_buffer, read_start
from orca.errors import ConflictError

IDLE_S: Final = 300.0
"""How long an unused process stays."""


class Pipes(NamedTuple):
    """The standard streams of a process."""

    stdin: trio.abc.SendStream
    stdout: trio.abc.ReceiveStream
    stderr: trio.abc.ReceiveStream

    async def failure(self, work: str) -> ConflictError:
        """Return the error of a process that has exited instead of finishing `work`."""
        errors = bytearray()
        await read_start(self.stderr, errors)
        return btrfs.failure(work, bytes(errors))


class ResidentProcess:
    """Runs a Python module with `arguments`, for one user at a time and while `run` runs."""

    def __init__(self, module: str, *arguments: str) -> None:
        self._command = [sys.executable, "-P", "-m", module, *arguments]
        self._process: trio.Process | None = None
        self._process_lifetime = AsyncExitStack()
        self._lock = trio.Lock()
        self._used_at = 0.0

    async def run(self) -> None:
        """Run until cancelled, and end the process while it is not needed."""
        try:
            while True:
                await trio.sleep(IDLE_S)
                async with self._lock:
                    if trio.current_time() - self._used_at >= IDLE_S:
                        await self._stop()
        finally:
            await self._stop()

    @asynccontextmanager
    async def using(self) -> AsyncGenerator[Pipes]:
        """Yield the pipes of the process, after starting it if needed. Raises ConflictError."""
        async with self._lock:
            try:
                yield await self._running_process()
            except BaseException as error:
                # The process would take the next request for the rest of this one.
                await self._stop()
                if isinstance(error, trio.ClosedResourceError):
                    raise ConflictError("it is closing its copy") from error
                raise
            self._used_at = trio.current_time()

    async def _running_process(self) -> Pipes:
        process = self._process
        if process is None or process.poll() is not None:
            await self._stop()
            process = await self._start()

        assert process.stdin is not None, "it is a pipe"
        assert process.stdout is not None, "it is a pipe"
        assert process.stderr is not None, "it is a pipe"
        return Pipes(process.stdin, process.stdout, process.stderr)

    async def _start(self) -> trio.Process:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        process = await self._process_lifetime.enter_async_context(child_process(self._command, **pipes))
        self._process = process
        for pipe in (process.stdin, process.stdout):
            assert isinstance(pipe, trio.lowlevel.FdStream), "it is a pipe"
            enlarge_buffer(pipe.fileno())
        return process

    async def _stop(self) -> None:
        self._process = None
        await self._process_lifetime.aclose()
