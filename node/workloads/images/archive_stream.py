"""Send an image's tar archive to another node, and receive it."""

from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

from node.mesh.chunk_stream import ChunkStream
from node.mesh.length_prefixed_stream import FrameStream
from node.runtime.interface import Progress
from orca.model.ids import NodeId
from orca.model.replicas.allocation import PrepareProgress

CHUNK_TIMEOUT_S: Final = 150.0
"""The engine may produce no output for two minutes."""


async def send_archive(frames: FrameStream, peer: NodeId, chunks: AsyncIterator[bytes]) -> None:
    """Send an image's tar, then an empty frame. Raises NodeUnreachableError."""
    stream = ChunkStream(frames, peer, CHUNK_TIMEOUT_S)
    async for chunk in chunks:
        await stream.send(chunk)
    await stream.send(b"")


async def receive_archive(frames: FrameStream, node: NodeId, progress: Progress) -> AsyncGenerator[bytes]:
    """Yield what `send_archive` sends. Raises NodeUnreachableError."""
    stream, size = ChunkStream(frames, node, CHUNK_TIMEOUT_S), 0
    while chunk := await stream.receive():
        size += len(chunk)
        progress(PrepareProgress(step=f"copying from {node}", current=size))
        yield chunk
