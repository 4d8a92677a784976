"""Relay between a remote command and the local terminal, for `orca exec` and `orca run`."""

from typing import TYPE_CHECKING

from orca._task_scope import task_scope
from orca.client import ExecChannel

if TYPE_CHECKING:
    from orca.commands.exec import ExecOptions, Terminal


async def relay(channel: ExecChannel, options: "ExecOptions", terminal: "Terminal") -> int:
    """Relay input, output and window sizes until the command exits, and return its exit code."""
    async with task_scope() as tasks:
        if options.stdin:
            tasks.start_soon(_send_input, channel, terminal)
        if options.tty:
            tasks.start_soon(_send_sizes, channel, terminal)
        while (output := await channel.receive()) is not None:
            terminal.write(*output)
    return await channel.exit_code()


async def _send_input(channel: ExecChannel, terminal: "Terminal") -> None:
    while chunk := await terminal.read():
        await channel.send(chunk)
    await channel.close_stdin()


async def _send_sizes(channel: ExecChannel, terminal: "Terminal") -> None:
    while True:
        rows, columns = await terminal.resized()
        await channel.resize(rows, columns)
