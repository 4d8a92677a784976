"""API calls for the backup repository."""

from typing import Final

import msgspec

from orca.client.call_group import JSON_HEADERS, open_stream
from orca.client.responses import decoded
from orca.client.retrying_caller import Caller
from orca.model.backups.repository import (
    RepositoryKeyRequest,
    RepositoryReply,
    RepositoryRequest,
    StoredBackupsReply,
    VerifyReply,
    VerifyRequest,
    VolumeRestoreRequest,
    WorkReply,
)
from orca.model.backups.views import VolumeRestored

WORK_TIMEOUT_S: Final = 7 * 86_400.0
"""The node responds when the work is done, and gives up by itself if that stalls."""
_RESPONSE_BYTES_MAX: Final = 2**28


class RepositoryCalls:
    """See `NodeClient.about_backups.repository`. Nothing is retried, and the client's timeout must cover the work."""

    def __init__(self, caller: Caller) -> None:
        self._caller = caller

    async def show(self) -> RepositoryReply:
        """Return the settings and latest results."""
        return await self._call("GET", "", RepositoryReply)

    async def progress(self) -> WorkReply:
        """Return how far the running backup or verification is."""
        return await self._call("GET", "/progress", WorkReply)

    async def configure(self, request: RepositoryRequest) -> RepositoryReply:
        """Set the repository or change its settings."""
        return await self._call("PUT", "", RepositoryReply, request)

    async def remove(self) -> RepositoryReply:
        """Stop using the repository."""
        return await self._call("DELETE", "", RepositoryReply)

    async def change_key(self, request: RepositoryKeyRequest) -> RepositoryReply:
        """Replace the recovery key."""
        return await self._call("PUT", "/key", RepositoryReply, request)

    async def backups(self) -> StoredBackupsReply:
        """List the backups."""
        return await self._call("GET", "/backups", StoredBackupsReply)

    async def back_up(self) -> RepositoryReply:
        """Make a backup, which may turn out incomplete."""
        return await self._call("POST", "/backups", RepositoryReply)

    async def verify(self, request: VerifyRequest) -> VerifyReply:
        """Verify a backup."""
        return await self._call("POST", "/verify", VerifyReply, request)

    async def restore_volume(self, request: VolumeRestoreRequest) -> VolumeRestored:
        """Restore one volume."""
        return await self._call("POST", "/restore", VolumeRestored, request)

    async def cancel_restore(self) -> RepositoryReply:
        """Give up what is left of a restore of the cluster."""
        return await self._call("DELETE", "/restore", RepositoryReply)

    async def _call[T](self, method: str, path: str, reply: type[T], request: msgspec.Struct | None = None) -> T:
        target = f"/v1/backups/repository{path}"
        body = b"" if request is None else msgspec.json.encode(request)
        async with open_stream(self._caller, method, target, JSON_HEADERS if body else (), body) as stream:
            content = await stream.read(_RESPONSE_BYTES_MAX)
        return decoded(content, reply, f"{method} {target}")
