"""Cluster backups: `/v1/backups`. A backup leaves a node only encrypted."""

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.api.permissions import ADMIN, Permission, Scope
from node.api.routing import WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.app_data.backups.api_operations import BackupManager
from node.cluster.secrets import SecretControl
from orca.errors import ConflictError, InvalidRequestError, NodeUnreachableError, NotAvailableError
from orca.http import StreamResponse
from orca.model.backups.views import BackupsReply, RecoveryKeyRequest

MEDIA: Final = "application/octet-stream"
_route: Final = partial(route, tag="backups")


@dataclass(frozen=True)
class BackupEndpoints:
    """Endpoints that list and create cluster backups and set the recovery key."""

    backups: BackupManager
    secrets: SecretControl

    @_route(
        "GET",
        "/v1/backups",
        Permission(ADMIN, Scope.CLUSTER),
        summary="List scheduled backups and show the public recovery key",
    )
    async def list_backups(self, call: Call[NoQuery, NoBody]) -> BackupsReply:
        return self.backups.list()

    @_route(
        "PUT",
        "/v1/backups/key",
        Permission(ADMIN, Scope.CLUSTER, action="change_settings"),
        summary="Set the public recovery key that backups are encrypted to",
        errors=(InvalidRequestError, *WRITE_ERRORS),
    )
    async def use_recovery_key(self, call: Call[NoQuery, RecoveryKeyRequest]) -> BackupsReply:
        return await self.backups.use_key(call.body, by=call.author)

    @_route(
        "POST",
        "/v1/backups",
        Permission(ADMIN, Scope.CLUSTER, action="create_backup", is_audited_here=True),
        summary="Download a cluster backup as an age file encrypted to the recovery key",
        reply_media=MEDIA,
        errors=(ConflictError, NotAvailableError, NodeUnreachableError),
    )
    async def create_backup(self, call: Call[NoQuery, NoBody]) -> StreamResponse:
        """A worker cannot unwrap data keys, so it relays a backup created by a member."""
        is_worker = call.far is not None and bool(self.secrets.sealers())
        content = self._relay_from_member(call) if is_worker else await self.backups.create()
        return StreamResponse(headers=(("content-type", MEDIA), ("cache-control", "no-store")), content=content)

    @asynccontextmanager
    async def _relay_from_member(self, call: Call[NoQuery, NoBody]) -> AsyncGenerator[AsyncIterator[bytes]]:
        assert call.far is not None, "checked by the caller"
        reasons = []
        for node in self.secrets.sealers():
            try:
                async with call.far.client(node, call.caller) as member, member.about_backups.create() as pieces:
                    yield pieces
                    return
            except NodeUnreachableError as error:
                reasons.append(f"{node}: {error.message}")
        raise NodeUnreachableError(
            f"this node is a worker and cannot reach a member to create the backup: {'; '.join(reasons)}"
        )
