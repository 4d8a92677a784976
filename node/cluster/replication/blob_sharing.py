"""Fetch blobs (modules and files) by digest from any node that has them, or ask a node to keep them."""

import math
import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import structlog
import trio

from node.mesh.chunk_stream import ChunkStream
from node.mesh.driver import Mesh
from node.mesh.length_prefixed_stream import FrameStream
from node.mesh.rpc import ask_any, exchange
from node.mesh.stream_purpose import Purpose
from node.store.blobs import BlobStore
from orca.errors import NotFoundError, PeerProtocolError
from orca.model.ids import BlobDigest, NodeId

_log = structlog.get_logger("orca.group")
CHUNK_BYTES: Final = 256 * 1024
CHUNK_TIMEOUT_S: Final = 15.0
_DIGEST: Final = re.compile(r"sha256:[0-9a-f]{64}")
_FOUND: Final = b"found"
_MISSING: Final = b"missing"
_KEEP: Final = "keep "
_KEEP_DIGESTS_MAX: Final = 500


class BlobSharing:
    """Serves blobs to peers and fetches missing ones. `others` returns the other live nodes."""

    def __init__(self, blobs: BlobStore, mesh: Mesh, *, others: Callable[[], Iterable[NodeId]]) -> None:
        self._blobs = blobs
        self._mesh = mesh
        self._others = others
        self._fetching: dict[BlobDigest, trio.Event] = {}

    async def serve(self, peer: NodeId, frames: FrameStream) -> None:
        """Serve one request: a digest, whose blob is sent in chunks and then an empty frame, or `keep` and digests."""
        text = (await frames.receive()).decode("ascii", "replace")
        stream = ChunkStream(frames, peer, CHUNK_TIMEOUT_S)
        if text.startswith(_KEEP):
            await self._keep(peer, [_digest(one, peer) for one in text.removeprefix(_KEEP).split(" ")])
            await stream.send(_FOUND)
            return
        digest = _digest(text, peer)
        if not self._blobs.has(digest):
            await frames.send((_MISSING,))
            return
        await frames.send((_FOUND,))
        async with await trio.open_file(self._blobs.path(digest), "rb") as file:
            while chunk := await file.read(CHUNK_BYTES):
                await stream.send(chunk)
        await stream.send(b"")

    async def _keep(self, peer: NodeId, digests: Iterable[BlobDigest]) -> None:
        for digest in digests:
            await self.ensure((digest,), source=peer)
            await self._blobs.put(b"", digest)  # renews an unused blob, which would otherwise be collected

    async def ask_to_keep(self, node: NodeId, digests: Sequence[BlobDigest]) -> None:
        """Return once `node` has durably stored these blobs of this node. The caller sets the deadline.

        Raises the node's error, or NodeUnreachableError.
        """
        for start in range(0, len(digests), _KEEP_DIGESTS_MAX):
            request = _KEEP + " ".join(digests[start : start + _KEEP_DIGESTS_MAX])
            if await exchange(self._mesh, node, Purpose.CONTENT, request.encode(), math.inf) != _FOUND:
                raise PeerProtocolError(f"{node} did not confirm the blobs")

    async def is_on(self, node: NodeId, digest: BlobDigest) -> bool:
        """Return whether `node` has a blob, by beginning to fetch it. Raises NodeUnreachableError."""
        if node == self._mesh.node:
            return self._blobs.has(digest)
        return await exchange(self._mesh, node, Purpose.CONTENT, digest.encode(), CHUNK_TIMEOUT_S) == _FOUND

    async def ensure(self, digests: Iterable[BlobDigest], *, source: NodeId | None = None) -> None:
        """Fetch any of `digests` that are missing, from `source` or else any node.

        Raises NotAvailableError naming the first unavailable one.
        """
        for digest in digests:
            while not self._blobs.has(digest):
                running = self._fetching.get(digest)
                if running is not None:
                    await running.wait()
                    continue
                done = self._fetching[digest] = trio.Event()
                try:
                    await self._fetch(digest, source)
                finally:
                    del self._fetching[digest]
                    done.set()

    async def _fetch(self, digest: BlobDigest, source: NodeId | None) -> None:
        def describe(reasons: list[str]) -> str:
            details = "; ".join(reasons) or "no other node is known"
            return f"blob {digest} is not available on any reachable node ({details})"

        sources = [source] if source else self._others()
        node, _ = await ask_any(sources, lambda node: self._fetch_from(node, digest), describe)
        _log.info("fetched blob", digest=digest, source=node)

    async def _fetch_from(self, node: NodeId, digest: BlobDigest) -> None:
        async with self._mesh.connect(node, Purpose.CONTENT) as frames:
            await frames.send((digest.encode(),))
            stream = ChunkStream(frames, node, CHUNK_TIMEOUT_S)
            if await stream.receive() != _FOUND:
                raise NotFoundError("it does not have the blob")
            await self._blobs.put(stream.chunks(), digest)


def _digest(text: str, peer: NodeId) -> BlobDigest:
    if _DIGEST.fullmatch(text) is None:
        raise PeerProtocolError(f"{peer} requested an invalid digest {text[:80]!r}")
    return BlobDigest(text)
