"""Connect the standard streams of a Wasm command to a client.

They are pipes of the operating system: the engine's custom streams would block threads that all guests share.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Final

import trio

from node.runtime.interface import LogStream
from node.runtime.wasm.guest_threads import TICK_S, Call, Outcome, StopReason
from orca.client.task_scope import task_scope
from orca.errors import DeployFailedError, RuntimeFailedError

_INTERRUPT_S: Final = 10 * TICK_S


class AttachedCommand:
    """An `ExecSession` for one run. The guest's thread uses `descriptors`, and `end` must follow."""

    def __init__(self) -> None:
        stdin, stdout, stderr = os.pipe(), os.pipe(), os.pipe()
        self.call = Call()
        self.descriptors = (stdin[0], stdout[1], stderr[1])
        self._stdin = trio.lowlevel.FdStream(stdin[1])
        self._outputs = {
            LogStream.STDOUT: trio.lowlevel.FdStream(stdout[0]),
            LogStream.STDERR: trio.lowlevel.FdStream(stderr[0]),
        }
        self._send, self._receive = trio.open_memory_channel[tuple[LogStream, bytes]](0)
        self._outcome: Outcome | None = None

    def write(self, stream: LogStream, chunk: bytes) -> None:
        """Write output, blocking while the client does not read. Guest thread only."""
        descriptor = self.descriptors[1 if stream is LogStream.STDOUT else 2]
        with suppress(BrokenPipeError):  # the client is gone, and the guest is being stopped
            while chunk:
                chunk = chunk[os.write(descriptor, chunk) :]

    def end(self, outcome: Outcome | None) -> None:
        """Close the guest's side. `outcome` is None if it did not run to an end."""
        self._outcome = outcome
        if outcome is not None and outcome.detail and outcome.reason is None:
            self.write(LogStream.STDERR, f"{outcome.detail}\n".encode())
        for descriptor in self.descriptors:
            os.close(descriptor)

    @asynccontextmanager
    async def connected(self) -> AsyncIterator[None]:
        """Relay output during the block, and then stop the guest."""
        try:
            async with task_scope() as tasks:
                with self._send:
                    for stream in self._outputs:
                        tasks.start_soon(self._relay, stream, self._send.clone())
                yield
        finally:
            with trio.CancelScope(shield=True):
                await self.interrupt(StopReason.CLIENT_GONE)

    async def interrupt(self, reason: StopReason) -> None:
        """Stop the guest, even if it is blocked on a pipe."""
        if self._outcome is None:
            self.call.interrupt(reason)
            await trio.sleep(_INTERRUPT_S)  # after a tick, it traps instead of acting on the end of its input
        for pipe in (self._stdin, *self._outputs.values()):
            pipe.close()

    async def _relay(self, stream: LogStream, send: trio.MemorySendChannel[tuple[LogStream, bytes]]) -> None:
        with send:
            try:
                async for chunk in self._outputs[stream]:
                    await send.send((stream, bytes(chunk)))
            except trio.ClosedResourceError:
                self.call.interrupt(StopReason.STOPPED)

    async def send(self, chunk: bytes) -> None:
        """Write `chunk` to stdin."""
        try:
            await self._stdin.send_all(chunk)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise RuntimeFailedError("the module no longer reads its input") from error

    async def close_stdin(self) -> None:
        """Close stdin."""
        await self._stdin.aclose()

    async def receive(self) -> tuple[LogStream, bytes] | None:
        """Return the next chunk of output, or None at the end."""
        return await anext(self._receive, None)

    async def resize(self, rows: int, columns: int) -> None:
        """Do nothing: WASI has no terminals."""

    async def exit_code(self) -> int:
        """Return the exit code. Raises DeployFailedError if the guest was stopped."""
        if self._outcome is None or self.call.reason is not None:
            raise DeployFailedError("the run was stopped before it finished", hint="`orca events` shows why")
        return self._outcome.exit_code
