"""`orca forward`: forward a local port to a service's replicas on any node."""

import socket
import struct
from collections.abc import Awaitable, Callable

import trio

from orca.client import ExecChannel, NodeClient
from orca.errors import InvalidRequestError, OrcaError
from orca.model.ids import AllocationId

CHUNK_BYTES = 64 * 1024
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


def parse_ports(text: str) -> tuple[int, int]:
    """Parse `8080:80` as local and remote port; a single number is both. Raises InvalidRequestError."""
    here, colon, there = text.partition(":")
    numbers = (here, there if colon else here)
    if not all(one.isdecimal() and 1 <= int(one[:6]) <= 65_535 for one in numbers):
        raise InvalidRequestError(f"invalid port {text!r}: expected PORT or LOCAL_PORT:PORT, such as 5432 or 8080:80")
    return int(numbers[0]), int(numbers[1])


async def forward(
    client: NodeClient,
    find: Callable[[], Awaitable[AllocationId]],
    port: int,
    here: trio.SocketListener,
    failed: Callable[[OrcaError], None],
) -> None:
    """Forward each connection on `here` to the replica from `find`, until cancelled. Errors go to `failed`."""

    async def carry(near: trio.SocketStream) -> None:
        try:
            async with client.connect_port(await find(), port) as far:
                await _pass_both_ways(near, far)
        except OrcaError as error:
            # An orderly end could tell the client that the server has accepted everything.
            near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            failed(error)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass  # the client disconnected

    await trio.serve_listeners(carry, [here])


async def _pass_both_ways(near: trio.SocketStream, far: ExecChannel) -> None:
    async def send() -> None:
        while data := await near.receive_some(CHUNK_BYTES):
            await far.send(bytes(data))
        await far.close_stdin()

    problem: Exception | None = None
    async with trio.open_nursery() as nursery:

        async def guarded() -> None:
            nonlocal problem
            try:
                await send()
            except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
                problem = error
                nursery.cancel_scope.cancel()

        nursery.start_soon(guarded)
        try:
            while (piece := await far.receive()) is not None:
                await near.send_all(piece[1])
        except (OrcaError, trio.BrokenResourceError, trio.ClosedResourceError) as error:
            problem = error
        nursery.cancel_scope.cancel()
    if problem is not None:
        raise problem
