"""Bidirectional byte relay, used after a 101 response and for passthrough."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

import trio

from node.proxy.errors import ClientGoneError, TransportError, UpstreamLostError
from node.proxy.holding.held_output import HeldOutput
from node.proxy.output_hold import UploadPacer
from node.proxy.transport.buffered_socket import READ_BYTES, BufferedSocket


class TunnelHold(NamedTuple):
    """What the data of a tunnel waits for, if its service fails over.

    A tunnel that began before that has no ownership to be confirmed under. It ends once it `is_outdated`, so that its
    client connects again.
    """

    output: HeldOutput | None = None
    pacer: UploadPacer | None = None
    is_outdated: Callable[[], bool] = lambda: False


async def run_tunnel(
    client: BufferedSocket,
    upstream: BufferedSocket,
    idle_timeout_s: float,
    hold: TunnelHold | None = None,
    *,
    input_after: trio.Event | None = None,
) -> bool:
    """Relay until both directions close, and return whether they closed cleanly.

    Half-close is supported. An error on either side, or `idle_timeout_s` without traffic, ends both. The client
    is not read until `input_after` is set.
    """
    return await _Tunnel(client, upstream, idle_timeout_s, hold or TunnelHold()).run(input_after)


class _Tunnel:
    def __init__(self, client: BufferedSocket, upstream: BufferedSocket, idle_s: float, hold: TunnelHold) -> None:
        self._client = client
        self._upstream = upstream
        self._idle_s = idle_s
        self._hold = hold
        self._scope = trio.CancelScope(deadline=trio.current_time() + idle_s)
        self._has_upstream_failed = False

    async def run(self, input_after: trio.Event | None) -> bool:
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._relay_input, input_after)
                await self._relay_output()
        return not (self._scope.cancel_called or self._has_upstream_failed)

    async def _relay_input(self, after: trio.Event | None) -> None:
        if after is not None:
            await after.wait()
        try:
            await self._copy(self._client, self._send_upstream)
            self._upstream.end_sending()
        except TransportError as error:
            if self._hold.output is not None and isinstance(error, UpstreamLostError) and not error.is_timeout:
                self._has_upstream_failed = True  # its last output, which may say why it has closed, is still held
            else:
                self._scope.cancel()

    async def _send_upstream(self, piece: bytes) -> None:
        if self._hold.pacer is not None:
            await self._hold.pacer.admit(len(piece))
        await self._upstream.send(piece)

    async def _relay_output(self) -> None:
        output = self._hold.output
        send = self._send_unheld if output is None else output.send

        async def produce() -> None:
            await self._copy(self._upstream, send)
            await send(b"")  # in some protocols, the end of the stream is the acknowledgement

        try:
            await (produce() if output is None else output.relay(produce))
        except TransportError:
            self._scope.cancel()
            return
        if not self._has_upstream_failed:
            self._client.end_sending()

    async def _send_unheld(self, piece: bytes) -> None:
        if self._hold.is_outdated():
            raise ClientGoneError("the service has begun to fail over")
        if piece:
            await self._client.send(piece)

    async def _copy(self, source: BufferedSocket, send: Callable[[bytes], Awaitable[None]]) -> None:
        """Pass everything that `source` sends to `send`. Raises TransportError."""
        output = self._hold.output if source is self._upstream else None
        while piece := await source.take(READ_BYTES if output is None else output.piece_bytes):
            self._scope.deadline = trio.current_time() + self._idle_s
            await send(piece)
            del piece  # or every silent tunnel would keep its last message in memory
            self._scope.deadline = trio.current_time() + self._idle_s
