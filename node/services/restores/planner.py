"""Choose the data and the code that a restore of a project returns to."""

import hashlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from consensus.state.backup_queries import running_restore
from consensus.state.cluster import ClusterState
from consensus.state.former_services import find_revision
from consensus.state.handlers.restore_goals import revisions_for_goals
from consensus.state.handlers.restores import restore_conflict
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.records import RevisionRecord
from consensus.state.releases import services_of
from consensus.state.restore_records import ReplacedData
from consensus.state.volume_groups import is_inside
from consensus.state.volume_queries import slots_of
from node.app_data.backups.repository.stored_volumes import WantedVolume
from node.app_data.history.rpc import FindSnapshot
from node.app_data.restores.backup_choice import sources_in_backup, time_of_backup
from node.app_data.restores.sources import SNAPSHOTS, SourceFinder, volumes_to_restore, volumes_written_by
from node.services.restores.missing_data import protection_advice
from node.services.restores.plan_review import review_goals, service_returns
from node.services.restores.release_choice import KEEP_RELEASE, Goals, ReleaseHistory
from node.services.restores.views import label_of
from node.services.restores.volume_scope import data_to_undo, scoped_request
from orca._exact_time import exact_time
from orca.backup_times import format_time
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.model._restore import RestorePlan, RestoreRequest, SourceKind, VolumeSource
from orca.model.ids import ProjectName
from orca.model.spec import ServiceSpec
from orca.model.storage import pinned_volumes
from orca.model.units import WallMs, format_duration

CLOCK_SKEW_MS: Final = 5_000


class _Choice(NamedTuple):
    at_ms: WallMs
    sources: tuple[VolumeSource, ...]
    goals: Goals
    release: int
    warnings: tuple[str, ...] = ()


class RestorePlanner:
    """Plans one request, on a state that is up to date."""

    def __init__(self, finder: SourceFinder, project: ProjectName, request: RestoreRequest) -> None:
        self._finder, self._project = finder, project
        self._state = state = finder.state()
        self._request = request = scoped_request(state, project, request, self._replaced())
        self._services = services_of(state, project)
        self._history = ReleaseHistory(state, project, keeps_secrets=request.keeps_secrets)
        self._present = state.releases[project].number if project in state.releases else 0
        self._skipped = frozenset(name if "/" in name else f"{project}/{name}" for name in request.skip)

    async def plan(self) -> tuple[RestorePlan, Goals, list[RevisionRecord]]:
        """Return the plan, the services' goals, and the revisions that those deploy again. Raises OrcaError."""
        state, project = self._state, self._project
        known = volumes_written_by(revision.spec for revision in self._history.revisions)
        if reason := restore_conflict(state, project, sorted(known)):
            raise ConflictError(reason)
        if unknown := sorted(self._skipped - known.keys() - state.volumes.keys()):
            names = ", ".join(sorted(known)) or "none"
            raise NotFoundError(f"{project} has no volume {unknown[0][:120]!r}; it has: {names}")
        choice = await (self._undo() if self._request.is_undo else self._at())
        if not (self._services or choice.goals):
            raise ConflictError(f"{project} has no services that could run on the data of then", hint=KEEP_RELEASE)
        if not choice.sources:
            raise InvalidRequestError(f"{project} has no volume to restore")
        goals = choice.goals
        revisions = _checked_revisions(state, goals)
        decisive = [replace(source, at_ms=WallMs(0)) if source.snapshot else source for source in choice.sources]
        plan = RestorePlan(
            project=project,
            at_ms=choice.at_ms,
            sources=choice.sources,
            labels={source.key: label_of(state, source) for source in choice.sources},
            skipped=self._unchanged(choice),
            release=choice.release,
            present_release=self._present,
            volume=self._request.volume,
            services=tuple(service_returns(state, goals, revisions)),
            warnings=(*choice.warnings, *review_goals(state, goals, revisions)),
            digest=hashlib.sha256(msgspec.json.encode((decisive, goals, self._present), order="sorted")).hexdigest()[
                :16
            ],
        )
        return plan, goals, revisions

    def starting(self, goals: Goals, revisions: Sequence[RevisionRecord]) -> list[ServiceSpec]:
        """Return the specs that run after the restore, except for those that run now and so have what they need."""
        specs = {record.id: record.spec for record in self._services if record.is_stopped}
        specs |= {revision.spec.id: revision.spec for revision in revisions}
        return [spec for service, spec in specs.items() if service in goals and goals[service].is_running]

    async def _at(self) -> _Choice:
        backup = await self._finder.repository.named(self._request.backup) if self._request.backup else None
        at_ms, release = self._time() if backup is None else (time_of_backup(backup, self._project), 0)
        wanted = volumes_to_restore(self._state, self._project, self._specs(self._goals_at(at_ms)))
        wanted += (WantedVolume(name, name, "1", None) for name in sorted(self._deleted(self._goals_at(at_ms))))
        wanted = [one for one in wanted if one.volume not in self._skipped]
        if backup is None:
            best, warnings = await self._search(wanted, at_ms, release)
        else:  # only a snapshot brings back a volume that was removed
            best, warnings = sources_in_backup(backup, [one for one in wanted if one.volume in self._state.volumes]), ()
        sources = tuple(best[one.key] for one in wanted if one.key in best)
        code_at_ms = at_ms if release else max((source.at_ms for source in sources), default=at_ms)
        goals = self._goals_at(code_at_ms)
        needed = volumes_written_by(self._specs(goals))
        missing = {one.volume for one in wanted if one.key not in best and (one.volume in needed or not sources)}
        missing |= self._deleted(goals) - self._skipped - {source.volume for source in sources}
        if missing:
            raise self._missing_error(sorted(missing), at_ms, has_others=bool(sources))
        return _Choice(at_ms, sources, goals, self._history.release_at(code_at_ms), (*warnings, *_mismatch(sources)))

    def _time(self) -> tuple[WallMs, int]:
        """Return the requested time, and the release that began just after it if that was asked for."""
        now_ms = self._finder.clock.wall()
        if (at_ms := self._request.at_ms) is None:
            release = self._request.before_release or self._history.last_deploy()
            return WallMs(self._history.began_at(release) - 1), release
        if not 0 <= at_ms <= now_ms + CLOCK_SKEW_MS:
            raise InvalidRequestError(f"that time has yet to come; the cluster's time is {format_time(now_ms)}")
        return at_ms, 0

    async def _search(
        self, wanted: Sequence[WantedVolume], at_ms: WallMs, release: int
    ) -> tuple[dict[str, VolumeSource], tuple[str, ...]]:
        """What earlier restores have stored in the repository is in no backup, but counts too."""
        only = self._request.source
        found = await self._finder.find(self._project, wanted, at_ms, release=release, only=only)
        best = {source.key: source for source in found.sources}
        for source in (one for data in self._replaced() for one in data.sources):
            is_usable = source.kind is not SourceKind.SNAPSHOT and only != SNAPSHOTS and source.at_ms <= at_ms
            if is_usable and (source.key not in best or best[source.key].at_ms < source.at_ms):
                best[source.key] = source
        return best, found.warnings

    async def _undo(self) -> _Choice:
        project, group = self._project, self._state.failover.get(self._project)
        if running_restore(self._state, project) is not None:
            raise ConflictError(f"the failed restore of {project} is still trying to put that data back")
        if not (replaced := self._replaced()):
            raise NotFoundError(f"{project} has no restore of the last 7 days to undo", hint="use --at TIME")
        if not (last := data_to_undo(replaced, self._request.volume)).sources:
            raise NotFoundError(f"the last restore of {project} replaced only empty or lost volumes")
        sources = tuple(source for source in last.sources if source.volume not in self._skipped)
        goals = {} if self._request.keeps_release else self._history.goals_for_undo(last)
        deleted = self._deleted(goals) - self._skipped - {source.volume for source in sources}

        if (pooled := next((source for source in sources if source.snapshot), None)) is not None:
            query, found = FindSnapshot(group=pooled.group, snapshot=pooled.snapshot), None
            if group is not None and group.id == pooled.group:
                found = await self._finder.ask_owner(group, query)
            if found is None:
                raise NotFoundError(
                    f"the owner of {project} does not have the snapshot from before that restore",
                    hint=f"a former owner may have it; `orca restore {project} --list` shows those of this one",
                )
            # The restore left these as they were, so its snapshot has them although it does not list them.
            returning = sorted(volume for volume in deleted if volume.partition("/")[2] in found.entries)
            sources += tuple(replace(pooled, volume=volume, origin=volume, node=None) for volume in returning)
            deleted.difference_update(returning)
        if deleted:
            raise self._missing_error(sorted(deleted), last.at_ms, has_others=bool(sources))
        return _Choice(last.at_ms, sources, goals, self._history.release_at(last.at_ms))

    def _goals_at(self, at_ms: WallMs) -> Goals:
        return {} if self._request.keeps_release else self._history.goals_at(at_ms)

    def _specs(self, goals: Goals) -> Iterator[ServiceSpec]:
        """Yield what the services have after the restore, except for those that did not run at that time."""
        yield from (record.spec for record in self._services if record.id not in goals)
        for service, goal in goals.items():
            kept, record = find_revision(self._state, service, goal.revision), self._state.services.get(service)
            if kept is None or goal.is_removed:
                continue
            if goal.is_running or record is None or kept.revision is not record.current:
                yield kept.revision.spec

    def _deleted(self, goals: Goals) -> set[str]:
        """Return the volumes that the earlier code wrote to, and that were removed. It must not start on empty ones."""
        present = volumes_written_by(record.spec for record in self._services)
        written = set[str]()
        for spec in self._specs(goals):
            if spec.replicas and spec.schedule is None and not spec.is_global:
                written.update(volume.id for slot in slots_of(spec) for volume in pinned_volumes(spec, slot))
        return written - present.keys() - self._state.volumes.keys()

    def _unchanged(self, choice: _Choice) -> tuple[str, ...]:
        """These were skipped, did not exist then, or are shared storage."""
        volumes = volumes_written_by((*self._specs({}), *self._specs(choice.goals)))
        restored = {source.volume for source in choice.sources}
        paths = [one.path for one in volumes.values() if one.id in restored and one.path]
        others = (one for one in volumes.values() if not (one.path and any(is_inside(one.path, at) for at in paths)))
        return tuple(sorted(one.id for one in others if one.id not in restored))

    def _missing_error(self, missing: Sequence[str], at_ms: WallMs, *, has_others: bool) -> NotFoundError:
        project, group = self._project, self._state.failover.get(self._project)
        deletion = None if group is None else group.recent_deletion(self._finder.clock.wall())
        hint = f"`orca restore {project} --list` and `orca backup ls` show what there is"
        if deletion is not None and deletion.at_ms < at_ms:
            hint = f"volumes were deleted before then; `--at {exact_time(deletion.at_ms)}` selects their last data"
        elif any(volume not in self._state.volumes for volume in missing):
            hint += "; a volume that was removed can get a backup only after a deploy has created it again"
        elif advice := protection_advice(self._state, project, missing):
            hint = advice
        if has_others and not self._request.volume:
            hint += f"; to restore only the other volumes, add {' '.join(f'--skip {volume}' for volume in missing)}"
        if self._request.backup:
            return NotFoundError(f"backup {self._request.backup} cannot restore {', '.join(missing)}", hint=hint)
        return NotFoundError(
            f"no snapshot or backup of {', '.join(missing)} is from {format_time(at_ms)} or earlier", hint=hint
        )

    def _replaced(self) -> list[ReplacedData]:
        restore, now_ms = self._state.restores.get(self._project), self._finder.clock.wall()
        return [] if restore is None else [data for data in restore.replaced if now_ms < data.until_ms]


def _mismatch(sources: Sequence[VolumeSource]) -> list[str]:
    instants = [source.at_ms for source in sources]
    if (spread_ms := max(instants, default=0) - min(instants, default=0)) < 1000:
        return []
    warning = (
        f"the volumes return to instants {format_duration(spread_ms // 1000)} apart, so rows and files may not match"
    )
    has_snapshot = any(source.kind is SourceKind.SNAPSHOT for source in sources)
    return [warning + "; `--from snapshots` gives all in the pool the same" * has_snapshot]


def _checked_revisions(state: ClusterState, goals: Goals) -> list[RevisionRecord]:
    try:
        return revisions_for_goals(state, goals)
    except CommandRejected as refusal:
        message = f"the release of that time cannot run: {refusal.message}; nothing was changed"
        raise ConflictError(message, hint=f"resolve that and try again, or {KEEP_RELEASE}") from None
