"""Run a command in a replica on another node."""

from collections.abc import AsyncGenerator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

from node.api.caller import Caller
from node.api.peer_client import PeerClients, describe_unreachable
from node.runtime.interface import ExecRequest, ExecSession, LogStream
from orca.client.api import NodeClient
from orca.client.attach import attach
from orca.client.exec_channel_interface import ExecChannel, ExecOutput
from orca.errors import NodeUnreachableError
from orca.model.ids import AllocationId, NodeId


@asynccontextmanager
async def remote_exec(
    peers: PeerClients, node: NodeId, caller: Caller, allocation: AllocationId, request: ExecRequest
) -> AsyncGenerator[ExecSession]:
    """Open an exec session on `node`. Raises NodeUnreachableError with the age of its last contact."""
    try:
        async with peers.client(node, caller) as client, _open(client, allocation, request) as channel:
            if not request.command:
                await channel.receive()  # the announcement of the start
            yield _RemoteSession(channel)
    except NodeUnreachableError as error:
        raise NodeUnreachableError(describe_unreachable(peers.unreachable(node, error))) from error


def _open(
    client: NodeClient, allocation: AllocationId, request: ExecRequest
) -> AbstractAsyncContextManager[ExecChannel]:
    if not request.command:
        return attach(
            client, allocation, tty=request.tty, stdin=request.stdin, rows=request.rows, columns=request.columns
        )
    return client.exec(
        allocation,
        request.command,
        tty=request.tty,
        stdin=request.stdin,
        user=request.user,
        env=request.env,
        rows=request.rows,
        columns=request.columns,
    )


class _RemoteSession:
    """An `ExecSession` on another node."""

    def __init__(self, channel: ExecChannel) -> None:
        self._channel = channel

    async def send(self, chunk: bytes) -> None:
        """Write `chunk` to stdin."""
        await self._channel.send(chunk)

    async def close_stdin(self) -> None:
        """Close stdin."""
        await self._channel.close_stdin()

    async def receive(self) -> tuple[LogStream, bytes] | None:
        """Return the next chunk of output; None at the end."""
        piece = await self._channel.receive()
        if piece is None:
            return None
        output, chunk = piece
        return (LogStream.STDOUT if output is ExecOutput.STDOUT else LogStream.STDERR), bytes(chunk)

    async def resize(self, rows: int, columns: int) -> None:
        """Resize the terminal."""
        await self._channel.resize(rows, columns)

    async def exit_code(self) -> int:
        """Return the exit code."""
        return await self._channel.exit_code()
