"""Find the latest data that a project's volumes had at a given time, in its pool or in the repository."""

from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import trio

from consensus.state.backup_queries import copy_name
from consensus.state.cluster import ClusterState
from consensus.state.failover_records import FailoverGroup
from consensus.state.returning_volumes import may_return_to_pool
from consensus.state.volume_groups import is_inside
from consensus.state.volume_queries import slots_of
from node.app_data.backups.coverage import holders, specs_in_use
from node.app_data.backups.repository.stored_volumes import WantedVolume
from node.app_data.history.rpc import FindSnapshot, FoundSnapshot, HistoryRpc, PinForRelease
from node.app_data.restores.repository_sources import RepositorySources
from orca.clock_rng_ids import Clock
from orca.errors import NotAvailableError, OrcaError
from orca.model._restore import SourceKind, VolumeSource
from orca.model.ids import ProjectName
from orca.model.spec import ServiceSpec
from orca.model.storage import Volume, written_volumes
from orca.model.units import WallMs

SAME_INSTANT_MS: Final = 15_000
"""A snapshot is faster, and has all volumes from one instant. The repository's data must be this much later."""
RELEASE_TIMEOUT_S: Final = 5.0
SNAPSHOTS, REPOSITORY = "snapshots", "repository"


class FoundSources(NamedTuple):
    """`missing` has the volumes of which no data from that time exists. `warnings` name what could not be searched."""

    sources: tuple[VolumeSource, ...]
    missing: tuple[WantedVolume, ...]
    warnings: tuple[str, ...] = ()


def volumes_written_by(specs: Iterable[ServiceSpec]) -> dict[str, Volume]:
    """Return the volumes to which any replica of `specs` writes data, by ID."""
    return {one.id: one for spec in specs for slot in slots_of(spec) for one in written_volumes(spec, slot)}


def volumes_to_restore(
    state: ClusterState, project: ProjectName, earlier: Iterable[ServiceSpec] = ()
) -> list[WantedVolume]:
    """Return each copy of the data that the project's services, or their `earlier` specs, write on their nodes.

    A bind inside another is a part of that.
    """
    records = (record for record in state.services.values() if record.spec.project == project)
    volumes = volumes_written_by((*earlier, *(spec for record in records for spec in specs_in_use(record))))
    written = [state.volumes[name] for name in sorted(volumes.keys() & state.volumes.keys())]
    found = []
    for record in written:
        if not any(other.path != record.path and is_inside(record.path, other.path) for other in written):
            nodes = holders(state, record)
            found += [
                WantedVolume(record.id, record.id, copy_name(state, record, node), node if len(nodes) > 1 else None)
                for node in nodes
            ]
    return found


@dataclass(frozen=True, kw_only=True)
class SourceFinder:
    """Only a node that can read the repository's credentials finds what is in it."""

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
        state, wanted_ms = self.state(), self.clock.wall() if at_ms is None else at_ms
        group, best, warnings = state.failover.get(origin), dict[WantedVolume, VolumeSource](), list[str]()
        if group is not None and (group.volumes or group.deletion) and only != REPOSITORY:
            found = await self.ask_owner(group, FindSnapshot(group=group.id, at_ms=at_ms, release=release))
            best = {} if found is None else _in_snapshot(state, group, found, wanted)
        doubtful = [one for one in wanted if one not in best or wanted_ms - best[one].at_ms > SAME_INSTANT_MS]
        doubtful = [one for one in doubtful if one.origin in state.volumes]  # only a snapshot brings back a removed one
        if doubtful and state.known_backups.repository is not None and only != SNAPSHOTS:
            try:
                stored = {source.key: source for source in await self.repository.find(doubtful, wanted_ms)}
            except OrcaError as error:
                if not all(one in best for one in doubtful):
                    raise
                stored, warnings = {}, [f"the repository may have later data, but cannot be read: {error.message}"]
            for one in doubtful:
                source = stored.get(one.key)
                if source is not None and (one not in best or source.at_ms - best[one].at_ms > SAME_INSTANT_MS):
                    best[one] = source
        sources = tuple(best[one] for one in wanted if one in best)
        return FoundSources(sources, tuple(one for one in wanted if one not in best), tuple(warnings))

    async def ask_owner(self, group: FailoverGroup, query: FindSnapshot) -> FoundSnapshot | None:
        """Return the owner's response. Raises NotAvailableError."""
        try:
            return (await self.history.call(group.owner, query)).found
        except OrcaError as error:
            message = f"cannot search the snapshots of {group.project}: {error.message}"
            raise NotAvailableError(message, hint="see `orca status`, and try again") from error

    async def snapshot_before_release(self, projects: Collection[ProjectName]) -> tuple[str, ...]:
        """Pin the present data of those `projects` that keep history, and return warnings. It fails no deploy."""
        warnings = []
        for group in filter(None, map(self.state().failover.get, sorted(projects))):
            if not group.volumes or not group.settings.history.keep_s:
                continue
            reason = f"its owner did not respond within {RELEASE_TIMEOUT_S:g} s"
            with trio.move_on_after(RELEASE_TIMEOUT_S):
                try:
                    await self.history.call(group.owner, PinForRelease(group=group.id))
                    continue
                except OrcaError as error:
                    reason = error.message
            warnings.append(f"no snapshot of {group.project} was taken before this change: {reason}")
        return tuple(warnings)


def _in_snapshot(
    state: ClusterState, group: FailoverGroup, found: FoundSnapshot, wanted: Sequence[WantedVolume]
) -> dict[WantedVolume, VolumeSource]:
    return {
        one: VolumeSource(
            volume=one.volume,
            origin=one.origin,
            kind=SourceKind.SNAPSHOT,
            at_ms=found.at_ms,
            node=one.node,
            group=group.id,
            snapshot=found.snapshot,
        )
        for one in wanted
        if one.origin.partition("/")[2] in found.entries
        if one.origin in group.volume_ids or may_return_to_pool(state, group, one.origin)
    }
