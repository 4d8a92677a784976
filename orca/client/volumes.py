"""API calls that list, move, back up and restore volumes."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import Final, Literal
from urllib.parse import quote, unquote

import msgspec

from orca.client.call_group import ERROR_BYTES_MAX, CallGroup, open_stream
from orca.client.node_discovery import NodeAddress
from orca.client.reads import target_of
from orca.client.retrying_caller import Caller
from orca.client.typed_streams import Guarded
from orca.model.backups.views import VolumeRestored
from orca.model.ids import NodeId, ProjectName, RequestId
from orca.model.nodes.disk_usage import DiskReply
from orca.model.volumes.views import VolumeChangeReply, VolumeRequest, VolumesReply

VolumeAction = Literal["move", "move/cancel", "standby", "standby/remove", "promote"]
PACKED: Final = "application/gzip"
OMISSION_HEADER: Final = "orca-backup-omits"
DISK_TIMEOUT_S: Final = 150.0
TRANSFER_TIMEOUT_S: Final = 3600.0
"""Timeout before and between chunks. A pre-backup command may run first, and disks may be slow."""


class VolumeCalls(CallGroup):
    """Volume operations; see `NodeClient.about_volumes`. The client's timeout must cover the slowest chunk."""

    def __init__(
        self, address: NodeAddress, caller: Caller, new_request_id: Callable[[], RequestId | None] = lambda: None
    ) -> None:
        super().__init__(caller, new_request_id)
        self._address = address

    async def list(self, *, volume: str = "", has_sizes: bool = False) -> VolumesReply:
        """List the volumes, or the one named `<project>/<name>`. With `has_sizes`, every node is asked."""
        target = target_of("/v1/volumes", (("volume", volume or None), ("sizes", has_sizes or None)))
        return await self._call("GET", target, VolumesReply)

    async def disk(self, node: NodeId) -> DiskReply:
        """Return what uses the disk of a node."""
        return await self._call("GET", f"/v1/nodes/{quote(node, safe='')}/disk", DiskReply)

    async def change(
        self, project: ProjectName, volume: str, action: VolumeAction, request: VolumeRequest
    ) -> VolumeChangeReply:
        """Start a change; a missing `request_id` is filled in."""
        return await self._write("POST", f"{_path(project, volume)}/{action}", VolumeChangeReply, request)

    async def remove(
        self, project: ProjectName, volume: str, *, is_set_aside: bool = False, source: str | None = None
    ) -> VolumeChangeReply:
        """Remove a volume, only its copy on node `source`, or only its data that former owners have set aside."""
        query = (("set_aside", is_set_aside or None), ("source", source))
        return await self._write("DELETE", target_of(_path(project, volume), query), VolumeChangeReply)

    @asynccontextmanager
    async def save(
        self,
        project: ProjectName,
        volume: str,
        *,
        on: str | None = None,
        is_live: bool = False,
        before: str = "",
        report_omissions: Callable[[Sequence[str]], object] = len,
    ) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream an encrypted backup of a volume. The iterator raises NodeUnreachableError if it is cut off.

        `report_omissions` gets the names of the application's data that the backup does not hold.
        """
        query = (("on", on), ("live", is_live or None), ("before", before or None))
        target = target_of(f"{_path(project, volume)}/backup", query)
        async with open_stream(self._caller, "POST", target) as stream:
            report_omissions([unquote(value) for name, value in stream.headers if name == OMISSION_HEADER])
            yield Guarded(stream.chunks(idle_timeout_s=TRANSFER_TIMEOUT_S), self._address)

    async def restore(
        self,
        project: ProjectName,
        volume: str,
        pieces: AsyncIterator[bytes],
        *,
        on: str | None = None,
        overwrite: bool = False,
        create: str | None = None,
    ) -> VolumeRestored:
        """Restore a volume from a gzipped tar stream. `create` says how to create it if nothing is left of it."""
        target = target_of(_path(project, volume), (("on", on), ("overwrite", overwrite or None), ("create", create)))
        async with open_stream(self._caller, "PUT", target, (("content-type", PACKED),), pieces) as stream:
            answer = await stream.read(ERROR_BYTES_MAX)
        return msgspec.json.decode(answer, type=VolumeRestored)


def _path(project: ProjectName, volume: str) -> str:
    return f"/v1/volumes/{quote(project, safe='')}/{quote(volume, safe='')}"
