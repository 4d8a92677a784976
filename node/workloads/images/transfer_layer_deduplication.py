"""Omit from an image archive the base layers that the receiver already has.

Docker's classic store never opens the file of a layer that it has, so only a rebuild's changed layers are sent.
"""

import tarfile
from collections.abc import AsyncGenerator, AsyncIterator
from tempfile import TemporaryFile
from typing import IO, Final

import msgspec
import trio

from orca.errors import RuntimeFailedError

CHUNK_BYTES: Final = 256 * 1024
BATCH_BYTES: Final = 4 * 2**20
"""The engine sends small chunks, and a thread switch for each is slow on a busy host."""
SPOOL_DIRECTORY: Final = "/var/tmp"  # noqa: S108 - the file has no name, and /tmp may be in memory


async def without_base_layers(archive: AsyncIterator[bytes], count: int) -> AsyncGenerator[bytes]:
    """Yield the output of `docker save` without its first `count` layers. Raises RuntimeFailedError."""
    try:
        # The manifest, which says which file is which layer, comes last.
        with TemporaryFile(dir=SPOOL_DIRECTORY) as spool:
            batch = bytearray()
            async for chunk in archive:
                batch += chunk
                if len(batch) >= BATCH_BYTES:
                    await trio.to_thread.run_sync(spool.write, batch)
                    batch.clear()
            await trio.to_thread.run_sync(spool.write, batch)
            for start, end in await trio.to_thread.run_sync(_kept_ranges, spool, count):
                spool.seek(start)
                for offset in range(start, end, CHUNK_BYTES):
                    yield await trio.to_thread.run_sync(spool.read, min(CHUNK_BYTES, end - offset))
    except (OSError, tarfile.TarError, LookupError, msgspec.DecodeError) as error:
        raise RuntimeFailedError(f"cannot repack the image: {error}") from error


def _kept_ranges(spool: IO[bytes], count: int) -> list[tuple[int, int]]:
    size = spool.tell()
    spool.seek(0)
    with tarfile.open(fileobj=spool, mode="r:") as tar:
        manifest = tar.extractfile("manifest.json")
        layers = msgspec.json.decode(manifest.read() if manifest else b"")[0]["Layers"]
        members = tar.getmembers()
    omitted = set(layers[:count]) - set(layers[count:])
    ends = [*(one.offset for one in members[1:]), size]
    return [(one.offset, end) for one, end in zip(members, ends, strict=True) if one.name not in omitted]
