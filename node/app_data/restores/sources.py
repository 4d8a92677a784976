"""Find the latest data that a project's volumes had at a given time, in its pool or in the repository."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import trio

from consensus.state.cluster import ClusterState
from consensus.state.queries.backups import item_name
from consensus.state.queries.restores.returning_volumes import may_return_to_pool
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.failover import FailoverGroup
from node.app_data.backups.coverage import holders, specs_in_use
from node.app_data.backups.repository.stored_volumes import WantedVolume
from node.app_data.history.rpc import FindSnapshot, FoundSnapshot, HistoryRpc, PinForRelease
from node.app_data.restores.repository_sources import AMBIGUOUS_TIME, RepositorySources
from orca.errors import NotAvailableError, OrcaError
from orca.model.ids import ProjectName
from orca.model.restores.views import SourceKind, VolumeSource
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs
from orca.model.volumes.storage import Volume, written_volumes
from orca.timing.clock_rng_ids import Clock

SAME_INSTANT_MS: Final = 15_000
"""A snapshot is faster, and has all volumes from one instant. The repository's data must be this much later."""
RELEASE_TIMEOUT_S: Final = 5.0
SNAPSHOTS: Final = "snapshots"
REPOSITORY: Final = "repository"


class FoundSources(NamedTuple):
    """The result of a search. `missing` volumes have no data of that time. `warnings` name what was not searched."""

    sources: tuple[VolumeSource, ...]
    missing: tuple[WantedVolume, ...]
    warnings: tuple[str, ...] = ()


def volumes_written_by(specs: Iterable[ServiceSpec]) -> dict[str, Volume]:
    """Return the volumes to which any replica of `specs` writes data, by ID."""
    volumes: dict[str, Volume] = {}
    for spec in specs:
        for slot in slots_of(spec):
            volumes |= {volume.id: volume for volume in written_volumes(spec, slot)}
    return volumes


def volumes_to_restore(
    state: ClusterState, project: ProjectName, earlier: Iterable[ServiceSpec] = ()
) -> list[WantedVolume]:
    """Return the volumes that the project's services or their `earlier` specs write to, once for each holder."""
    specs = list(earlier)
    for service in state.services.values():
        if service.spec.project == project:
            specs += specs_in_use(service)
    records = [state.volumes[name] for name in sorted(volumes_written_by(specs).keys() & state.volumes.keys())]

    wanted = []
    for record in records:
        if any(other.path != record.path and is_inside(record.path, other.path) for other in records):
            continue  # a bind inside another is restored as a part of that
        nodes = holders(state, record)
        for node in nodes:
            item = item_name(state, record, node)
            wanted.append(WantedVolume(record.id, record.id, item, node if len(nodes) > 1 else None))
    return wanted


@dataclass(frozen=True, kw_only=True)
class SourceFinder:
    """Searches a project's snapshots, and the repository if this node can read its credentials."""

    state: Callable[[], ClusterState]
    clock: Clock
    history: HistoryRpc
    repository: RepositorySources

    async def find(
        self,
        origin: ProjectName,
        wanted: Sequence[WantedVolume],
        at_ms: WallMs | None,
        *,
        release: int = 0,
        only: str = "",
    ) -> FoundSources:
        """Return the best source of each volume: the latest with nothing from after `at_ms`, or else of now.

        If `release` is set, it began at `at_ms`. `only` is `SNAPSHOTS` or `REPOSITORY`. A snapshot that is found stays
        for an hour. Raises OrcaError if a place that a volume depends on cannot be searched.
        """
        state = self.state()
        wanted_ms = self.clock.wall() if at_ms is None else at_ms

        best: dict[WantedVolume, VolumeSource] = {}
        warnings: list[str] = []
        group = state.failover.get(origin)
        if group is not None and group.has_snapshots and only != REPOSITORY:
            snapshot = await self.ask_owner(group, FindSnapshot(group=group.id, at_ms=at_ms, release=release))
            if snapshot is not None:
                best = _sources_in_snapshot(state, group, snapshot, wanted)
                if snapshot.is_ambiguous:
                    warnings.append(AMBIGUOUS_TIME)

        # Only a snapshot brings back a volume that was removed.
        existing = (volume for volume in wanted if volume.origin in state.volumes)
        improvable = [volume for volume in existing if _improves_on(best.get(volume), wanted_ms)]
        if warnings:  # a backup with a later date may be from before the clock was set back
            improvable = [volume for volume in improvable if volume not in best]
        if improvable and state.known_backups.repository is not None and only != SNAPSHOTS:
            try:
                stored = await self.repository.find(improvable, wanted_ms, warnings.append)
                best |= _later_in_repository(improvable, stored, best)
            except OrcaError as error:
                if any(volume not in best for volume in improvable):
                    raise
                warnings.append(f"the repository may have later data, but cannot be read: {error.message}")

        sources = tuple(best[volume] for volume in wanted if volume in best)
        missing = tuple(volume for volume in wanted if volume not in best)
        return FoundSources(sources, missing, tuple(dict.fromkeys(warnings)))

    async def ask_owner(self, group: FailoverGroup, query: FindSnapshot) -> FoundSnapshot | None:
        """Return the snapshot that the pool's owner finds for `query`, if any. Raises NotAvailableError."""
        try:
            response = await self.history.call(group.owner, query)
        except OrcaError as error:
            message = f"cannot search the snapshots of {group.project}: {error.message}"
            raise NotAvailableError(message, hint="see `orca status`, and try again") from error
        return response.found

    async def snapshot_before_release(self, projects: Collection[ProjectName]) -> tuple[str, ...]:
        """Pin the present data of those `projects` that keep history. A failure is returned as a warning."""
        groups = self.state().failover
        warnings = []
        for project in sorted(projects):
            group = groups.get(project)
            if group is None or not group.volumes or not group.keeps_history:
                continue

            reason = f"its owner did not respond within {RELEASE_TIMEOUT_S:g} s"
            with trio.move_on_after(RELEASE_TIMEOUT_S):
                try:
                    await self.history.call(group.owner, PinForRelease(group=group.id))
                    continue
                except OrcaError as error:
                    reason = error.message
            warnings.append(f"no snapshot of {project} was taken before this change: {reason}")
        return tuple(warnings)


def _later_in_repository(
    wanted: Sequence[WantedVolume], sources: Sequence[VolumeSource], in_snapshot: Mapping[WantedVolume, VolumeSource]
) -> dict[WantedVolume, VolumeSource]:
    """Return the repository's `sources` that are better than those `in_snapshot`."""
    stored = {source.key: source for source in sources}
    later = {}
    for volume in wanted:
        source = stored.get(volume.key)
        if source is not None and _improves_on(in_snapshot.get(volume), source.at_ms):
            later[volume] = source
    return later


def _improves_on(snapshot: VolumeSource | None, at_ms: WallMs) -> bool:
    """Return whether the repository's data of `at_ms` would be a better source than `snapshot`."""
    return snapshot is None or at_ms - snapshot.at_ms > SAME_INSTANT_MS


def _sources_in_snapshot(
    state: ClusterState, group: FailoverGroup, found: FoundSnapshot, wanted: Sequence[WantedVolume]
) -> dict[WantedVolume, VolumeSource]:
    """Return a source for each volume that the snapshot has, if the volume is in the pool or may return to it."""
    sources = {}
    for volume in wanted:
        if volume.origin.partition("/")[2] not in found.entries:
            continue
        if volume.origin in group.volume_ids or may_return_to_pool(state, group, volume.origin):
            sources[volume] = VolumeSource(
                volume=volume.volume,
                origin=volume.origin,
                kind=SourceKind.SNAPSHOT,
                at_ms=found.at_ms,
                node=volume.node,
                group=group.id,
                snapshot=found.snapshot,
            )
    return sources
