"""Take the blobs and build the images that a deploy refers to."""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path

from node.cluster.replication.blob_sharing import BlobSharing
from node.store.blobs import BlobStore
from node.workloads.images.builder import ImageBuilder
from node.workloads.images.setup import ImageService
from orca.errors import NotAvailableError
from orca.model.ids import BlobDigest
from orca.model.images.build import ContextClaim, ContextListing
from orca.model.images.build_request import ImageBuild


@dataclass(frozen=True)
class Uploads:
    """The blobs and the image builder of this node."""

    blobs: BlobStore
    sharing: BlobSharing
    images: ImageService

    async def put_blob(self, digest: BlobDigest, chunks: AsyncIterator[bytes]) -> bool:
        """Store a blob under its digest; return whether it is new on this node."""
        if self.blobs.has(digest):
            async for _ in chunks:
                pass
            return False
        await self.blobs.put(chunks, digest)
        return True

    async def fetch_blob(self, digest: BlobDigest) -> Path:
        """Return the path of a blob, after fetching it from another node if necessary. Raises NotAvailableError."""
        await self.sharing.ensure((digest,))
        return self.blobs.path(digest)

    def has_blob(self, digest: BlobDigest) -> bool:
        """Return whether this node has the blob."""
        return self.blobs.has(digest)

    async def claim_context(self, listing: ContextListing) -> ContextClaim:
        """Return which entries of a context the next build must send. Raises NotAvailableError without Docker."""
        return await self._builder().claim_context(listing)

    def build(self, tar: AsyncIterator[bytes], request: ImageBuild) -> AbstractAsyncContextManager[AsyncIterator[str]]:
        """Build an image on this node. Raises NotAvailableError without Docker."""
        return self._builder().build(tar, request)

    def _builder(self) -> ImageBuilder:
        if self.images.builder is None:
            raise NotAvailableError(
                "cannot build images: Docker is disabled on this node",
                hint="connect to a node that has it; a witness does not",
            )
        return self.images.builder
