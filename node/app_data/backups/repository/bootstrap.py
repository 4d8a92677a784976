"""Fetch the state from a repository for the first node of a restored cluster."""

import shutil
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog
import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.backup_repository import ItemStatus, RepositoryRecord, RepositoryStatus, RestoreProgress
from node.app_data.backups.destination_checks import is_off_hosts
from node.app_data.backups.repository.catalog import STATE_FILE, VOLUME, Catalog, Manifest
from node.app_data.backups.repository.read_only import ReadOnlyRestic
from node.app_data.backups.repository.restore_plan import restore_items
from node.app_data.backups.repository.wal_archive import WalArchive
from node.app_data.backups.thread_streams import CHUNK_BYTES
from node.store.blobs import BlobStore
from orca.backups.archive import Backup, read_backup
from orca.backups.recovery_key import repository_access
from orca.errors import ForbiddenError
from orca.messages.times import format_time
from orca.model.backups.repository import RepositoryAccess
from orca.model.backups.views import RestoreOptions
from orca.model.ids import BlobDigest

_log = structlog.get_logger("orca.backup")
_CLOCK_SKEW_S: Final = 300


@dataclass(frozen=True)
class RepositorySource:
    """Where a state came from. The repository may have moved, or have new credentials, since it was backed up."""

    access: RepositoryAccess
    is_off_hosts: bool
    catalog: Catalog
    manifest: Manifest
    nodes: int
    at: str = ""

    def plan(self, state: ClusterState, record: RepositoryRecord) -> RepositoryRecord:
        """Return `record` with the restore of all that `state` needs."""
        pending = tuple(restore_items(state, self.manifest, self.catalog, self.at))
        at_ms, volumes = record.since_ms, (one for one in self.manifest.parts if one.kind == VOLUME)
        items = tuple(ItemStatus(volume=one.name, copy=one.copy, at_ms=one.at_ms, method=one.method) for one in volumes)
        return replace(
            record,
            settings=replace(record.settings, url=self.access.url, is_off_hosts=self.is_off_hosts),
            status=RepositoryStatus(
                backup=self.manifest.id,
                made_at_ms=self.manifest.at_ms,
                tried_at_ms=at_ms,
                verified_at_ms=at_ms,
                copies=items,
            ),
            restore=RestoreProgress(pending=pending, nodes=self.nodes),
        )


async def fetch_state(
    options: RestoreOptions, key: str, blobs: BlobStore, scratch: Path
) -> tuple[Backup, RepositorySource]:
    """Read the selected backup's state, and store its blobs. Raises OrcaError."""
    access = repository_access(options.file, key, options.read_environment(), options.restic_options)
    restic = ReadOnlyRestic(access, None)
    catalog = await restic.catalog()
    manifest = catalog.select(options.at)
    if manifest.recipient != access.recipient:
        usable = next((one for one in catalog.backups if one.recipient == access.recipient), None)
        raise ForbiddenError(
            f"backup {manifest.id} of {format_time(manifest.at_ms)} needs the recovery key of {manifest.recipient}",
            hint=f"this key restores the one of {format_time(usable.at_ms)}: --at {usable.id}" if usable else "",
        )
    _log.info("restoring from the repository", backup=manifest.id, made_at=format_time(manifest.at_ms))
    warn = options.warn or _log.warning
    if not options.at and manifest.at_ms > (time.time() + _CLOCK_SKEW_S) * 1000:
        warn(
            f"backup {manifest.id} counts as the latest, but its date {format_time(manifest.at_ms)} is in the future; "
            "if the clock was wrong then, `--at now` selects the latest of the others"
        )

    archive = WalArchive(catalog)
    writers = archive.with_successors(manifest.writer)
    end_ms = max((bundle.mark.until_ms for bundle in archive.bundles(writers)), default=None)
    until_ms = catalog.time_ms(options.at) if options.at else end_ms
    if until_ms is not None and archive.is_ambiguous(writers, "", until_ms):
        warn("a database's clock was set back over this time, so it may lack later changes; check its data")

    for part in (one for one in manifest.parts if one.kind == VOLUME and one.at_ms < manifest.at_ms):
        _log.warning("a volume's data is older than the backup", volume=part.name, made_at=format_time(part.at_ms))
    for part in (one for one in manifest.parts if one.omissions):
        _log.warning("a volume's backup leaves data out", volume=part.name, omissions=part.omissions)
    shutil.rmtree(scratch, ignore_errors=True)
    try:
        await restic.extract(catalog.snapshots[manifest.id], scratch)
        backup = await trio.to_thread.run_sync(read_backup, scratch / STATE_FILE, key)
        for path in await trio.Path(scratch).glob("sha256-*"):
            async with aclosing(_chunks(path)) as pieces:
                await blobs.put(pieces, BlobDigest(path.name.replace("-", ":")))
    finally:
        shutil.rmtree(scratch, ignore_errors=True)
    return backup, RepositorySource(
        access, await is_off_hosts(access.url, ClusterState()), catalog, manifest, options.nodes, options.at
    )


async def _chunks(path: trio.Path) -> AsyncGenerator[bytes]:
    async with await path.open("rb") as file:
        while piece := await file.read(CHUNK_BYTES):
            yield piece
