"""Decide which snapshots to delete from the repository. No I/O."""

from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.records.backup_repository import RepositorySettings
from node.app_data.backups.repository.catalog import Catalog, Manifest
from node.app_data.backups.repository.wal_archive import WalArchive
from orca.model.restores.views import VolumeSource

_DAY_MS: Final = 86_400_000
_MONDAY_MS: Final = 4 * _DAY_MS


def expired(
    catalog: Catalog,
    latest: Manifest,
    settings: RepositorySettings,
    verified: str,
    spared: Collection[VolumeSource] = (),
) -> list[str]:
    """Return the snapshots that the writer of `latest` made and no kept backup, of any writer, needs.

    What `spared` needs stays in any case. WAL goes back to the oldest of the last and the daily backups.
    """
    if catalog.unread:
        # An unread snapshot may be a backup whose parts now look abandoned, or a part whose backup looks incomplete.
        return []

    own = [one for one in catalog.backups if one.writer == latest.writer]
    complete = [one for one in own if one.is_complete]
    # Complete backups are also counted by themselves, so that failing ones cannot push them out.
    kept = {latest.id, verified, *_kept(own, latest, settings), *_kept(complete, latest, settings)}
    last_with_files = {(part.name, part.copy): one.id for one in reversed(own) for part in one.parts if part.files}
    kept.update(last_with_files.values())
    gone = {one.id for one in own} - kept
    needed = {part.id for one in catalog.backups if one.id not in gone for part in one.parts}
    needed.update(source.part for source in spared)
    recent = {latest.id, *_kept(own, latest, replace(settings, keep_weekly=0))}
    horizon_ms = min(one.until_ms() for one in (latest, *own) if one.id in recent)
    needed |= WalArchive(catalog).needed(latest.writer, horizon_ms, [source.at_ms for source in spared if source.wal])
    bundles = [one.id for one in catalog.bundles.values() if one.writer == latest.writer]
    parts = [one.id for one in catalog.uploads if one.writer == latest.writer and one.at_ms <= latest.at_ms]
    unneeded = [catalog.snapshots[one] for one in (*sorted(gone), *parts, *bundles) if one not in needed]
    return unneeded + catalog.superseded(latest.writer)


def _kept(backups: Sequence[Manifest], latest: Manifest, settings: RepositorySettings) -> list[str]:
    """Return the backups to keep. Those from a clock that was ahead count apart, or they would fill all places."""
    future = [backup for backup in backups if backup.at_ms > latest.at_ms]
    past = [backup for backup in backups if backup.at_ms <= latest.at_ms]
    return _by_age(future, settings) + _by_age(past, settings)


def _by_age(backups: Sequence[Manifest], settings: RepositorySettings) -> list[str]:
    """Days and weeks without a backup do not count, as in restic."""
    kept = [one.id for one in backups[: settings.keep]]
    for count, period_ms in ((settings.keep_daily, _DAY_MS), (settings.keep_weekly, 7 * _DAY_MS)):
        last = {(one.at_ms - _MONDAY_MS) // period_ms: one.id for one in reversed(backups)}
        kept += [last[period] for period in sorted(last, reverse=True)[:count]]
    return kept
