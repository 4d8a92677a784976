"""Interface of an `exec` session: input, output and exit code."""

import enum
from typing import Protocol


class ExecOutput(enum.Enum):
    """Output stream. The value is the first byte of its frames."""

    STDOUT = 1
    STDERR = 2


class ExecChannel(Protocol):
    """A command running in a replica. One task may send while another receives."""

    async def send(self, chunk: bytes) -> None:
        """Write `chunk` to the command's stdin."""
        ...

    async def close_stdin(self) -> None:
        """Close the command's stdin."""
        ...

    async def resize(self, rows: int, columns: int) -> None:
        """Resize the command's terminal."""
        ...

    async def receive(self) -> tuple[ExecOutput, bytes] | None:
        """Return the next output chunk, or None at the end.

        Raises the node's error, or `NodeUnreachableError` if the connection is lost.
        """
        ...

    async def exit_code(self) -> int:
        """Wait for the exit code, discarding unread output. Raises like `receive`."""
        ...
