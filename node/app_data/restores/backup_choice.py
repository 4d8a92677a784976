"""Choose the backups from which the volumes of a project are restored, by time or by ID. Never blocks."""

from collections.abc import Iterable, Sequence

from node.app_data.backups.repository.catalog import VOLUME, Catalog, Manifest, Part
from node.app_data.backups.repository.stored_volumes import WantedVolume, source_of_part
from node.app_data.backups.repository.wal_archive import Lineage
from orca.errors import NotFoundError
from orca.model.ids import ProjectName
from orca.model.restores.views import VolumeSource
from orca.model.units import WallMs


def own_backups(catalog: Catalog, writers: Lineage) -> list[Manifest]:
    """Return the backups of `writers`, and this cluster's from before the first of them, as before `repository off`."""
    cluster, first_since_ms = min(writers)
    return [
        backup
        for backup in catalog.backups
        if backup.cluster == cluster and backup.at_ms < writers.get(backup.writer, first_since_ms)
    ]


def latest_part(backups: Iterable[Manifest], wanted: WantedVolume, at_ms: float) -> Part | None:
    """Return the latest data of `wanted` in `backups` that has nothing from after `at_ms`."""
    parts: list[Part] = []
    for backup in backups:
        parts += (part for part in backup.parts if part.name == wanted.origin and part.until_ms <= at_ms)

    # One replica must never get the data of another. If there is only one, its number may have changed since.
    has_several_items = wanted.node is not None or len({part.copy for part in parts}) > 1
    if wanted.item and has_several_items:
        parts = [part for part in parts if part.copy == wanted.item]
    return max(parts, key=lambda part: part.until_ms, default=None)


def named_backup(catalog: Catalog, writers: Lineage, backup_id: str) -> Manifest:
    """Return the backup with this ID. Raises NotFoundError, or NotAvailableError if a part of it may be unreadable."""
    catalog.require_complete(backup_id)
    backup = catalog.find(backup_id)
    if backup is None:
        raise NotFoundError(f"the repository has no backup {backup_id!r}", hint="see `orca backup ls`")

    # A project of the same name in another cluster is another project, whose data this user may not be allowed to read.
    if backup not in own_backups(catalog, writers):
        raise NotFoundError(
            f"backup {backup_id} was made by another cluster, or by another copy of this one",
            hint=f"an admin can use `orca backup restore --volume NAME --at {backup_id}`, which cannot be undone",
        )
    return backup


def time_of_backup(backup: Manifest, project: ProjectName) -> WallMs:
    """Return the time after which `backup` has no data of `project`. Raises NotFoundError if it has none at all."""
    ends = [part.until_ms for part in backup.parts if part.kind == VOLUME and part.name.startswith(f"{project}/")]
    if not ends:
        raise NotFoundError(f"backup {backup.id} has no volume of {project}", hint="see `orca backup ls`")
    return max(ends)


def sources_in_backup(backup: Manifest, wanted: Sequence[WantedVolume]) -> dict[str, VolumeSource]:
    """Return, by key, the source of each volume that `backup` has. No WAL is added to it."""
    sources = {}
    for volume in wanted:
        part = latest_part([backup], volume, backup.until_ms())
        if part is not None:
            sources[volume.key] = source_of_part(volume, part)
    return sources
