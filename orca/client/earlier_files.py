"""API calls that list and copy the files in a project's snapshots and backups."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import quote

from msgspec.structs import asdict

from orca.client.call_group import CallGroup, open_stream
from orca.client.node_discovery import NodeAddress
from orca.client.reads import target_of
from orca.client.retrying_caller import Caller
from orca.client.typed_streams import Guarded
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.model.ids import ProjectName
from orca.model.restores.earlier_files import FileQuery, Listing, VersionQuery, VersionsReply


class EarlierFileCalls(CallGroup):
    """See `NodeClient.about_earlier_files`. The client's timeout must cover the reading of a whole backup."""

    def __init__(self, address: NodeAddress, caller: Caller) -> None:
        super().__init__(caller)
        self._address = address

    async def snapshots(self, project: ProjectName, query: FileQuery) -> VersionsReply:
        """Return the snapshots of the path's volume, each with what it has at the path."""
        return await self._call("GET", _target(project, query, "/snapshots"), VersionsReply)

    async def backups(self, project: ProjectName, query: FileQuery) -> VersionsReply:
        """Return the backups of the path's volume, without reading them."""
        return await self._call("GET", _target(project, query, "/backups"), VersionsReply)

    async def listing(self, project: ProjectName, query: VersionQuery) -> Listing:
        """Return what one version has at the path."""
        return await self._call("GET", _target(project, query, "/entries"), Listing)

    @asynccontextmanager
    async def read(self, project: ProjectName, query: VersionQuery) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream the path as a tar archive. The iterator raises NodeUnreachableError if it is cut off."""
        async with open_stream(self._caller, "GET", _target(project, query)) as stream:
            yield Guarded(stream.chunks(idle_timeout_s=TRANSFER_TIMEOUT_S), self._address)


def _target(project: ProjectName, query: FileQuery, rest: str = "") -> str:
    return target_of(f"/v1/projects/{quote(project, safe='')}/earlier-files{rest}", tuple(asdict(query).items()))
