"""Bidirectional byte relay, used after a 101 response and for passthrough."""

import trio

from node.proxy.errors import TransportError
from node.proxy.transport.buffered_socket import BufferedSocket


async def run_tunnel(client: BufferedSocket, upstream: BufferedSocket, idle_timeout_s: float) -> bool:
    """Relay until both directions close, and return whether they closed cleanly.

    Half-close is supported. An error on either side, or `idle_timeout_s` without traffic, ends both.
    """
    is_clean = True
    with trio.CancelScope(deadline=trio.current_time() + idle_timeout_s) as idle:

        async def copy(source: BufferedSocket, sink: BufferedSocket) -> None:
            nonlocal is_clean
            try:
                while True:
                    if source.buffer:
                        await sink.send(bytes(source.buffer))
                        source.buffer.clear()
                        idle.deadline = trio.current_time() + idle_timeout_s
                    if not await source.fill(float("inf")):
                        sink.end_sending()
                        return
                    idle.deadline = trio.current_time() + idle_timeout_s
            except TransportError:
                is_clean = False
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(copy, client, upstream)
            await copy(upstream, client)
    return is_clean and not idle.cancelled_caught
