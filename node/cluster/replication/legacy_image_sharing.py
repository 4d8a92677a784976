"""Copy images that are in no registry between nodes, so that an image built on one node runs on any.

A node that cannot pull an image asks its peers and takes the first match for its platform. A peer only serves images
that the requester's allocations use.

This protocol goes by name and serves revisions without a pin; `node.workloads.images.peer_rpc` copies pinned images.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import AbstractAsyncContextManager
from typing import Final, Protocol

import msgspec
import structlog
import trio

from consensus.state.cluster import ClusterState
from node.mesh.chunk_stream import ChunkStream
from node.mesh.driver import Handler, Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import ask_any
from node.mesh.stream_purpose import Purpose
from node.runtime.interface import Progress
from orca.errors import ForbiddenError, NotAvailableError, NotFoundError
from orca.model.allocation import DesiredStatus, PrepareProgress
from orca.model.ids import NodeId
from orca.model.spec import ContainerImage

_log = structlog.get_logger("orca.group")
CHUNK_TIMEOUT_S: Final = 150.0
"""The engine may produce no output for two minutes."""
UPLOADS_MAX: Final = 2
NAME_BYTES_MAX: Final = 1024


class MovableImages(Protocol):
    """Image export and import; implemented in `node.runtime.docker.image.transfer`."""

    async def platform(self) -> str:
        """Return the local platform, such as `linux/amd64`."""
        ...

    async def find(self, image: str) -> str | None:
        """Return the platform of `image`; None if it is not present."""
        ...

    def save(self, image: str) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        """Export the image as a stream of tar chunks."""
        ...

    async def load(self, image: str, pieces: AsyncIterator[bytes]) -> None:
        """Import `image` from a stream of tar chunks."""
        ...


class Found(msgspec.Struct, frozen=True, kw_only=True):
    """First frame of a response, followed by the tar and an empty frame. An empty `platform` means not found."""

    platform: str = ""


read_found: Final = reader(msgspec.msgpack.Decoder(Found), "image response")


class ImageSharing:
    """Image transfer server and client. `others` returns the other live nodes."""

    def __init__(
        self,
        images: MovableImages,
        mesh: Mesh,
        state: Callable[[], ClusterState],
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        self._images = images
        self._mesh = mesh
        self._state = state
        self._others = others
        self._limiter = trio.CapacityLimiter(UPLOADS_MAX)

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request: receive an image name, then send its platform and tar archive."""
        image = (await frames.receive())[:NAME_BYTES_MAX].decode("utf-8", "replace")
        authorize_peer(self._state(), peer, image)
        platform = await self._images.find(image)
        await frames.send((msgspec.msgpack.encode(Found(platform=platform or "")),))
        if platform is None or await frames.receive_some() == []:
            return  # the peer declined the image
        async with self._limiter, self._images.save(image) as pieces:
            await send_archive(frames, peer, pieces)
        _log.info("sent image to peer", image=image, peer=peer)

    async def borrow(self, image: str, progress: Progress) -> str | None:
        """Fetch `image` from a peer. Return None on success, else the reasons (empty if there are no peers)."""
        try:
            node, _ = await ask_any(self._others(), lambda node: self._fetch(node, image, progress), "; ".join)
        except NotAvailableError as error:
            return error.message
        _log.info("fetched image from peer", image=image, peer=node)
        return None

    async def _fetch(self, node: NodeId, image: str, progress: Progress) -> None:
        own = await self._images.platform()
        async with self._mesh.connect(node, Purpose.IMAGE) as frames:
            await frames.send((image.encode(),))
            platform = read_found(await ChunkStream(frames, node, CHUNK_TIMEOUT_S).receive(), node).platform
            if platform != own:
                raise NotFoundError(
                    f"its image is for {platform}, not {own}" if platform else "it does not have the image"
                )
            await frames.send((b"go",))
            await self._images.load(image, receive_archive(frames, node, progress))


async def send_archive(frames: FrameStream, peer: NodeId, chunks: AsyncIterator[bytes]) -> None:
    """Send an image's tar, then an empty frame. Raises NodeUnreachableError."""
    stream = ChunkStream(frames, peer, CHUNK_TIMEOUT_S)
    async for chunk in chunks:
        await stream.send(chunk)
    await stream.send(b"")


async def receive_archive(frames: FrameStream, node: NodeId, progress: Progress) -> AsyncGenerator[bytes, None]:
    """Yield what `send_archive` sends. Raises NodeUnreachableError."""
    stream, size = ChunkStream(frames, node, CHUNK_TIMEOUT_S), 0
    while chunk := await stream.receive():
        size += len(chunk)
        progress(PrepareProgress(step=f"copying from {node}", current=size))
        yield chunk


def authorize_peer(state: ClusterState, peer: NodeId, image: str) -> None:
    """Raise ForbiddenError unless `peer` has an allocation that uses `image`. No I/O."""
    for allocation in state.allocations.values():
        if allocation.node == peer and allocation.desired is DesiredStatus.RUNNING:
            source = state.spec_of(allocation).source
            if isinstance(source, ContainerImage) and image in (source.image, f"{source.image}:latest"):
                return
    raise ForbiddenError(f"{peer} has no replica that uses image {image[:200]!r}")


class Engine(Protocol):
    """A runtime that can export and import images."""

    @property
    def movable_images(self) -> MovableImages:
        """The runtime's image transfer interface."""
        ...

    def borrow_images(self, borrow: Callable[[str, Progress], Awaitable[str | None]]) -> None:
        """Use `borrow` as the fallback for images that cannot be pulled."""
        ...


def share_images(
    engine: Engine | None, mesh: Mesh, state: Callable[[], ClusterState], others: Callable[[], Iterable[NodeId]]
) -> dict[Purpose, Handler]:
    """Enable peer image transfer for `engine` and return the mesh handlers; none without an engine."""
    if engine is None:
        return {}
    sharing = ImageSharing(engine.movable_images, mesh, state, others)
    engine.borrow_images(sharing.borrow)
    return {Purpose.IMAGE: sharing.serve}
