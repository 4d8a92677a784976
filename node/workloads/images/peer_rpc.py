"""Query other nodes about images and copy pinned images between nodes: server and client of `Purpose.PINNED_IMAGE`."""

from collections.abc import Callable, Iterable
from contextlib import aclosing
from typing import Final, assert_never

import msgspec
import structlog
import trio

from consensus.driver import ReplicaDriver
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.message_decoder import reader
from node.mesh.rpc import ask_all, ask_any, exchange
from node.mesh.stream_purpose import Purpose
from node.runtime.interface import Progress
from node.workloads.images.archive_stream import receive_archive, send_archive
from node.workloads.images.pin_policy import Candidate, Evidence
from node.workloads.images.retention import may_fetch
from node.workloads.images.tag_resolution import ImageLookup, ImageQuery, query_of
from node.workloads.images.transfer_layer_deduplication import without_base_layers
from orca.errors import (
    ForbiddenError,
    NodeUnreachableError,
    NotAvailableError,
    NotFoundError,
    OrcaError,
    RuntimeUnavailableError,
)
from orca.model.ids import AllocationId, LogIndex, NodeId
from orca.model.images.pins import ImagePin, image_of

_log = structlog.get_logger("orca.images")
RESPONSE_S: Final = 4.0
OFFER_S: Final = 20.0
UPLOADS_MAX: Final = 2


class _Message(msgspec.Struct, frozen=True, kw_only=True):
    """Unknown fields are ignored, so that later releases can add some."""


class ResolveTag(_Message, frozen=True, tag="tag"):
    """Asks which image has this name on the peer's engine."""

    query: ImageQuery
    previous: ImagePin


class ResolveInRegistry(_Message, frozen=True, tag="registry"):
    """Asks the peer to resolve this name in its registry."""

    query: ImageQuery


class InspectReplica(_Message, frozen=True, tag="replica"):
    """Asks which image a container runs."""

    allocation: AllocationId


class FindImage(_Message, frozen=True, tag="find"):
    """Asks whether the peer has this image."""

    image: str
    pin: ImagePin


class FetchImage(_Message, frozen=True, tag="fetch"):
    """Requests this image for `platform` (empty: any). The state at `index` authorizes the sender."""

    image: str
    pin: ImagePin
    platform: str
    index: LogIndex


class Response(_Message, frozen=True):
    """The requested image, if it was found.

    For `FetchImage` it has `layers`. The client then sends how many leading layers to omit, and the archive follows.
    """

    found: Candidate | None = None
    layers: tuple[str, ...] = ()


type ImageRequest = ResolveTag | ResolveInRegistry | InspectReplica | FindImage
_requests: msgspec.msgpack.Decoder[ImageRequest | FetchImage] = msgspec.msgpack.Decoder(ImageRequest | FetchImage)
read_request: Final = reader(_requests, "image request")
read_layer_count: Final = reader(msgspec.msgpack.Decoder(int), "image layer count")
read_response: Final = reader(msgspec.msgpack.Decoder(Response), "image response")


class ImagePeers:
    """Image RPC server and client. `others` returns the other live nodes."""

    def __init__(
        self,
        node: NodeId,
        replica: ReplicaDriver,
        mesh: Mesh,
        lookup: ImageLookup,
        others: Callable[[], Iterable[NodeId]],
    ) -> None:
        self.node = node
        self.others = others
        self._replica = replica
        self._mesh = mesh
        self._lookup = lookup
        self._uploads = trio.CapacityLimiter(UPLOADS_MAX)
        self._downloads: dict[str, trio.Event] = {}

    async def ask(self, nodes: Iterable[NodeId], question: ImageRequest) -> list[Candidate]:
        """Query `nodes` concurrently, this one included, and return the matches. Errors and timeouts are ignored.

        One match settles a `FindImage`, so it does not wait for a host that has just died.
        """

        async def ask_node(node: NodeId) -> Candidate | None:
            if node == self.node:
                return await self._respond(question)
            request = msgspec.msgpack.encode(question)
            return read_response(
                await exchange(self._mesh, node, Purpose.PINNED_IMAGE, request, RESPONSE_S), node
            ).found

        is_search = isinstance(question, FindImage)
        found = await ask_all(nodes, ask_node, RESPONSE_S, until=lambda match: is_search and match is not None)
        return [match for node in sorted(found) if (match := found[node]) is not None]

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Handle one request."""
        request = read_request(await frames.receive(), peer)
        if isinstance(request, FetchImage):
            await self._upload(peer, frames, request)
        else:
            await frames.send((msgspec.msgpack.encode(Response(found=await self._respond(request))),))

    async def _respond(self, question: ImageRequest) -> Candidate | None:
        match question:
            case ResolveTag():
                found = await self._lookup.local(question.query, question.previous)
                # This node never learns that a deploy elsewhere used its build, so only the build time can count.
                is_build = found is not None and found.evidence is Evidence.BUILD
                return msgspec.structs.replace(found, evidence=Evidence.OWN_TAG) if found and is_build else found
            case ResolveInRegistry():
                return Candidate(pin=(await self._lookup.registry(question.query)).pin, evidence=Evidence.REGISTRY)
            case InspectReplica():
                state = self._replica.state
                allocation = state.allocations.get(question.allocation)
                if allocation is None or not image_of(spec := state.spec_of(allocation)):
                    return None
                pin = await self._lookup.running(query_of(spec), allocation.id)
            case FindImage():
                pin = question.pin if await self._lookup.has(question.image, question.pin) else None
            case _:
                assert_never(question)
        return None if pin is None else Candidate(pin=pin, evidence=Evidence.OWN_TAG)

    async def _upload(self, peer: NodeId, frames: FrameStream, request: FetchImage) -> None:
        with trio.move_on_after(RESPONSE_S):
            await self._replica.wait_applied(request.index)
        if not may_fetch(self._replica.state, peer, request.pin):
            raise ForbiddenError(f"{peer} runs no revision of image {request.image[:200]!r}")
        engine = self._lookup.engine
        if engine is None or (found := await engine.inventory.find(request.image, request.pin)) is None:
            raise NotFoundError("it does not have the image")
        if request.platform not in ("", found.platform):
            raise NotFoundError(f"its image is for {found.platform}, not {request.platform}")
        if found.fingerprint != request.pin.fingerprint:
            raise NotFoundError(f"the image for {found.platform} can only be verified by pulling it")
        await frames.send((msgspec.msgpack.encode(Response(layers=found.layers)),))
        omitted = read_layer_count(await frames.receive(), peer)
        # Saved by ID, the archive has no tags that could replace the peer's.
        async with self._uploads, engine.movable_images.save(found.id) as chunks:
            if omitted <= 0:
                await send_archive(frames, peer, chunks)
                return
            async with aclosing(without_base_layers(chunks, omitted)) as reduced:
                await send_archive(frames, peer, reduced)

    async def fetch(self, image: str, pin: ImagePin, progress: Progress, *, is_backup: bool = False) -> str | None:
        """Copy a pinned image from any peer. Returns None on success, else each peer's reason.

        A backup may be for another platform.
        """
        while (running := self._downloads.get(pin.fingerprint)) is not None:
            await running.wait()
        self._downloads[pin.fingerprint] = trio.Event()
        try:
            if await self._lookup.has(image, pin):
                return None
            try:
                node, _ = await ask_any(
                    self.others(),
                    lambda node: self._download(node, image, pin, progress, is_backup=is_backup),
                    "; ".join,
                )
            except NotAvailableError as error:
                return error.message
            _log.info("fetched image from peer", image=image, digest=pin.digest, peer=node)
            return None
        finally:
            self._downloads.pop(pin.fingerprint).set()

    async def _download(
        self, node: NodeId, image: str, pin: ImagePin, progress: Progress, *, is_backup: bool, is_whole: bool = False
    ) -> None:
        engine = self._lookup.engine
        if engine is None:
            raise RuntimeUnavailableError("Docker is not available on the receiving node")
        platform = "" if is_backup else await engine.movable_images.platform()
        request = FetchImage(image=image, pin=pin, platform=platform, index=LogIndex(self._replica.state.revision))
        before, omitted = await engine.inventory.ids(), 0
        try:
            async with self._mesh.connect(node, Purpose.PINNED_IMAGE) as frames:
                with trio.move_on_after(OFFER_S) as scope:
                    await frames.send((msgspec.msgpack.encode(request),))
                    offer = read_response(await frames.receive(), node)
                if scope.cancelled_caught:
                    raise NodeUnreachableError(f"no response within {OFFER_S:g} s")
                omitted = 0 if is_whole else await engine.inventory.count_base_layers(offer.layers)
                await frames.send((msgspec.msgpack.encode(omitted),))
                async with aclosing(receive_archive(frames, node, progress)) as chunks:
                    await engine.movable_images.load(image, chunks)
        except OrcaError as error:
            if not omitted:
                raise
            _log.info("copying the new layers failed; trying the whole image", image=image, reason=error.message)
            await self._download(node, image, pin, progress, is_backup=is_backup, is_whole=True)
            return
        found = await engine.inventory.find(image, pin)
        if found is None:
            raise NotFoundError("it sent an image with different content")
        await engine.inventory.adopt(found, found.id, before)
