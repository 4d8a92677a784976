"""Describe the repository for the API and the doctor. Never blocks."""

from collections.abc import Iterator

import msgspec

from consensus.state.cluster import ClusterState
from consensus.state.records.backup_repository import RepositoryRecord, RestoreItem, RestoreProgress, Verification
from node.app_data.backups.coverage import built_images, coverage
from node.app_data.backups.repository.catalog import Catalog, Manifest
from orca.model.backups.repository import (
    RepositoryView,
    RestoreView,
    StoredBackupView,
    StoredPartView,
    VerificationView,
)
from orca.model.events import Severity
from orca.model.images.pins import image_of


def repository_view(state: ClusterState) -> RepositoryView | None:
    """Return the repository's settings and latest results."""
    if (record := state.known_backups.repository) is None:
        return None
    settings, status = record.settings, record.status
    return RepositoryView(
        url=settings.url,
        node=state.nodes[record.runner].name if record.runner in state.nodes else record.runner,
        is_off_hosts=settings.is_off_hosts,
        every_s=settings.every_ms // 1000,
        verify_every_s=settings.verify_every_ms // 1000,
        keep=settings.keep,
        keep_daily=settings.keep_daily,
        keep_weekly=settings.keep_weekly,
        exclude=settings.exclude,
        no_start=settings.no_start,
        backup=status.backup,
        made_at_ms=status.made_at_ms,
        failure=status.failure,
        prune_failure=status.prune_failure,
        left_out=coverage(state, settings.exclude)[1],
        older={one.volume: one.at_ms for one in status.copies if one.at_ms and one.at_ms < (status.made_at_ms or 0)},
        verifications=tuple(map(verification_view, status.verifications)),
        restore=None if record.restore is None else _restore_view(state, record.restore),
        omissions=_omissions(state, record),
    )


def _omissions(state: ClusterState, record: RepositoryRecord) -> dict[str, tuple[str, ...]]:
    found: dict[str, tuple[str, ...]] = {}
    for item in (item for item in record.status.copies if item.omissions and item.volume in state.volumes):
        found[item.volume] = tuple(dict.fromkeys((*found.get(item.volume, ()), *item.omissions)))
    return found


def _restore_view(state: ClusterState, progress: RestoreProgress) -> RestoreView:
    images = built_images(state)

    def label(item: RestoreItem) -> str:
        if item.source is None:
            return f"image {image_of(images[item.name][0]) if item.name in images else item.name}"
        return (
            f"volume {item.name} of {state.revoked[item.source].name if item.source in state.revoked else item.source}"
        )

    return RestoreView(
        nodes_missing=max(0, progress.nodes - len(state.nodes)) * progress.holds_all,
        is_retrying=not progress.holds_all,
        pending={label(one): one.failure for one in progress.pending},
    )


def verification_view(result: Verification) -> VerificationView:
    """Return a result for the API."""
    return msgspec.convert(result, VerificationView, from_attributes=True)


def backup_view(backup: Manifest, catalog: Catalog) -> StoredBackupView:
    """Return a backup for the API."""
    parts = (
        StoredPartView(
            kind=one.kind,
            name=one.name,
            copy=one.copy,
            snapshot=catalog.snapshots[one.id],
            made_at_ms=one.at_ms,
            size_bytes=one.size_bytes,
            files=one.files,
            method=one.method,
            until_ms=one.until_ms,
            pause_ms=one.pause_ms,
            omissions=one.omissions,
        )
        for one in backup.parts
    )
    return StoredBackupView(
        id=backup.id,
        cluster=backup.cluster,
        made_at_ms=backup.at_ms,
        is_complete=backup.is_complete,
        added_bytes=backup.added_bytes,
        parts=tuple(parts),
        until_ms=backup.until_ms(),
    )


def repository_problems(state: ClusterState, record: RepositoryRecord) -> Iterator[tuple[Severity, str, str]]:
    """Yield the severity, message and fix of each problem that the repository's record shows."""
    settings, status = record.settings, record.status
    if not settings.is_off_hosts:
        yield (
            Severity.WARNING,
            f"in {settings.url} are on a node's own disk and would be lost with it",
            "orca backup repository s3:HOST/BUCKET",
        )
    if record.restore is not None:
        yield Severity.WARNING, "are still being restored", "orca backup ls"
    if status.failure:
        yield Severity.ERROR, f"failed at the last attempt: {status.failure}", "fix that, then run `orca backup now`"
    if status.prune_failure:
        yield Severity.WARNING, f"that have expired were not deleted: {status.prune_failure}", ""
    for one in (one for one in status.verifications if one.failure):
        yield (
            Severity.ERROR,
            f"of {one.subject} failed verification: {one.failure}",
            "fix that, then run `orca backup now` and `orca backup verify`",
        )
    for volume, omissions in _omissions(state, record).items():
        yield from ((Severity.INFO, f"of {volume} leave out {omission}", "") for omission in omissions)
    if live := sorted({one.volume for one in status.copies if one.method == "live" and one.volume in state.volumes}):
        yield (
            Severity.INFO,
            f"of {', '.join(live)} were read by an older release while the files could change",
            "upgrade every node, then run `orca backup now`",
        )
