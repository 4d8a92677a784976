"""Fetch the images and volumes of a restored cluster. Each step is recorded, so any runner can continue."""

from functools import partial

import structlog
from msgspec.structs import replace

from consensus.state.records.backup_repository import RestoreItem, RestoreProgress
from node.app_data.backups.repository.peer_rpc import LoadImage, PrepareVolume, WriteVolume
from node.app_data.backups.repository.restore_plan import choose_target, is_wanted
from node.app_data.backups.repository.session import RepositorySession, reason_of
from node.app_data.backups.repository.wal_recovery import Recovery, recorded_point
from orca.errors import ConflictError, NotAvailableError, NotFoundError, OrcaError
from orca.model.ids import NodeId

_log = structlog.get_logger("orca.backup")


async def continue_restore(session: RepositorySession) -> None:
    """Try each pending item once, then release the services. Raises OrcaError if it cannot record a step."""
    # All volumes are checked for files before any is written, because one directory may lie inside another.
    for step in (_assign, _fetch):
        for item in _progress(session).pending:
            try:
                left = await step(session, item) if is_wanted(session.state, item) else None
            except OrcaError as error:
                left = replace(item, failure=reason_of(error))
            if left != item:
                await session.update_restore(_with_item(_progress(session), item, left))
    progress = _progress(session)
    if progress.holds_all or not progress.pending:
        await session.update_restore(replace(progress, holds_all=False) if progress.pending else None)
    for item in progress.pending:
        _log.warning("not restored yet; will retry", name=item.name, reason=item.failure)
    if not progress.pending:
        _log.info("all images and volumes are restored")


def _progress(session: RepositorySession) -> RestoreProgress:
    if (progress := session.record.restore) is None:
        raise ConflictError("the restore was cancelled")
    return progress


def _with_item(progress: RestoreProgress, old: RestoreItem, new: RestoreItem | None) -> RestoreProgress:
    successors = progress.successors
    if new is not None and new.source is not None and new.target is not None:
        successors = {new.source: new.target} | successors
    pending = (new if one == old else one for one in progress.pending)
    return replace(progress, pending=tuple(filter(None, pending)), successors=successors)


async def _assign(session: RepositorySession, item: RestoreItem) -> RestoreItem:
    if not item.snapshot:
        way = "orca backup restore --cancel" if item.holds else "orca start SERVICE --accept-empty"
        raise NotFoundError(
            "it is not in the backup; "
            + (
                "deploy its service again"
                if item.source is None
                else f"put its files back, or do without them, and run `{way}`"
            )
        )
    if item.source is None or item.target in session.state.nodes:
        return item
    target = choose_target(session.state, _progress(session), item, session.live_nodes())
    await session.peers.call(target, PrepareVolume(volume=item.name, storage=item.storage))
    return replace(item, target=target, failure="")


async def _fetch(session: RepositorySession, item: RestoreItem) -> RestoreItem | None:
    produce = partial(session.restic.read, item.snapshot)
    if item.snapshot and item.source is None:
        if not (nodes := session.docker_nodes()):
            raise NotAvailableError("no node has a working Docker engine")
        await session.peers.call(nodes[0].id, LoadImage(digest=item.name), produce=produce)
    elif item.target is not None and item.target in session.state.nodes:
        request = WriteVolume(volume=item.name, storage=item.storage, overwrite=True, source=item.source)
        if item.wal:
            await _recover(session, item, item.target, request)
        else:
            await session.peers.call(item.target, request, produce=produce)
    else:
        return item
    return None


async def _recover(session: RepositorySession, item: RestoreItem, target: NodeId, request: WriteVolume) -> None:
    try:
        catalog = await session.restic.catalog()
        await Recovery(session, catalog, recorded_point(catalog, item.wal, item.at_ms)).write(target, request)
    except OrcaError as error:
        way = f"`orca backup restore --volume {item.name} --overwrite` restores its backup without the later WAL"
        raise NotAvailableError(f"{error.message[:500]}; {way}") from error
