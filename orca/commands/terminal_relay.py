"""Relay between a remote command and the local terminal, for `orca exec` and `orca run`."""

from typing import Protocol

from orca.client import ExecChannel, ExecOutput
from orca.client.task_scope import task_scope


class Terminal(Protocol):
    """The local end of an exec session."""

    rows: int
    columns: int

    async def read(self) -> bytes:
        """Return the next input chunk, or empty bytes at EOF."""
        ...

    async def resized(self) -> tuple[int, int]:
        """Wait for a resize and return the new rows and columns."""
        ...

    def write(self, output: ExecOutput, chunk: bytes) -> None:
        """Write a chunk of output."""
        ...


async def relay(channel: ExecChannel, terminal: Terminal, *, stdin: bool, tty: bool) -> int:
    """Relay input, output and window sizes until the command exits, and return its exit code."""
    async with task_scope() as tasks:
        if stdin:
            tasks.start_soon(_send_input, channel, terminal)
        if tty:
            tasks.start_soon(_send_sizes, channel, terminal)
        while (output := await channel.receive()) is not None:
            terminal.write(*output)
    return await channel.exit_code()


async def _send_input(channel: ExecChannel, terminal: Terminal) -> None:
    while chunk := await terminal.read():
        await channel.send(chunk)
    await channel.close_stdin()


async def _send_sizes(channel: ExecChannel, terminal: Terminal) -> None:
    while True:
        rows, columns = await terminal.resized()
        await channel.resize(rows, columns)
