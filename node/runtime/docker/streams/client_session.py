"""Protect a command's streams from a client that is slow or disappears."""

import os
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import BinaryIO

import trio

from node.runtime.docker import input_guard
from node.runtime.docker.streams.exec import DockerCommand
from node.runtime.docker.streams.output_buffer import Chunk, OutputBuffer
from node.runtime.interface import ExecSession
from orca.client.task_scope import task_scope
from orca.errors import RuntimeFailedError


class _ClientSession:
    """An `ExecSession` with an `OutputBuffer`. It releases the input guard when the input or the command has ended."""

    def __init__(self, command: DockerCommand, guard: BinaryIO) -> None:
        self._command = command
        self._guard = guard
        self.output = OutputBuffer(command.receive, command.is_running)

    async def send(self, chunk: bytes) -> None:
        await self._command.send(chunk)

    async def close_stdin(self) -> None:
        self._release_guard()
        await self._command.close_stdin()

    async def receive(self) -> Chunk | None:
        return await self.output.receive()

    async def resize(self, rows: int, columns: int) -> None:
        await self._command.resize(rows, columns)

    async def exit_code(self) -> int:
        code = await self._command.exit_code()
        self._release_guard()
        return code

    def _release_guard(self) -> None:
        with suppress(BrokenPipeError):  # there is none, or it was released before
            self._guard.write(b"\n")


@asynccontextmanager
async def client_session(command: DockerCommand, container: str, exec_id: str = "") -> AsyncIterator[ExecSession]:
    """Wrap `command`. It is killed if the context ends before its piped input does."""
    read_end, write_end = os.pipe()
    with os.fdopen(write_end, "wb", buffering=0) as guard:
        try:
            if command.request.stdin and not command.request.tty:
                await trio.run_process(
                    [sys.executable, "-I", "-S", input_guard.__file__, command.engine.address.url, container, exec_id],
                    stdin=read_end,
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                    pass_fds=(command.exchange.fileno(),),
                    start_new_session=True,
                )
        except (OSError, subprocess.CalledProcessError) as error:
            raise RuntimeFailedError(f"cannot start the process that guards the command's input: {error}") from error
        finally:
            os.close(read_end)
        session = _ClientSession(command, guard)
        async with task_scope() as tasks:
            tasks.start_soon(session.output.run)
            yield session
