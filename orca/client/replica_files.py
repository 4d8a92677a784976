"""API calls that copy files to and from a replica."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from urllib.parse import quote

from orca.client.call_group import ERROR_BYTES_MAX, open_stream
from orca.client.node_discovery import NodeAddress
from orca.client.reads import target_of
from orca.client.responses import decoded
from orca.client.retrying_caller import Caller
from orca.client.typed_streams import Guarded
from orca.client.volumes import TRANSFER_TIMEOUT_S
from orca.http import HttpStream
from orca.model.ids import AllocationId
from orca.model.replicas.paths import TAR, UNCONFIRMED_HEADER, ReplicaPath


class ReplicaFileCalls:
    """File operations; see `NodeClient.about_files`. Paths are absolute."""

    def __init__(self, address: NodeAddress, caller: Caller) -> None:
        self._address = address
        self._caller = caller

    async def stat(self, allocation: AllocationId, path: str) -> ReplicaPath:
        """Return what is at `path`, without following a final symbolic link."""
        async with self._open("GET", _target(allocation, path, "/stat")) as stream:
            return decoded(await stream.read(ERROR_BYTES_MAX), ReplicaPath, f"the status of {path}")

    @asynccontextmanager
    async def read(self, allocation: AllocationId, path: str) -> AsyncGenerator[AsyncIterator[bytes]]:
        """Stream `path` as a tar archive. The iterator raises NodeUnreachableError if it is cut off."""
        async with self._open("GET", _target(allocation, path)) as stream:
            yield Guarded(stream.chunks(idle_timeout_s=TRANSFER_TIMEOUT_S), self._address)

    async def write(self, allocation: AllocationId, directory: str, tar: AsyncIterator[bytes]) -> str:
        """Extract `tar` into `directory`. Return a warning if a takeover could lose the files, or else nothing."""
        async with self._open("PUT", _target(allocation, directory), tar) as stream:
            await stream.read(ERROR_BYTES_MAX)
            return stream.header(UNCONFIRMED_HEADER) or ""

    def _open(
        self, method: str, target: str, tar: AsyncIterator[bytes] | None = None
    ) -> AbstractAsyncContextManager[HttpStream]:
        if tar is None:
            return open_stream(self._caller, method, target)
        return open_stream(self._caller, method, target, (("content-type", TAR),), tar)


def _target(allocation: AllocationId, path: str, rest: str = "") -> str:
    return target_of(f"/v1/allocations/{quote(allocation, safe='')}/files{rest}", (("path", path),))
