"""`orca down`: remove the services of a project, perhaps with its volumes, and list what remains."""

import math
from collections.abc import Awaitable

import msgspec
import trio

from orca.client import NodeClient
from orca.client.restores import RestoreClient
from orca.commands.change_outcome import ChangeOutcome
from orca.commands.progress import Report, SpecWarning
from orca.commands.project_volumes import DELETION_S_MAX, VolumeFailure, delete_volumes
from orca.commands.remove import remove_atomically, wait_for_removal
from orca.commands.volumes import POLL_S
from orca.errors import ConflictError, NotFoundError, OrcaError
from orca.model.deploys.removal import RemovalRequest
from orca.model.ids import ProjectName, SecretId, dns_label
from orca.model.services.views import ServiceView
from orca.model.units import WallMs
from orca.model.volumes.views import VolumeView


class Remains(msgspec.Struct, frozen=True, kw_only=True):
    """What a project has besides services. `unknown` says what could not be listed, and why.

    The history has the volumes that were deleted as of `deleted_at_ms`, and is kept until `history_until_ms`.
    """

    volumes: tuple[VolumeView, ...]
    secrets: tuple[SecretId, ...]
    settings: tuple[str, ...]
    unknown: tuple[str, ...]
    deleted_at_ms: WallMs | None = None
    history_until_ms: WallMs | None = None


class DownOutcome(ChangeOutcome, frozen=True, kw_only=True):
    """The removal of a project's services, and what it `kept`."""

    project: ProjectName
    kept: Remains


class VolumesDownOutcome(DownOutcome, frozen=True, kw_only=True):
    """The outcome of `down --volumes`. The nodes have confirmed that the `deleted` volumes are gone."""

    deleted: tuple[str, ...]
    not_deleted: tuple[VolumeFailure, ...]


async def find_project(client: NodeClient, name: str) -> tuple[ProjectName, tuple[ServiceView, ...]]:
    """Return the project and its services. Raises NotFoundError if nothing belongs to it, unless it has expired."""
    services, bare = (await client.services()).services, name.removesuffix("/")
    project = ProjectName("" if "/" in bare else dns_label(bare))
    if project:
        own = await client.services(project)
        if own.services or own.expired_at_ms is not None:
            return project, own.services
        remains = await _remains(client, project)
        if remains.volumes or remains.secrets or remains.settings or remains.history_until_ms:
            return project, ()
    hint = "projects with services: " + (", ".join(sorted({one.project for one in services})) or "none")
    if any(name in {one.id, one.name} for one in services):
        hint = f"to remove that service, run `orca rm {name}`; {hint}"
    raise NotFoundError(f"no such project {name!r}", hint=hint)


async def remove_project(
    client: NodeClient,
    project: ProjectName,
    report: Report,
    *,
    lock: str = "",
    is_detached: bool = False,
    timeout_s: float | None = None,
    plain_volumes: bool = False,
) -> DownOutcome:
    """Remove all services of `project` or none, and wait until their replicas have stopped.

    With `plain_volumes`, also wait until its volumes have left the pool.
    """
    request = RemovalRequest(project=project, lock=lock, plain_volumes=plain_volumes)
    changes = await remove_atomically(client, request, report)
    outcome = await wait_for_removal(client, changes, report, is_detached=is_detached, timeout_s=timeout_s)
    if plain_volumes:
        await _wait_for_plain_volumes(client, project, math.inf if timeout_s is None else timeout_s)
    kept = await _remains(client, project)
    for text in kept.unknown:
        report(SpecWarning(text=text))
    return DownOutcome(changes=changes, wait=outcome.wait, project=project, kept=kept)


async def _wait_for_plain_volumes(client: NodeClient, project: ProjectName, timeout_s: float) -> None:
    """Raises ConflictError if the volumes are not in their usual places in time."""
    reason = "they are still being copied"
    with trio.move_on_after(timeout_s):
        while True:
            pools = (await client.about_volumes.list()).failover
            pool = next((view for view in pools if view.project == project), None)
            if pool is None or not (pool.volumes or pool.change):
                return
            if pool.failure or (pool.has_owner_failed and not pool.can_fail_over):
                reason = pool.failure or f"{pool.owner_name}, which has them, does not work"
                break
            await trio.sleep(POLL_S)
    raise ConflictError(
        f"the services of {project} were removed, but its volumes have not left the pool: {reason}",
        hint="no data is lost; repeat the command once that is resolved",
    )


async def remove_project_and_volumes(
    client: NodeClient,
    project: ProjectName,
    report: Report,
    *,
    lock: str = "",
    timeout_s: float | None = None,
    erases_history: bool = False,
) -> VolumesDownOutcome:
    """Like `remove_project`, then delete the volumes that Orca created for it, unless the removal has failed.

    The project's history stays until it expires, unless this `erases_history` after every volume is gone.
    """
    changes = await remove_atomically(client, RemovalRequest(project=project, lock=lock), report)
    outcome = await wait_for_removal(client, changes, report, is_detached=False, timeout_s=timeout_s)
    deleted: tuple[str, ...] = ()
    failures: tuple[VolumeFailure, ...] = ()
    if outcome.wait is None or outcome.wait.error() is None:
        try:
            deleted, failures = await delete_volumes(client, project, report, timeout_s)
        except OrcaError as error:
            message = f"the services of {project} were removed, but no volume was deleted: {error.message}"
            raise type(error)(message, hint=error.hint) from error
        if erases_history and not failures:
            await _erase_history(client, project, DELETION_S_MAX if timeout_s is None else timeout_s)
    kept = await _remains(client, project)
    for text in kept.unknown:
        report(SpecWarning(text=text))
    return VolumesDownOutcome(
        changes=changes, wait=outcome.wait, project=project, kept=kept, deleted=deleted, not_deleted=failures
    )


async def _erase_history(client: NodeClient, project: ProjectName, timeout_s: float) -> None:
    """Wait until the group has ended, because a deploy before that would inherit its snapshots."""

    async def has_pool() -> bool:
        return any(view.project == project and view.owner for view in (await client.about_volumes.list()).failover)

    if not await has_pool():
        return
    await RestoreClient(client).forget(project, with_history=True)
    with trio.move_on_after(timeout_s):
        while await has_pool():  # noqa: ASYNC110
            await trio.sleep(POLL_S)
        return
    raise ConflictError(
        f"the volumes of {project} are deleted, but its history has yet to go", hint="see `orca status`"
    )


async def _remains(client: NodeClient, project: ProjectName) -> Remains:
    unknown: list[str] = []

    async def read[T](what: str, call: Awaitable[T]) -> T | None:
        try:
            return await call
        except OrcaError as error:  # a removal that has happened must not be reported as failed
            unknown.append(f"cannot list the {what} that remain: {error.message}")
            return None

    volumes = await read("volumes", client.about_volumes.list(has_sizes=True))
    secrets = await read("secrets", client.secrets(project))
    settings: list[str] = []
    if hooks := await read("webhooks", client.about_webhooks.list()):
        own = (one for one in hooks.webhooks if one.project == project)
        settings += (f"webhook {one.id}, which deploys the project again at the next push" for one in own)
    if quotas := await read("quotas", client.quotas()):
        settings += ("its quota" for one in quotas.quotas if one.project == project)
    if locks := await read("locks", client.locks()):
        settings += ("its deploy lock" for one in locks.locks if one.project == project)
    pool = next((view for view in volumes.failover if view.project == project), None) if volumes else None
    return Remains(
        deleted_at_ms=None if pool is None else pool.deleted_at_ms,
        history_until_ms=None if pool is None else pool.history_until_ms,
        volumes=tuple(one for one in volumes.volumes if one.project == project) if volumes else (),
        secrets=tuple(one.id for one in secrets.secrets if one.id.startswith(f"{project}/")) if secrets else (),
        settings=tuple(settings),
        unknown=tuple(unknown),
    )
