"""Create a new project directory with the client's files, on the node that is chosen to have it.

The directory appears by one rename, with all of its files on disk. A path that exists by then is left alone.
"""

import os
import tempfile
from pathlib import Path
from typing import Final

import msgspec
import trio

from node.app_data.volumes.sent_files.updater import FileUpdater
from node.cluster.replication.blob_sharing import BlobSharing
from node.mesh.driver import Mesh
from node.mesh.message_decoder import reader
from node.mesh.rpc import Rpc
from node.mesh.stream_purpose import Purpose
from node.runtime.volume_directory import sync_file_system
from node.store.blobs import BlobStore
from orca.errors import InvalidRequestError, NotAvailableError
from orca.host.atomic_files import sync_directory
from orca.host.safe_paths import Directory
from orca.host.tar_extraction import extract
from orca.model.ids import BlobDigest, NodeId
from orca.model.replicas.paths import Placement
from orca.model.sources.directories import ROOT_SUFFIX

TIMEOUT_S: Final = 240.0


class SeedRequest(msgspec.Struct, frozen=True, kw_only=True):
    """Asks a node to unpack the blob `archive` as `path`, which is below `root`. `files` names its tracked files."""

    root: str
    path: str
    archive: BlobDigest
    files: BlobDigest | None = None


_read_request: Final = reader(msgspec.msgpack.Decoder(SeedRequest), "seed request")
_read_response: Final = reader(msgspec.msgpack.Decoder(bool), "seed response")


class Seeder:
    """Client and server. The response says whether the directory was created."""

    def __init__(self, mesh: Mesh, blobs: BlobStore, sharing: BlobSharing, updater: FileUpdater) -> None:
        self._updater = updater
        self._blobs = blobs
        self._sharing = sharing
        self.rpc = Rpc(mesh, Purpose.SEED, self._handle, _read_request, _read_response, timeout_s=TIMEOUT_S)

    async def _handle(self, _peer: NodeId, request: SeedRequest) -> bool:
        root, path = Path(request.root), Path(request.path)
        if not root.name.endswith(ROOT_SUFFIX) or root not in path.parents or ".." in path.parts:
            raise InvalidRequestError(f"cannot fill {request.path[:200]!r}: it is not a directory of a project")
        await self._sharing.ensure((request.archive,))
        try:
            is_created = await trio.to_thread.run_sync(unpack, self._blobs.path(request.archive), root, path)
        except OSError as error:
            raise NotAvailableError(f"cannot create {path}: {error.strerror or error}") from error
        # The deploy may yet fail, and then no revision tells the next one where these files came from.
        if is_created and request.files is not None:
            await self._updater.note_seeded(request.path, request.files)
        return is_created


def unpack(archive: Path, root: Path, path: Path) -> bool:
    """Create `path` from `archive` unless it exists, and return whether it did. Blocks, and raises OSError."""
    # The files keep their numeric owners, which on this host may be those of other people.
    root.mkdir(parents=True, exist_ok=True)
    root.chmod(0o700)
    real_root = root.resolve()

    # `Directory` follows no link, which a replica could have planted in an enclosing directory of the project.
    with (
        Directory(real_root / path.parent.relative_to(root), create=0o755) as parent,
        tempfile.TemporaryDirectory(prefix=".seed-", dir=real_root) as scratch,
        archive.open("rb") as content,
    ):
        extract(content, Placement(scratch, "files"), has_root=True, keeps_owner=os.geteuid() == 0)
        sync_file_system(Path(scratch))

        # This comes last, because the path may have appeared during the extraction, and a rename replaces a file.
        destination = parent.pinned / path.name
        if os.path.lexists(destination):
            return False
        Path(scratch, "files").rename(destination)
        sync_directory(parent.pinned)
    return True
