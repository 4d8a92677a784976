"""The backup repository: `/v1/backups/repository`. A response comes when the work is done."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from node.api.permissions import ADMIN, Permission, Scope
from node.api.routing import WRITE_ERRORS, Call, NoBody, NoQuery, route
from node.app_data.backups.repository.api_operations import RepositoryOperations
from orca.client.backup_repository import WORK_TIMEOUT_S, RepositoryCalls
from orca.errors import ConflictError, InvalidRequestError, NodeUnreachableError, NotAvailableError, NotFoundError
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

_ERRORS: Final = tuple(
    dict.fromkeys(
        (InvalidRequestError, NotFoundError, ConflictError, NotAvailableError, NodeUnreachableError, *WRITE_ERRORS)
    )
)
_route: Final = partial(route, tag="backups")


@dataclass(frozen=True)
class RepositoryEndpoints:
    """Endpoints that forward to the node that writes to the repository."""

    operations: RepositoryOperations

    @_route(
        "GET",
        "/v1/backups/repository",
        Permission(ADMIN, Scope.CLUSTER),
        summary="Show the backup repository and its latest results",
    )
    async def show_repository(self, call: Call[NoQuery, NoBody]) -> RepositoryReply:
        return self.operations.show()

    @_route(
        "PUT",
        "/v1/backups/repository",
        Permission(ADMIN, Scope.CLUSTER, action="set_backup_repository"),
        summary="Set the backup repository, or change its settings",
        errors=_ERRORS,
    )
    async def set_repository(self, call: Call[NoQuery, RepositoryRequest]) -> RepositoryReply:
        self.operations.check_supported(call.body)
        url = "" if call.body.access is None else call.body.access.url
        forwarded = await self._forward(call, lambda to: to.configure(call.body), url)
        return forwarded or await self.operations.configure(call.body, call.author)

    @_route(
        "DELETE",
        "/v1/backups/repository",
        Permission(ADMIN, Scope.CLUSTER, action="set_backup_repository"),
        summary="Stop using the backup repository; its backups stay",
        errors=_ERRORS,
    )
    async def remove_repository(self, call: Call[NoQuery, NoBody]) -> RepositoryReply:
        return await self.operations.remove(call.author)

    @_route(
        "PUT",
        "/v1/backups/repository/key",
        Permission(ADMIN, Scope.CLUSTER, action="change_settings"),
        summary="Replace the recovery key of a cluster that has a repository",
        errors=_ERRORS,
    )
    async def change_repository_key(self, call: Call[NoQuery, RepositoryKeyRequest]) -> RepositoryReply:
        forwarded = await self._forward(call, lambda to: to.change_key(call.body))
        return forwarded or await self.operations.change_key(call.body, call.author)

    @_route(
        "GET",
        "/v1/backups/repository/backups",
        Permission(ADMIN, Scope.CLUSTER),
        summary="List the backups in the repository",
        errors=_ERRORS,
    )
    async def list_stored_backups(self, call: Call[NoQuery, NoBody]) -> StoredBackupsReply:
        forwarded = await self._forward(call, lambda to: to.backups())
        return forwarded or await self.operations.backups()

    @_route(
        "POST",
        "/v1/backups/repository/backups",
        Permission(ADMIN, Scope.CLUSTER, action="create_backup", is_audited_here=True),
        summary="Back up the state, volumes and built images to the repository",
        errors=_ERRORS,
    )
    async def store_backup(self, call: Call[NoQuery, NoBody]) -> RepositoryReply:
        forwarded = await self._forward(call, lambda to: to.back_up())
        reply = forwarded or await self.operations.back_up()
        if reply.made is not None:
            call.subject = f"backup {reply.made.id}"
            if not reply.made.is_complete and reply.repository is not None:
                call.failure = NotAvailableError(f"the backup is incomplete: {reply.repository.failure}")
        return reply

    @_route(
        "GET",
        "/v1/backups/repository/progress",
        Permission(ADMIN, Scope.CLUSTER),
        summary="Show how far the running backup or verification is",
        errors=(NodeUnreachableError,),
    )
    async def show_backup_progress(self, call: Call[NoQuery, NoBody]) -> WorkReply:
        forwarded = await self._forward(call, lambda to: to.progress())
        return forwarded or self.operations.progress()

    @_route(
        "POST",
        "/v1/backups/repository/verify",
        Permission(ADMIN, Scope.CLUSTER, action="verify_backup", is_audited_here=True),
        summary="Restore a backup into scratch volumes and start its services in isolation",
        errors=_ERRORS,
    )
    async def verify_backup(self, call: Call[NoQuery, VerifyRequest]) -> VerifyReply:
        forwarded = await self._forward(call, lambda to: to.verify(call.body))
        reply = forwarded or await self.operations.verify(call.body)
        if failures := [f"{result.subject}: {result.failure}" for result in reply.verifications if result.failure]:
            call.failure = ConflictError(f"the verification failed: {'; '.join(failures)}")
        return reply

    @_route(
        "POST",
        "/v1/backups/repository/restore",
        Permission(ADMIN, Scope.CLUSTER, action="restore_volume", is_audited_here=True),
        summary="Restore a volume from the repository",
        errors=_ERRORS,
    )
    async def restore_stored_volume(self, call: Call[NoQuery, VolumeRestoreRequest]) -> VolumeRestored:
        forwarded = await self._forward(call, lambda to: to.restore_volume(call.body))
        return forwarded or await self.operations.restore_volume(call.body)

    @_route(
        "DELETE",
        "/v1/backups/repository/restore",
        Permission(ADMIN, Scope.CLUSTER, action="cancel_restore", is_audited_here=True),
        summary="Give up what is left of a restore of the cluster",
        errors=_ERRORS,
    )
    async def cancel_restore(self, call: Call[NoQuery, NoBody]) -> RepositoryReply:
        return await self.operations.cancel_restore()

    async def _forward[T](
        self, call: Call[NoQuery, Any], send: Callable[[RepositoryCalls], Awaitable[T]], url: str = ""
    ) -> T | None:
        if call.far is None or (node := self.operations.executor(url)) is None:
            return None
        async with call.far.client(node, call.caller, answer_s=WORK_TIMEOUT_S) as client:
            return await send(client.about_backups.repository)
