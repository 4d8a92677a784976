"""Find the revisions that a project ran at an earlier time. No I/O."""

from collections.abc import Sequence

from consensus.state.records import RevisionRecord, ServiceRecord
from consensus.state.releases import release_number
from consensus.state.restore_records import ProjectRestore, ServiceGoal
from orca.errors import ConflictError, NotFoundError
from orca.model.ids import ServiceId, display_name
from orca.model.units import WallMs

KEEP_RELEASE = "deploy the earlier code first, and then restore only the data with --keep-release"


def last_deploy(services: Sequence[ServiceRecord]) -> int:
    """Return the last release that a deploy made, and not a rollback or a restore; 0 if none is on record."""
    deployed = (revision for record in services for revision in record.revisions if revision.cause == "deploy")
    return max(map(release_number, deployed), default=0)


def release_began_at(services: Sequence[ServiceRecord], release: int) -> WallMs:
    """Return when `release` was committed. Raises NotFoundError."""
    revisions = [revision for record in services for revision in record.revisions]
    if not (times := [revision.at_ms for revision in revisions if release_number(revision) == release > 0]):
        known = ", ".join(map(str, sorted({*map(release_number, revisions)} - {0}))) or "none"
        raise NotFoundError(
            f"{f'deploy {release}' if release else 'the last deploy'} is not on record; these are: {known}",
            hint="use --at TIME",
        )
    return min(times)


def release_at(services: Sequence[ServiceRecord], at_ms: WallMs) -> int:
    """Return the number of the last release that ran at `at_ms`; 0 if that is unknown."""
    return max(map(release_number, filter(None, (_revision_at(record, at_ms) for record in services))), default=0)


def goals_at(
    services: Sequence[ServiceRecord], restore: ProjectRestore | None, at_ms: WallMs
) -> dict[ServiceId, ServiceGoal]:
    """Return the goals of the services whose code has changed since `at_ms`. Raises ConflictError.

    One that did not run then is stopped. One that a user has stopped stays so, unlike one that a restore has stopped.
    Nothing is known of the code of a project that has been removed and deployed again.
    """
    ran = {record.id: _revision_at(record, at_ms) for record in services}
    goals, interrupted = {}, set() if restore is None else _stopped_by_restores(restore, at_ms)
    for record in services:
        is_running, first = not record.is_stopped or record.id in interrupted, record.revisions[0]
        if (
            (revision := ran[record.id]) is None
            and record.created_at_ms <= at_ms
            and first.at_ms != record.created_at_ms
        ):
            raise ConflictError(f"the revision that {display_name(record.id)} ran is no longer kept", hint=KEEP_RELEASE)
        if revision is None and any(ran.values()):
            goals[record.id] = ServiceGoal(revision=record.current.revision, is_running=False)
        elif revision is not None and _differs(revision, record.current):
            goals[record.id] = ServiceGoal(revision=revision.revision, is_running=is_running)
        elif record.is_stopped and is_running:
            goals[record.id] = ServiceGoal(revision=record.current.revision, is_running=True)
    return goals


def _stopped_by_restores(restore: ProjectRestore, at_ms: WallMs) -> set[ServiceId]:
    earlier = [data.services for data in restore.replaced if data.at_ms > at_ms]
    earlier += [] if restore.phase.has_ended else [restore.before]
    return {service for goals in earlier for service, goal in goals.items() if goal.is_running}


def _revision_at(record: ServiceRecord, at_ms: WallMs) -> RevisionRecord | None:
    """A deploy counts from the end of its rollout, because its migration may come at any time before that."""

    def counts(revision: RevisionRecord) -> bool:
        if revision.release is None or "rollback" in revision.cause.split()[:2]:
            return True
        return revision.release.completed_at_ms is not None and revision.release.completed_at_ms <= at_ms

    return next((one for one in reversed(record.revisions) if one.at_ms <= at_ms and counts(one)), None)


def _differs(earlier: RevisionRecord, present: RevisionRecord) -> bool:
    """Restarts, new secrets, scaling, routes and other such settings have nothing to do with the data."""
    return earlier.template.partition("+")[0] != present.template.partition("+")[0] or (
        earlier.spec.schedule != present.spec.schedule
    )
