"""API calls that back up and restore volumes."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

import msgspec

from orca import compat
from orca.client.backups import ERROR_BYTES_MAX
from orca.client.node_discovery import NodeAddress
from orca.client.reads import target_of
from orca.client.responses import decode_error
from orca.client.retrying_caller import Caller
from orca.client.typed_streams import Guarded
from orca.model.backup import VolumeRestored
from orca.model.ids import ProjectName

PACKED: Final = "application/gzip"
TRANSFER_TIMEOUT_S: Final = 3600.0
"""Timeout before and between chunks. A pre-backup command may run first, and disks may be slow."""


class VolumeCalls:
    """Volume operations; see `NodeClient.about_volumes`. The client's timeout must cover the slowest chunk."""

    def __init__(self, address: NodeAddress, caller: Caller) -> None:
        self._address = address
        self._caller = caller

    @asynccontextmanager
    async def save(
        self, project: ProjectName, volume: str, *, on: str | None = None, is_live: bool = False, before: str = ""
    ) -> AsyncGenerator[AsyncIterator[bytes], None]:
        """Stream an encrypted backup of a volume. The iterator raises NodeUnreachableError if it is cut off."""
        query = (("on", on), ("live", is_live or None), ("before", before or None))
        target = target_of(f"{_path(project, volume)}/backup", query)
        async with self._caller.open("POST", target, headers=(), body=b"") as stream:
            if stream.status >= 400:
                raise decode_error(stream.status, await stream.read(ERROR_BYTES_MAX), f"POST {target}")
            yield Guarded(stream.chunks(idle_timeout_s=TRANSFER_TIMEOUT_S), self._address)

    async def restore(
        self,
        project: ProjectName,
        volume: str,
        pieces: AsyncIterator[bytes],
        *,
        on: str | None = None,
        overwrite: bool = False,
    ) -> VolumeRestored:
        """Restore a volume from a gzipped tar stream."""
        target = target_of(_path(project, volume), (("on", on), ("overwrite", overwrite or None)))
        async with self._caller.open("PUT", target, headers=(("content-type", PACKED),), body=pieces) as stream:
            answer = await stream.read(ERROR_BYTES_MAX)
            if stream.status >= 400:
                raise decode_error(stream.status, answer, f"PUT {target}")
        return msgspec.json.decode(answer, type=VolumeRestored)


def _path(project: ProjectName, volume: str) -> str:
    return f"/v1/volumes/{quote(project, safe='')}/{quote(volume, safe='')}"


if not TYPE_CHECKING:
    __getattr__ = compat.renamed(__name__)
