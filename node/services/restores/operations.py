"""Plan, begin, cancel and describe the restores of projects."""

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from consensus.driver import ReplicaDriver
from consensus.state.cluster import ClusterState
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData, RestoreProject
from consensus.state.handlers.restores import restore_conflict
from consensus.state.handlers.results_and_validation import CommandRejected
from consensus.state.handlers.rollbacks import revisions_for_goals
from consensus.state.records import RevisionRecord
from consensus.state.releases import services_of
from consensus.state.restore_records import ReplacedData, ServiceGoal
from node.app_data.failover.history_rpc import FindSnapshot, ListSnapshots
from node.app_data.restores.repository_sources import WantedVolume
from node.app_data.restores.sources import SAME_INSTANT_MS, SNAPSHOTS, SourceFinder, volumes_to_restore
from node.cluster.replication.wait_for_schema import wait_for_schema
from node.core.proposer import Proposer
from node.services.restores.release_choice import KEEP_RELEASE, goals_at, last_deploy, release_at, release_began_at
from node.services.restores.views import label_of, restore_points, restore_reply
from orca.backup_times import format_time
from orca.errors import ConflictError, InvalidRequestError, NotFoundError, UpgradePendingError
from orca.model._restore import RestorePlan, RestoreReply, RestoreRequest, ServiceReturn, SourceKind, VolumeSource
from orca.model.ids import ProjectName, RequestId, ServiceId
from orca.model.roles_and_ca_states import Author
from orca.model.units import WallMs, format_duration

CLOCK_SKEW_MS: Final = 5_000


class _Choice(NamedTuple):
    at_ms: WallMs
    sources: tuple[VolumeSource, ...]
    goals: dict[ServiceId, ServiceGoal]
    release: int
    warnings: tuple[str, ...] = ()


@dataclass(frozen=True, kw_only=True)
class RestoreOperations:
    """`check_revisions` rejects earlier revisions that the author may not run. Methods raise OrcaError."""

    replica: ReplicaDriver
    proposer: Proposer
    sources: SourceFinder
    check_revisions: Callable[[Sequence[RevisionRecord], Author], None]

    async def show(self, project: ProjectName, *, with_snapshots: bool = False) -> RestoreReply:
        """Return the project's latest restore."""
        state, now_ms = self.proposer.state, self.proposer.clock.wall()
        _require_project(state, project)
        reply, group = restore_reply(state, project, now_ms), state.failover.get(project)
        if not with_snapshots:
            return reply
        history = None
        if group is not None and group.volumes:
            history = (await self.sources.history.call(group.owner, ListSnapshots(group=group.id))).history
        return replace(reply, snapshots=restore_points(state, project, history, now_ms))

    async def plan(self, project: ProjectName, request: RestoreRequest, by: Author) -> RestorePlan:
        """Return what `restore` would do."""
        return (await self._plan(project, request, by))[0]

    async def restore(self, project: ProjectName, request: RestoreRequest, by: Author) -> RestoreReply:
        """Begin a restore. It goes on by itself."""
        if request.request_id is not None:
            await self.replica.read_barrier()
            if (known := self.proposer.state.restores.get(project)) is not None and known.id == request.request_id:
                return await self.show(project)
        plan, goals = await self._plan(project, request, by)
        if request.plan not in {"", plan.digest}:
            raise ConflictError("the restore would no longer do what its plan showed; nothing was changed")
        stamp = self.proposer.stamp(by, request.request_id)
        await self.proposer.commit(
            RestoreProject(**stamp, project=project, sources=plan.sources, goals=goals, release=plan.present_release)
        )
        return await self.show(project)

    async def cancel(self, project: ProjectName, request_id: RequestId | None, by: Author) -> RestoreReply:
        """End the running restore with the data from before it."""
        await self._check_upgraded()
        await self.proposer.commit(CancelRestore(**self.proposer.stamp(by, request_id), project=project))
        return await self.show(project)

    async def forget(self, project: ProjectName, request_id: RequestId | None, by: Author) -> RestoreReply:
        """Give up the data that restores have replaced."""
        await self._check_upgraded()
        await self.proposer.commit(ForgetReplacedData(**self.proposer.stamp(by, request_id), project=project))
        return restore_reply(self.proposer.state, project, self.proposer.clock.wall())

    async def _check_upgraded(self) -> None:
        if lag := await wait_for_schema(self.replica, RestoreProject.since):
            raise UpgradePendingError(
                f"a whole project can be restored when every node is upgraded; {lag}",
                hint="restore its volumes with `orca backup restore --volume`",
            )

    async def _plan(
        self, project: ProjectName, request: RestoreRequest, by: Author
    ) -> tuple[RestorePlan, dict[ServiceId, ServiceGoal]]:
        if (request.at_ms is not None) + (request.before_release is not None) + request.is_undo != 1:
            raise InvalidRequestError("name exactly one of a time, a deploy, or the undoing of the last restore")
        await self._check_upgraded()
        await self.replica.read_barrier()
        state = self.proposer.state
        _require_project(state, project)
        present = state.releases[project].number if project in state.releases else 0
        volumes = volumes_to_restore(state, project)
        if reason := restore_conflict(state, project, [one.volume for one in volumes]):
            raise ConflictError(reason)
        skipped = _skipped(project, request.skip, volumes)
        wanted = [one for one in volumes if one.volume not in skipped]
        choice = await (self._undo(project, skipped) if request.is_undo else self._at(project, request, wanted))
        if not choice.sources:
            raise InvalidRequestError(f"{project} has no volume to restore")
        goals = {} if request.keeps_release else choice.goals
        self.check_revisions(_checked_revisions(self.proposer.state, goals), by)
        decisive = [replace(source, at_ms=WallMs(0)) if source.snapshot else source for source in choice.sources]
        plan = RestorePlan(
            project=project,
            at_ms=choice.at_ms,
            sources=choice.sources,
            labels={source.key: label_of(state, source) for source in choice.sources},
            skipped=tuple(sorted({one.volume for one in volumes} - {source.volume for source in choice.sources})),
            release=choice.release,
            present_release=present,
            services=tuple(_service_return(state, service, goal) for service, goal in sorted(goals.items())),
            warnings=choice.warnings,
            digest=hashlib.sha256(msgspec.json.encode((decisive, goals, present), order="sorted")).hexdigest()[:16],
        )
        return plan, goals

    async def _at(self, project: ProjectName, request: RestoreRequest, wanted: Sequence[WantedVolume]) -> _Choice:
        state, now_ms, release = self.proposer.state, self.proposer.clock.wall(), 0
        services = services_of(state, project)
        if (at_ms := request.at_ms) is None:
            release = request.before_release or last_deploy(services)
            at_ms = WallMs(release_began_at(services, release) - 1)
        elif not 0 <= at_ms <= now_ms + CLOCK_SKEW_MS:
            raise InvalidRequestError(f"that time has yet to come; the cluster's time is {format_time(now_ms)}")
        found = await self.sources.find(project, wanted, at_ms, release=release, only=request.source)
        best = {source.key: source for source in found.sources}
        for source in (one for data in _replaced(state, project, now_ms) for one in data.sources):
            is_usable = source.kind is not SourceKind.SNAPSHOT and request.source != SNAPSHOTS and source.at_ms <= at_ms
            if is_usable and (source.key not in best or best[source.key].at_ms < source.at_ms):
                best[source.key] = source
        if missing := sorted({one.volume for one in wanted if one.key not in best}):
            raise _missing_error(project, missing, at_ms, has_others=len(missing) < len(wanted))
        sources = tuple(best[one.key] for one in wanted)
        code_at_ms = at_ms if release else max((source.at_ms for source in sources), default=at_ms)
        goals = {} if request.keeps_release else goals_at(services, state.restores.get(project), code_at_ms)
        return _Choice(at_ms, sources, goals, release_at(services, code_at_ms), (*found.warnings, *_mismatch(sources)))

    async def _undo(self, project: ProjectName, skipped: frozenset[str]) -> _Choice:
        state = self.proposer.state
        if not (replaced := _replaced(state, project, self.proposer.clock.wall())):
            raise NotFoundError(f"{project} has no restore of the last 7 days to undo", hint="use --at TIME")
        last, group = replaced[-1], state.failover.get(project)
        if not last.sources:
            raise NotFoundError(
                f"the last restore of {project} replaced only empty or lost volumes", hint="use --at TIME"
            )
        sources = tuple(source for source in last.sources if source.volume not in skipped)
        if (pooled := next((source for source in sources if source.snapshot), None)) is not None:
            query = FindSnapshot(group=pooled.group, snapshot=pooled.snapshot)
            if group is None or group.id != pooled.group or await self.sources.ask_owner(group, query) is None:
                raise NotFoundError(
                    f"the owner of {project} does not have the snapshot from before that restore",
                    hint=f"a former owner may have it; `orca restore {project} --list` shows those of this one",
                )
        return _Choice(last.at_ms, sources, last.services, release_at(services_of(state, project), last.at_ms))


def _mismatch(sources: Sequence[VolumeSource]) -> list[str]:
    instants = [source.at_ms for source in sources]
    if (spread_ms := max(instants, default=0) - min(instants, default=0)) < SAME_INSTANT_MS:
        return []
    warning = (
        f"the volumes return to instants {format_duration(spread_ms // 1000)} apart, so rows and files may not match"
    )
    has_snapshot = any(source.kind is SourceKind.SNAPSHOT for source in sources)
    return [warning + "; `--from snapshots` gives all in the pool the same" * has_snapshot]


def _require_project(state: ClusterState, project: ProjectName) -> None:
    if not services_of(state, project):
        raise NotFoundError(f"there is no project {project[:80]!r}", hint="if it was removed, deploy it first")


def _replaced(state: ClusterState, project: ProjectName, now_ms: WallMs) -> list[ReplacedData]:
    restore = state.restores.get(project)
    return [] if restore is None else [data for data in restore.replaced if now_ms < data.until_ms]


def _skipped(project: ProjectName, names: Sequence[str], volumes: Sequence[WantedVolume]) -> frozenset[str]:
    known = sorted({one.volume for one in volumes})
    skipped = frozenset(name if "/" in name else f"{project}/{name}" for name in names)
    if unknown := sorted(skipped.difference(known)):
        raise NotFoundError(f"{project} has no volume {unknown[0][:120]!r}; it has: {', '.join(known) or 'none'}")
    return skipped


def _missing_error(project: ProjectName, missing: Sequence[str], at_ms: WallMs, *, has_others: bool) -> NotFoundError:
    hint = f"`orca restore {project} --list` and `orca backup ls` show what there is"
    if has_others:
        hint += f"; to restore only the other volumes, add {' '.join(f'--skip {volume}' for volume in missing)}"
    return NotFoundError(
        f"no snapshot or backup of {', '.join(missing)} is from {format_time(at_ms)} or earlier", hint=hint
    )


def _checked_revisions(state: ClusterState, goals: dict[ServiceId, ServiceGoal]) -> list[RevisionRecord]:
    try:
        return revisions_for_goals(state, {name: goal for name, goal in goals.items() if name in state.services})
    except CommandRejected as refusal:
        raise ConflictError(f"cannot return to the code of that time: {refusal.message}", hint=KEEP_RELEASE) from None


def _service_return(state: ClusterState, service: ServiceId, goal: ServiceGoal) -> ServiceReturn:
    record = state.services.get(service)
    if record is None or (revision := record.find(goal.revision)) is None:
        return ServiceReturn(service=service, revision=None)
    if not goal.is_running and revision is record.current:
        return ServiceReturn(service=service, revision=None)
    return ServiceReturn(service=service, revision=goal.revision, at_ms=revision.at_ms)
