"""Read the configuration files that are shipped with a service, to find the hosts that they name."""

from dataclasses import dataclass
from typing import Final

import trio

from node.cluster.replication.blob_sharing import BlobSharing
from node.store.blobs import BlobStore
from orca.errors import OrcaError
from orca.model.ids import BlobDigest
from orca.model.spec.service import ServiceSpec

FILES_MAX: Final = 4
READ_BYTES_MAX: Final = 32 * 1024


@dataclass(frozen=True)
class ConfigFiles:
    """Secret files are never read."""

    sharing: BlobSharing
    blobs: BlobStore

    async def read(self, spec: ServiceSpec) -> list[str]:
        """Return the start of each file and bundle that is available. A bundle holds its files uncompressed."""
        digests = [*(one.content for one in spec.files), *(one.content for one in spec.mounts)]
        texts = []
        for digest in [one for one in digests if one is not None][:FILES_MAX]:
            try:
                await self.sharing.ensure((digest,))
                texts.append(await trio.to_thread.run_sync(self._head, digest))
            except OrcaError, OSError:
                continue
        return texts

    def _head(self, digest: BlobDigest) -> str:
        with self.blobs.path(digest).open("rb") as file:
            return file.read(READ_BYTES_MAX).decode(errors="replace")
