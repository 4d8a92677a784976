"""Choose the data and the code that a restore of a project returns to."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.handlers.restores.goals import revisions_for_goals
from consensus.state.handlers.restores.phases import restore_conflict
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.queries.backups import running_restore
from consensus.state.queries.restores.former_services import find_revision
from consensus.state.queries.services.releases import services_of
from consensus.state.queries.volumes.groups import is_inside
from consensus.state.queries.volumes.locations import slots_of
from consensus.state.records.failover import FailoverGroup
from consensus.state.records.restores import ReplacedData
from consensus.state.records.services import RevisionRecord
from node.app_data.backups.repository.stored_volumes import WantedVolume
from node.app_data.history.rpc import FindSnapshot, FoundSnapshot
from node.app_data.restores.backup_choice import sources_in_backup, time_of_backup
from node.app_data.restores.sources import SNAPSHOTS, SourceFinder, volumes_to_restore, volumes_written_by
from node.core.state.plan_digests import plan_digest
from node.services.restores.plan_review import review_goals, service_returns
from node.services.restores.release_choice import KEEP_RELEASE, TO_A_TIME, Goals, ReleaseHistory
from node.services.restores.views import label_of, replaced_data
from node.services.restores.volume_scope import data_to_undo, full_volume_id, scoped_request
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from orca.messages.times import exact_time, format_time
from orca.model.failover.views import HISTORY_SETTING
from orca.model.ids import ProjectName
from orca.model.restores.views import RestorePlan, RestoreRequest, SourceKind, VolumeSource
from orca.model.spec.service import ServiceSpec
from orca.model.units import WallMs, format_duration
from orca.model.volumes.storage import pinned_volumes

CLOCK_SKEW_MS: Final = 5_000


class _Choice(NamedTuple):
    """The data and the code of one time, at which `release` was running."""

    at_ms: WallMs
    sources: tuple[VolumeSource, ...]
    goals: Goals
    release: int
    warnings: tuple[str, ...] = ()


class RestorePlanner:
    """Plans one request, on a state that is up to date."""

    def __init__(self, finder: SourceFinder, project: ProjectName, request: RestoreRequest) -> None:
        state = finder.state()
        self._finder = finder
        self._state = state
        self._project = project
        self._request = scoped_request(state, project, request, self._replaced_data())
        self._services = services_of(state, project)
        self._history = ReleaseHistory(state, project, keeps_secrets=request.keeps_secrets)
        self._present_release = state.releases[project].number if project in state.releases else 0
        self._skipped = frozenset(full_volume_id(project, name) for name in self._request.skip)

    async def plan(self) -> tuple[RestorePlan, Goals, list[RevisionRecord]]:
        """Return the plan, the services' goals, and the revisions that those deploy again. Raises OrcaError."""
        state = self._state
        project = self._project
        known = volumes_written_by(revision.spec for revision in self._history.revisions)
        if reason := restore_conflict(state, project, sorted(known)):
            raise ConflictError(reason)
        # After a typing error, the restore would replace the very volume that the user meant to keep.
        if unknown := sorted(self._skipped - known.keys() - state.volumes.keys()):
            names = ", ".join(sorted(known)) or "none"
            raise NotFoundError(f"{project} has no volume {unknown[0][:120]!r}; it has: {names}")

        if self._request.is_undo:
            choice = await self._choose_for_undo()
        else:
            choice = await self._choose_for_time()
        if not (self._services or choice.goals):
            raise ConflictError(f"{project} has no services that could run on the data of then", hint=KEEP_RELEASE)
        if not choice.sources:
            raise InvalidRequestError(f"{project} has no volume to restore")

        revisions = _checked_revisions(state, choice.goals)
        plan = RestorePlan(
            project=project,
            at_ms=choice.at_ms,
            sources=choice.sources,
            labels={source.key: label_of(state, source) for source in choice.sources},
            skipped=self._unchanged_volumes(choice),
            release=choice.release,
            present_release=self._present_release,
            volume=self._request.volume,
            services=tuple(service_returns(state, choice.goals, revisions)),
            warnings=(*choice.warnings, *review_goals(state, choice.goals, revisions)),
            digest=_digest(choice, self._present_release),
        )
        return plan, choice.goals, revisions

    def starting_specs(self, goals: Goals, revisions: Sequence[RevisionRecord]) -> list[ServiceSpec]:
        """Return the specs that run after the restore, except for those that run now and so have what they need."""
        specs = {record.id: record.spec for record in self._services if record.is_stopped}
        specs |= {revision.spec.id: revision.spec for revision in revisions}
        return [spec for service, spec in specs.items() if service in goals and goals[service].is_running]

    # Going back to a time, a deploy or a backup.

    async def _choose_for_time(self) -> _Choice:
        """Choose the latest data from before the requested time, and the code that ran when that data was written."""
        backup = None
        before_release = 0
        if self._request.backup:
            backup = await self._finder.repository.named(self._request.backup)
            at_ms = time_of_backup(backup, self._project)
        else:
            at_ms, before_release = self._requested_time()

        wanted = self._wanted_volumes(at_ms)
        warnings: tuple[str, ...] = ()
        if backup is None:
            best, warnings = await self._search(wanted, at_ms, before_release)
        else:  # only a snapshot brings back a volume that was removed
            best = sources_in_backup(backup, [volume for volume in wanted if volume.volume in self._state.volumes])
        sources = tuple(best[volume.key] for volume in wanted if volume.key in best)

        # The data may be older than was asked for. Code that was deployed in between might not be able to read it.
        code_at_ms = at_ms if before_release else max((source.at_ms for source in sources), default=at_ms)
        goals = self._goals_at(code_at_ms)

        # A volume needs no source if that code does not write to it: it may not have existed yet.
        missing = {volume.volume for volume in wanted if volume.key not in best}
        if sources:
            missing &= volumes_written_by(self._specs_after(goals)).keys()
        missing |= self._removed_volumes(goals) - {source.volume for source in sources}
        if missing:
            raise self._missing_error(sorted(missing), at_ms, has_others=bool(sources))

        warnings += _mismatch_warnings(sources)
        return _Choice(at_ms, sources, goals, self._history.release_at(code_at_ms), warnings)

    def _requested_time(self) -> tuple[WallMs, int]:
        """Return the requested time, and the release that began just after it if that was asked for."""
        at_ms = self._request.at_ms
        if at_ms is None:
            release = self._request.before_release or self._history.last_deploy()
            return WallMs(self._history.began_at(release) - 1), release

        now_ms = self._finder.clock.wall()
        if not 0 <= at_ms <= now_ms + CLOCK_SKEW_MS:
            raise InvalidRequestError(f"that time has yet to come; the cluster's time is {format_time(now_ms)}")
        return at_ms, 0

    def _wanted_volumes(self, at_ms: WallMs) -> list[WantedVolume]:
        """Return the volumes of the present code and of that at `at_ms`, except for those that are skipped."""
        goals = self._goals_at(at_ms)
        wanted = volumes_to_restore(self._state, self._project, self._specs_after(goals))
        wanted += (WantedVolume(name, name, item="1") for name in sorted(self._removed_volumes(goals)))
        return [volume for volume in wanted if volume.volume not in self._skipped]

    async def _search(
        self, wanted: Sequence[WantedVolume], at_ms: WallMs, release: int
    ) -> tuple[dict[str, VolumeSource], tuple[str, ...]]:
        """Return the best sources by key, and warnings about what could not be searched."""
        only = self._request.source
        found = await self._finder.find(self._project, wanted, at_ms, release=release, only=only)
        best = {source.key: source for source in found.sources}

        # The data that earlier restores have stored in the repository is in no backup, but may be the latest.
        for replaced in self._replaced_data():
            for source in replaced.sources:
                is_usable = source.kind is not SourceKind.SNAPSHOT and only != SNAPSHOTS and source.at_ms <= at_ms
                if is_usable and (source.key not in best or best[source.key].at_ms < source.at_ms):
                    best[source.key] = source
        return best, found.warnings

    def _goals_at(self, at_ms: WallMs) -> Goals:
        return {} if self._request.keeps_release else self._history.goals_at(at_ms)

    # Undoing a restore.

    async def _choose_for_undo(self) -> _Choice:
        """Choose the data that the last restore replaced, and the code that ran before it."""
        project = self._project
        group = self._state.failover.get(project)
        if running_restore(self._state, project) is not None:
            raise ConflictError(f"the failed restore of {project} is still trying to put that data back")
        replaced = self._replaced_data()
        if not replaced:
            raise NotFoundError(f"{project} has no restore of the last 7 days to undo", hint=TO_A_TIME)
        last = data_to_undo(replaced, self._request.volume)
        if not last.sources:
            raise NotFoundError(f"the last restore of {project} replaced only empty or lost volumes")

        sources = tuple(source for source in last.sources if source.volume not in self._skipped)
        goals = {} if self._request.keeps_release else self._history.goals_for_undo(last)
        missing = self._removed_volumes(goals) - {source.volume for source in sources}

        pooled = next((source for source in sources if source.snapshot), None)
        if pooled is not None:
            snapshot = await self._require_snapshot(group, pooled)
            # The restore left these as they were, so its snapshot has them although it does not list them.
            returning = sorted(volume for volume in missing if volume.partition("/")[2] in snapshot.entries)
            sources += tuple(replace(pooled, volume=volume, origin=volume, node=None) for volume in returning)
            missing.difference_update(returning)
        if missing:
            raise self._missing_error(sorted(missing), last.at_ms, has_others=bool(sources))
        return _Choice(last.at_ms, sources, goals, self._history.release_at(last.at_ms), self._undo_warnings(last))

    def _undo_warnings(self, undone: ReplacedData) -> tuple[str, ...]:
        if self._state.restores[self._project].is_last_to_replace:
            return ()
        earlier = f"the {'update' if undone.is_checkpoint else 'restore'} of {format_time(undone.at_ms)}"
        return (f"the last attempt changed nothing, so this undoes {earlier}, and replaces all that was written since",)

    async def _require_snapshot(self, group: FailoverGroup | None, source: VolumeSource) -> FoundSnapshot:
        """Return the snapshot of `source`. Raises NotFoundError if the present owner lacks it."""
        found = None
        if group is not None and group.id == source.group:
            found = await self._finder.ask_owner(group, FindSnapshot(group=source.group, snapshot=source.snapshot))
        if found is None:
            raise NotFoundError(
                f"the owner of {self._project} does not have the snapshot from before that restore",
                hint=f"a former owner may have it; `orca restore {self._project} --list` shows those of this one",
            )
        return found

    def _replaced_data(self) -> list[ReplacedData]:
        return replaced_data(self._state, self._project, self._finder.clock.wall())

    # The consequences of a choice.

    def _specs_after(self, goals: Goals) -> Iterator[ServiceSpec]:
        """Yield the specs that the services have after the restore, except for those that did not run at that time."""
        yield from (record.spec for record in self._services if record.id not in goals)
        for service, goal in goals.items():
            kept = find_revision(self._state, service, goal.revision)
            if kept is None or goal.is_removed:
                continue
            record = self._state.services.get(service)
            is_only_stopped = not goal.is_running and record is not None and kept.revision is record.current
            if not is_only_stopped:
                yield kept.revision.spec

    def _removed_volumes(self, goals: Goals) -> set[str]:
        """Return the volumes that the earlier code wrote to and that were removed, except for those that are skipped.

        Each needs a source, or that code would start on an empty volume.
        """
        written: set[str] = set()
        for spec in self._specs_after(goals):
            if spec.replicas and spec.schedule is None and not spec.is_global:
                for slot in slots_of(spec):
                    written.update(volume.id for volume in pinned_volumes(spec, slot))
        present = volumes_written_by(record.spec for record in self._services)
        return written - present.keys() - self._state.volumes.keys() - self._skipped

    def _unchanged_volumes(self, choice: _Choice) -> tuple[str, ...]:
        """Return the volumes that keep their data: they were skipped, did not exist then, or are shared storage."""
        volumes = volumes_written_by((*self._specs_after({}), *self._specs_after(choice.goals))).values()
        restored = {source.volume for source in choice.sources}
        restored_paths = [volume.path for volume in volumes if volume.id in restored]
        restored |= {volume.id for volume in volumes if any(is_inside(volume.path, path) for path in restored_paths)}
        return tuple(sorted(volume.id for volume in volumes if volume.id not in restored))

    def _missing_error(self, missing: Sequence[str], at_ms: WallMs, *, has_others: bool) -> NotFoundError:
        """Return the error for volumes that have no source, with the most useful hint."""
        project = self._project
        group = self._state.failover.get(project)
        deletion = None if group is None else group.recent_deletion(self._finder.clock.wall())

        hint = f"`orca restore {project} --list` and `orca backup ls` show what there is"
        if deletion is not None and deletion.at_ms < at_ms:
            command = f"orca restore {project} --at {exact_time(deletion.at_ms)}"
            hint = f"volumes were deleted before then; `{command}` selects their last data"
        elif any(volume not in self._state.volumes for volume in missing):
            hint += "; a volume that was removed can get a backup only after a deploy has created it again"
        elif advice := _protection_advice(self._state, project, missing):
            hint = advice
        if has_others and not self._request.volume:
            flags = " ".join(f"--skip {volume}" for volume in missing)
            hint += f"; to restore only the other volumes, add {flags}"

        names = ", ".join(missing)
        if self._request.backup:
            return NotFoundError(f"backup {self._request.backup} cannot restore {names}", hint=hint)
        return NotFoundError(f"no snapshot or backup of {names} is from {format_time(at_ms)} or earlier", hint=hint)


def _protection_advice(state: ClusterState, project: ProjectName, volumes: Sequence[str]) -> str:
    """Return how to protect `volumes` from now on; empty if they already have snapshots or backups."""
    group = state.failover.get(project)
    if group is not None and group.keeps_history and (group.deletion or group.volume_ids.issuperset(volumes)):
        return ""
    repository = state.known_backups.repository
    if repository is not None and {item.volume for item in repository.status.copies}.issuperset(volumes):
        return ""

    if repository is None:
        backups = "set up backups with `orca backup repository URL`"
    else:
        backups = "run `orca backup now`, which also names the volumes that it leaves out"
    if group is not None and group.keeps_history:
        return f"to be able to go back in future, {backups}"
    return f"to be able to go back in future, add {HISTORY_SETTING} to the Compose file and deploy it, or {backups}"


def _mismatch_warnings(sources: Sequence[VolumeSource]) -> tuple[str, ...]:
    """Return a warning if the sources are a second or more apart."""
    instants = [source.at_ms for source in sources]
    spread_s = (max(instants, default=0) - min(instants, default=0)) // 1000
    if not spread_s:
        return ()
    warning = f"the volumes return to instants {format_duration(spread_s)} apart, so rows and files may not match"
    if any(source.kind is SourceKind.SNAPSHOT for source in sources):
        warning += "; `--from snapshots` gives all in the pool the same"
    return (warning,)


def _digest(choice: _Choice, present_release: int) -> str:
    """Return a digest of what the restore does, so that it can be rejected if it differs from the confirmed plan."""
    # The ID of a snapshot says what data it has. The time that is shown for it may differ between two searches.
    sources = [replace(source, at_ms=WallMs(0)) if source.snapshot else source for source in choice.sources]
    return plan_digest(sources, choice.goals, present_release)


def _checked_revisions(state: ClusterState, goals: Goals) -> list[RevisionRecord]:
    """Return the revisions that `goals` deploy again. Raises ConflictError if the state would reject them."""
    try:
        return revisions_for_goals(state, goals)
    except CommandRejected as rejection:
        message = f"the release of that time cannot run: {rejection.message}; nothing was changed"
        raise ConflictError(message, hint=f"resolve that and try again, or {KEEP_RELEASE}") from None
