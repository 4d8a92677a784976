"""Read the blobs that hold the tracked files of revisions."""

import hashlib
import zipfile
from collections.abc import Collection, Generator, Iterable
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO

import trio

from node.app_data.volumes.sent_files.directory import OpenContent
from node.cluster.replication.blob_sharing import BlobSharing
from node.runtime.volume_directory import write_durably
from node.store.blobs import BlobStore
from orca.errors import NotAvailableError
from orca.model.ids import BlobDigest
from orca.model.sources.sent_files import MANIFEST_MEMBER, Manifest, decode_manifest, encode_manifest


class Archives:
    """`kept` is a directory for the manifests that markers name. A directory outlasts its revisions and their blobs."""

    def __init__(self, blobs: BlobStore, sharing: BlobSharing, kept: Path) -> None:
        self._blobs = blobs
        self._sharing = sharing
        self._kept = kept

    async def manifest(self, blob: BlobDigest) -> Manifest:
        """Fetch `blob`, and return its manifest. Raises OrcaError."""
        await self._sharing.ensure((blob,))
        try:
            return await trio.to_thread.run_sync(_read_manifest, self._blobs.path(blob))
        except (OSError, ValueError, KeyError, zipfile.BadZipFile) as error:
            raise NotAvailableError(f"cannot read the files in blob {blob}: {error}") from error

    async def kept_manifest(self, place: str, blob: BlobDigest) -> Manifest:
        """Return the manifest of a `blob` that was sent to `place`. Raises OrcaError."""
        file = self._directory_of(place) / self._blobs.path(blob).name
        try:
            return await trio.to_thread.run_sync(lambda: decode_manifest(file.read_bytes()))
        except OSError, ValueError:
            return await self.manifest(blob)

    def keep(self, place: str, manifests: dict[BlobDigest, Manifest]) -> None:
        """Store `manifests` for the marker of `place`. Blocks, and raises OSError."""
        directory = self._directory_of(place)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for blob, manifest in manifests.items():
            file = directory / self._blobs.path(blob).name
            if not file.exists():
                write_durably(file, encode_manifest(manifest))

    def keep_only(self, place: str, blobs: Collection[BlobDigest]) -> None:
        """Delete the other manifests of `place`. Blocks, and raises OSError."""
        names = {self._blobs.path(blob).name for blob in blobs}
        for file in self._directory_of(place).iterdir():
            if file.name not in names:
                file.unlink()

    @contextmanager
    def contents(self, blobs: Iterable[BlobDigest]) -> Generator[OpenContent]:
        """Open `blobs`, which are on this node. Blocks, and raises OSError or BadZipFile."""
        with ExitStack() as stack:
            archives = [stack.enter_context(zipfile.ZipFile(self._blobs.path(blob))) for blob in blobs]
            holders = {name: archive for archive in archives for name in archive.namelist()}

            def open_content(sha256: bytes) -> IO[bytes]:
                if sha256.hex() not in holders:
                    raise zipfile.BadZipFile(f"the content {sha256.hex()} is missing")
                return holders[sha256.hex()].open(sha256.hex())

            yield open_content

    def _directory_of(self, place: str) -> Path:
        return self._kept / hashlib.sha256(place.encode(errors="surrogateescape")).hexdigest()


def _read_manifest(blob: Path) -> Manifest:
    with zipfile.ZipFile(blob) as archive, archive.open(MANIFEST_MEMBER) as member:
        return decode_manifest(member.read(blob.stat().st_size))  # it is compressed already
