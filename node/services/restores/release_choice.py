"""Find the revisions that a project ran at an earlier time. No I/O."""

from collections.abc import Sequence
from itertools import pairwise

from consensus.state.records import RevisionRecord, ServiceRecord
from consensus.state.releases import release_number
from consensus.state.restore_records import ProjectRestore, ServiceGoal
from orca.errors import ConflictError, NotFoundError
from orca.model.ids import ServiceId, SpecRevision, display_name
from orca.model.units import WallMs

KEEP_RELEASE = "to restore only the data, under the present code, add --keep-release"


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
    """Return the number of the last release up to `at_ms`; 0 if that is unknown."""
    earlier = (revision for record in services for revision in record.revisions if revision.at_ms <= at_ms)
    return max(map(release_number, earlier), default=0)


def goals_at(
    services: Sequence[ServiceRecord], restore: ProjectRestore | None, at_ms: WallMs
) -> dict[ServiceId, ServiceGoal]:
    """Return the goals of the services whose code has changed since `at_ms`. Raises ConflictError.

    One that did not run then is stopped. One that a user has stopped stays so, unlike one that a restore has stopped.
    Nothing is known of the code of a project that has been removed and deployed again.
    """
    if all(record.created_at_ms > at_ms for record in services):
        return {}
    goals, interrupted = {}, set() if restore is None else _stopped_by_restores(restore, at_ms)
    for record in services:
        if (number := _revision_at(record, at_ms)) is None:
            goals[record.id] = ServiceGoal(revision=record.current.revision, is_running=False)
        elif (revision := record.find(number)) is None:
            raise ConflictError(f"the revision that {display_name(record.id)} ran is no longer kept", hint=KEEP_RELEASE)
        elif _differs(revision, record.current):
            goals[record.id] = ServiceGoal(
                revision=number, is_running=not record.is_stopped or record.id in interrupted
            )
        elif record.is_stopped and record.id in interrupted:
            goals[record.id] = ServiceGoal(revision=record.current.revision, is_running=True)
    return goals


def _stopped_by_restores(restore: ProjectRestore, at_ms: WallMs) -> set[ServiceId]:
    earlier = [data.services for data in restore.replaced if data.at_ms > at_ms]
    earlier += [] if restore.phase.has_ended else [restore.before]
    return {service for goals in earlier for service, goal in goals.items() if goal.is_running}


def _revision_at(record: ServiceRecord, at_ms: WallMs) -> SpecRevision | None:
    """Restarts, new secrets and scaling are not undone. A revision that had failed by then did not count."""
    if record.created_at_ms > at_ms:
        return None
    if record.revisions[0].at_ms > at_ms:
        return SpecRevision(0)
    for before, after in pairwise(record.revisions):
        if after.at_ms > at_ms and (after.cause == "deploy" or "rollback" in after.cause.split()[:2]):
            if after.cause.startswith("automatic"):
                return after.revision
            return after.release.previous if after.cause == "deploy" and after.release else before.revision
    return record.current.revision


def _differs(earlier: RevisionRecord, present: RevisionRecord) -> bool:
    """Routes, placement and other settings that need no new replicas have nothing to do with the data."""
    return earlier.template.partition("+")[0] != present.template.partition("+")[0] or (
        earlier.spec.schedule != present.spec.schedule
    )
