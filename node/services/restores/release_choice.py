"""Find the services and the revisions that a project ran at an earlier time. No I/O."""

from collections.abc import Collection, Sequence
from typing import Final

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.restores.former_services import find_revision, former_revisions, former_services_of
from consensus.state.queries.secrets.pins import pins_of, replica_pins
from consensus.state.queries.services.releases import release_number, services_of
from consensus.state.queries.volumes.writers import added_writers
from consensus.state.records.restores import FormerService, ReplacedData, ServiceGoal
from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.errors import ConflictError, NotFoundError
from orca.model.ids import ProjectName, ServiceId, display_name
from orca.model.units import WallMs

TO_A_TIME: Final = "restore to a time instead"
KEEP_RELEASE: Final = "deploy the earlier code first, and then restore only the data with --keep-release"
type Goals = dict[ServiceId, ServiceGoal]


class ReleaseHistory:
    """The revisions of one project's present and removed services.

    With `keeps_secrets`, the goals that it returns leave rotated secrets at their present values.
    """

    def __init__(self, state: ClusterState, project: ProjectName, *, keeps_secrets: bool = False) -> None:
        self._state = state
        self._project = project
        self._services = {record.id: record for record in services_of(state, project)}
        self._former = former_services_of(state, project)
        self._returns_secrets = not keeps_secrets
        self.revisions = former_revisions(state, project)
        for record in self._services.values():
            self.revisions += record.revisions

    def last_deploy(self) -> int:
        """Return the last release that a deploy made, and not a rollback or a restore; 0 if none is on record."""
        numbers = [release_number(revision) for revision in self.revisions if revision.is_deploy]
        numbers += (former.release for former in self._former if former.revisions)
        return max(numbers, default=0)

    def began_at(self, release: int) -> WallMs:
        """Return when `release` was committed. Raises NotFoundError."""
        changes = [(release_number(revision), revision.at_ms) for revision in self.revisions]
        # A deploy that only removes services creates no revision.
        changes += ((former.release, former.removed_at_ms) for former in self._former if former.revisions)
        times = [at_ms for number, at_ms in changes if number == release]
        if release > 0 and times:
            return min(times)

        deploy = f"deploy {release}" if release else "the last deploy"
        numbers = sorted({number for number, _ in changes if number})
        known = ", ".join(map(str, numbers)) or "none"
        raise NotFoundError(f"{deploy} is not on record; these are: {known}", hint=TO_A_TIME)

    def release_at(self, at_ms: WallMs) -> int:
        """Return the number of the last release that ran at `at_ms`; 0 if that is unknown."""
        ran = self._ran_at(self._while_deployed(at_ms))
        return max(map(release_number, ran.values()), default=0)

    def goals_at(self, at_ms: WallMs, decided: Collection[ServiceId] = ()) -> Goals:
        """Return the goals of the services that have changed since `at_ms`, except for those that are `decided`.

        One that did not run then is stopped, and one that was removed returns. One that a user has stopped stays so,
        unlike one that a restore has stopped. Raises ConflictError if a revision of that time is no longer kept.
        """
        at_ms = self._while_deployed(at_ms)
        ran = self._ran_at(at_ms)
        self._check_kept(at_ms, known={*ran, *decided})
        interrupted = self._stopped_by_restores(at_ms)

        goals: Goals = {}
        for record in self._services.values():
            is_running = not record.is_stopped or record.id in interrupted
            revision = ran.get(record.id)
            if revision is None and ran:  # the service is newer than the data
                goals[record.id] = ServiceGoal(revision=record.current.revision, is_running=False)
            elif revision is not None and self._has_changed(record, revision, ran.values()):
                goals[record.id] = self._goal(revision, is_running=is_running)
            elif record.is_stopped and is_running:  # only a restore has stopped it
                goals[record.id] = ServiceGoal(revision=record.current.revision, is_running=True)

        # The services that were removed since return.
        for former in self._former_at(at_ms):
            if former.id in ran and former.id not in self._services:
                was_stopped = former.stopped_at_ms is not None and former.stopped_at_ms <= at_ms
                goals[former.id] = self._goal(ran[former.id], is_running=not was_stopped)

        goals = {service: goal for service, goal in goals.items() if service not in decided}
        return self._without_replaced_writers(goals, newer=self._services.keys() - ran.keys())

    def goals_for_undo(self, replaced: ReplacedData) -> Goals:
        """Return the goals that undo a restore, and whatever was deployed or removed after it. Raises ConflictError."""
        untouched = {record.id for record in self._services.values() if record.current.at_ms < replaced.at_ms}
        goals = self.goals_at(replaced.at_ms, decided=untouched.union(replaced.services))
        for service, goal in replaced.services.items():
            if goal.is_removed and service not in self._services:
                continue
            goals[service] = replace(goal, has_earlier_secrets=self._returns_secrets and not goal.is_removed)

        newer = {record.id for record in self._services.values() if record.created_at_ms > replaced.at_ms}
        return self._without_replaced_writers(goals, newer=newer.difference(replaced.services))

    def _goal(self, revision: RevisionRecord, *, is_running: bool) -> ServiceGoal:
        return ServiceGoal(revision=revision.revision, is_running=is_running, has_earlier_secrets=self._returns_secrets)

    def _while_deployed(self, at_ms: WallMs) -> WallMs:
        """Return `at_ms`, or the last moment before it with any service. The data of a removed project is of then."""
        if self._former_at(at_ms) or any(record.created_at_ms <= at_ms for record in self._services.values()):
            return at_ms
        removals = (WallMs(former.removed_at_ms - 1) for former in self._former if former.removed_at_ms <= at_ms)
        return max(removals, default=at_ms)

    def _former_at(self, at_ms: WallMs) -> list[FormerService]:
        """Return the removed services that existed at `at_ms`."""
        return [former for former in self._former if former.created_at_ms <= at_ms < former.removed_at_ms]

    def _services_at(self, at_ms: WallMs) -> list[ServiceRecord | FormerService]:
        present = [record for record in self._services.values() if record.created_at_ms <= at_ms]
        return [*self._former_at(at_ms), *present]

    def _ran_at(self, at_ms: WallMs) -> dict[ServiceId, RevisionRecord]:
        """Return the revision that each service ran at `at_ms`, for those that ran one that is still kept."""
        existing = self._services_at(at_ms)
        ran = {}
        for service in existing:
            revision = _revision_at(service.revisions, at_ms)
            if revision is not None:
                ran[service.id] = revision
        if self._services and not ran:
            return ran

        # During a project's first rollout there is no earlier code, so even an unfinished revision counts.
        first_deploy_ms = min((service.created_at_ms for service in existing), default=at_ms)
        if all(revision.at_ms == first_deploy_ms for revision in ran.values()):
            for service in existing:
                if service.revisions and service.revisions[0].at_ms == first_deploy_ms:
                    ran.setdefault(service.id, service.revisions[0])
        return ran

    def _check_kept(self, at_ms: WallMs, known: Collection[ServiceId]) -> None:
        """Raise ConflictError if a service may have run at `at_ms`, but it is not `known` with which revision."""
        for service in self._services_at(at_ms):
            has_first_revision = bool(service.revisions) and service.revisions[0].at_ms == service.created_at_ms
            if service.id not in known and not has_first_revision:
                message = f"the revision that {display_name(service.id)} ran is no longer kept"
                raise ConflictError(message, hint=KEEP_RELEASE)

        # Before schema 5, a removed service left only its name in the last release.
        last = self._state.releases.get(self._project)
        if last is None:
            return
        lost = sorted(set(last.removed).difference(former.id for former in self._former))
        began = [revision.at_ms for revision in self.revisions if release_number(revision) == last.number]
        if lost and (not began or at_ms < min(began)):
            names = ", ".join(map(display_name, lost))
            raise ConflictError(
                f"deploy {last.number} removed {names}, of which no revision is kept", hint=KEEP_RELEASE
            )

    def _has_changed(self, record: ServiceRecord, earlier: RevisionRecord, ran: Collection[RevisionRecord]) -> bool:
        """Return whether a service must go back. Restarts and scaling have nothing to do with the data."""
        present = record.current
        # A restart or a new secret only adds a suffix to the template.
        if earlier.template.partition("+")[0] != present.template.partition("+")[0]:
            return True
        if earlier.spec.schedule != present.spec.schedule or earlier.spec.depends_on != present.spec.depends_on:
            return True

        # A database returns to its earlier password along with its data.
        if self._returns_secrets:
            earlier_pins = replica_pins(earlier.spec, pins_of(self._state, earlier) | earlier.rotated_secrets)
            if earlier_pins != replica_pins(present.spec, pins_of(self._state, present)):
                return True

        # A route that has moved between services must move back, or a stopped service could be left with it.
        changed = {route.claim for route in earlier.spec.routes} ^ {route.claim for route in present.spec.routes}
        current = [service.current for service in self._services.values()]
        for other in (*ran, *current):
            if other.spec.id != record.id and any(route.claim in changed for route in other.spec.routes):
                return True
        return False

    def _without_replaced_writers(self, goals: Goals, newer: Collection[ServiceId]) -> Goals:
        """Remove the `newer` services that have taken over the files of a returning one, as after a rename.

        If they were only stopped, `orca start` would put two servers on the same files.
        """
        returning = []
        for service, goal in goals.items():
            kept = find_revision(self._state, service, goal.revision)
            if kept is not None and service not in newer and not goal.is_removed:
                returning.append(kept.revision.spec)

        successors = {writer.existing.spec.id for writer in added_writers(self._state, returning)}
        removed = successors.intersection(newer, goals)
        return goals | {service: replace(goals[service], is_removed=True) for service in sorted(removed)}

    def _stopped_by_restores(self, at_ms: WallMs) -> set[ServiceId]:
        """Return the services that were running before any restore that began after `at_ms`, or has yet to end."""
        restore = self._state.restores.get(self._project)
        if restore is None:
            return set()
        before_restores = [data.services for data in restore.replaced if data.at_ms > at_ms]
        if not restore.phase.has_ended:
            before_restores.append(restore.before)

        running: set[ServiceId] = set()
        for goals in before_restores:
            running.update(service for service, goal in goals.items() if goal.is_running)
        return running


def _revision_at(revisions: Sequence[RevisionRecord], at_ms: WallMs) -> RevisionRecord | None:
    """Return the revision that fits the data of `at_ms`; None if there is none."""
    for revision in reversed(revisions):
        if revision.at_ms > at_ms:
            continue
        if revision.release is None or revision.is_rollback:
            return revision
        # A deploy counts only from the end of its rollout. Until then, its migration may not have run.
        completed_at_ms = revision.release.completed_at_ms
        if completed_at_ms is not None and completed_at_ms <= at_ms:
            return revision
    return None
