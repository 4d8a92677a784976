"""An in-memory blob store, and stubs for features that the fake node lacks."""

import hashlib
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager

from node.api.caller import Caller
from orca.errors import InvalidRequestError, NotAvailableError
from orca.model.ids import BlobDigest, ProjectName


class FakeMetrics:
    """Has counted one thing."""

    async def scrape(self) -> tuple[bytes, str]:
        return b"orca_up 1.0\n", "text/plain; version=0.0.4; charset=utf-8"


class FakeBlobs:
    """Keeps what it was given under its digest, and nothing else."""

    def __init__(self) -> None:
        self.blobs: dict[BlobDigest, bytes] = {}

    async def put_blob(self, digest: BlobDigest, chunks: AsyncIterator[bytes]) -> bool:
        content = b"".join([chunk async for chunk in chunks])
        if f"sha256:{hashlib.sha256(content).hexdigest()}" != digest:
            raise InvalidRequestError(f"the content is not {digest}")
        is_new = digest not in self.blobs
        self.blobs[digest] = content
        return is_new

    def has_blob(self, digest: BlobDigest) -> bool:
        return digest in self.blobs


class NoGit:
    """A node without git."""

    body_bytes_max = 2**20

    async def advertise(self, project: ProjectName) -> bytes:
        raise NotAvailableError(f"nothing can be pushed to {project}: there is no git")

    def receive(
        self, project: ProjectName, caller: Caller, body: AsyncIterator[bytes]
    ) -> AbstractAsyncContextManager[AsyncIterator[bytes]]:
        raise NotAvailableError(f"nothing can be pushed to {project}: there is no git")
