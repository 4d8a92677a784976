"""Transfers of any length between nodes: each chunk has a deadline, and an empty frame marks the end."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass

import trio

from node.mesh.length_prefixed_stream import FrameStream
from orca.errors import NodeUnreachableError
from orca.model.ids import NodeId


@dataclass(frozen=True)
class ChunkStream:
    """Raises NodeUnreachableError if `peer` makes no progress for `timeout_s`."""

    frames: FrameStream
    peer: NodeId
    timeout_s: float

    async def send(self, chunk: bytes) -> None:
        """Send one frame."""
        with trio.move_on_after(self.timeout_s):
            return await self.frames.send((chunk,))
        raise NodeUnreachableError(f"{self.peer} stopped reading")

    async def receive(self) -> bytes:
        """Return the next frame."""
        with trio.move_on_after(self.timeout_s):
            return await self.frames.receive()
        raise NodeUnreachableError(f"{self.peer} stalled during the transfer")

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Yield the frames before the empty one."""
        while chunk := await self.receive():
            yield chunk
