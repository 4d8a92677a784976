"""Queries about releases: the services that belong together, and what undoes a deploy.

A *release* is what one deploy, or one rollback of a whole project, changes in a project. Each revision that it creates
records the release's number and the revision that it replaces. A restart, a new secret or scaling keeps that record.

A service *follows* another if it runs the same code (image, module or build context), or depends on a service that
does. Followers wait for that service's pre-deploy job, and go back with it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from consensus.state.cluster import ClusterState
from consensus.state.records.services import RevisionRecord, ServiceRecord
from orca.model.alerts.remedies import CauseFix, RemedyAction
from orca.model.ids import ProjectName, ServiceId, ServiceName, SpecRevision, service_id
from orca.model.images.pins import pin_of
from orca.model.replicas.allocation import Phase
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import DEPLOY_JOB, is_healthy_on_completion, is_run
from orca.model.spec.service import ServiceSpec, WasmModule
from orca.model.volumes.storage import written_volumes

type Targets = dict[ServiceId, SpecRevision | None]
"""The revision to which each service returns, which may no longer be kept. None for a service that did not run."""


def services_of(state: ClusterState, project: ProjectName) -> list[ServiceRecord]:
    """Return the services of `project`, without runs."""
    return [record for record in state.service_table.of_projects(project) if not is_run(record.spec)]


def release_number(revision: RevisionRecord) -> int:
    """Return the number of the release that `revision` belongs to, or 0 if it predates them."""
    return 0 if revision.release is None else revision.release.number


def next_release(state: ClusterState, project: ProjectName) -> int:
    """Return the number that the next release of `project` gets."""
    return state.releases[project].number + 1 if project in state.releases else 1


def reachable(edges: Mapping[ServiceId, Iterable[ServiceId]], starts: Iterable[ServiceId]) -> set[ServiceId]:
    """Return `starts` and everything that `edges` lead to from there."""
    pending, found = list(starts), set[ServiceId]()
    while pending:
        if (service := pending.pop()) not in found:
            found.add(service)
            pending += edges.get(service, ())
    return found


def _code_of(revision: RevisionRecord) -> set[str]:
    source, pin = revision.spec.source, pin_of(revision.spec)
    if isinstance(source, WasmModule):
        return {source.module}
    contexts = () if revision.release is None else revision.release.contexts
    return {source.image, pin.digest, pin.fingerprint, *contexts} - {""}


def followers_of(record: ServiceRecord, project: Collection[ServiceRecord]) -> list[ServiceRecord]:
    """Return the services of `project` that follow `record`."""
    code, dependents = _code_of(record.current), defaultdict[ServiceId, list[ServiceId]](list)
    for other in project:
        for dependency in other.spec.depends_on:
            dependents[service_id(other.spec.project, dependency.service)].append(other.id)
    found = reachable(dependents, [other.id for other in project if code & _code_of(other.current)])
    return [other for other in project if other.id in found and other.id != record.id]


def _revision_before(record: ServiceRecord, releases: Collection[int]) -> SpecRevision | None:
    number: SpecRevision | None = record.current.revision
    while number is not None and (revision := record.find(number)) is not None:
        if revision.release is None or revision.release.number not in releases:
            break
        number = revision.release.previous
    return number


def _abandoned_releases(record: ServiceRecord, target: SpecRevision | None) -> set[int]:
    """Return the releases that a return to `target` undoes. There are several if a failed deploy was repeated."""
    restored = None if target is None else record.find(target)
    if restored is None:
        return set()
    later = {release_number(revision) for revision in record.revisions if revision.revision > restored.revision}
    return {number for number in later if number > release_number(restored)}


def follower_targets(state: ClusterState, record: ServiceRecord, target: SpecRevision) -> Targets:
    """Return what the followers of `record` have to do if it returns to `target`."""
    releases = _abandoned_releases(record, target)
    followers = followers_of(record, services_of(state, record.spec.project)) if releases else ()
    return _effective(state, {follower.id: _revision_before(follower, releases) for follower in followers})


def project_targets(state: ClusterState, project: ProjectName, number: int) -> Targets:
    """Return what is left to do to undo release `number` of `project`."""
    services = services_of(state, project)
    undone = {record.id: {number} for record in services}
    for record in services:
        if earlier := _abandoned_releases(record, _revision_before(record, {number})) - {number}:
            for follower in followers_of(record, services):
                undone[follower.id] |= earlier
    return _effective(state, {record.id: _revision_before(record, undone[record.id]) for record in services})


def _effective(state: ClusterState, targets: Targets) -> Targets:
    """Leave out what would change nothing. A one-shot is never repeated or interrupted, only kept from starting."""
    found: Targets = {}
    for service, target in targets.items():
        record = state.services[service]
        restored = None if target is None else record.find(target)
        if restored is not None and (restored.spec, restored.template) == (record.spec, record.current.template):
            continue
        if is_one_shot(record):
            if has_been_placed(state, record):
                continue
            target = None
        if target is not None or not record.is_stopped:
            found[service] = target
    return found


def is_one_shot(record: ServiceRecord) -> bool:
    """Return whether the service runs once for each revision, as a migration does."""
    if record.spec.schedule is not None:
        return False
    has_completed = any(result.phase is Phase.COMPLETED for result in record.results)
    return is_healthy_on_completion(record.spec) or (record.spec.is_job and has_completed)


def has_been_placed(state: ClusterState, record: ServiceRecord) -> bool:
    """Return whether the current revision has a replica, or had one that finished."""
    templates = [allocation.template for allocation in state.allocations_of(record.id)]
    return record.current.template in (*templates, *(result.template for result in record.results))


def restored_revisions(state: ClusterState, project: ProjectName, number: int) -> list[RevisionRecord]:
    """Return the kept revisions that undoing release `number` of `project` would deploy."""
    targets = project_targets(state, project, number)
    found = (state.services[service].find(target) for service, target in targets.items() if target is not None)
    return [revision for revision in found if revision is not None]


def suggested_rollback(state: ClusterState, service: ServiceId) -> CauseFix | None:
    """Return the rollback that undoes the current revision without mixing releases; None if none is safe.

    A deploy job stands for its service: rolling back the job itself would run an earlier migration again.
    """
    alone = CauseFix(action=RemedyAction.ROLLBACK, service=service)
    record = state.services.get(service)
    if record is None:
        return alone

    project = record.spec.project
    if is_run(record.spec):
        owner = state.services.get(service_id(project, ServiceName(record.spec.labels.get(DEPLOY_JOB, ""))))
        is_current = owner is not None and not is_run(owner.spec) and owner.current.at_ms == record.current.at_ms
        return suggested_rollback(state, owner.id) if owner is not None and is_current else None

    released = [
        other for other in state.service_table.of_projects(project) if other.current.at_ms == record.current.at_ms
    ]
    if record.rollout.is_way_back or not all(map(_may_roll_back, released)):
        return None

    last = state.releases.get(project)
    if last is not None and not last.removed and last.number == release_number(record.current):
        targets = project_targets(state, project, last.number)
        followers = followers_of(record, services_of(state, project))
        if targets.get(service) and any(follower.id in targets for follower in followers):
            return CauseFix(action=RemedyAction.ROLLBACK, service=service, is_of_project=True)
    return alone


def _may_roll_back(record: ServiceRecord) -> bool:
    """A rollout that did not complete may always be undone."""
    earlier = next((old.spec for old in reversed(record.revisions) if old.spec != record.spec), record.spec)
    return record.rollout.state is not RolloutState.COMPLETED or is_safe_rollback(record.spec, earlier)


def is_safe_rollback(current: ServiceSpec, earlier: ServiceSpec) -> bool:
    """Return whether `earlier` keeps the volumes of `current` and their failover, replication, standby and backups."""
    protections = (
        (current.failover, earlier.failover),
        (current.postgres, earlier.postgres),
        (current.standby, earlier.standby),
        (current.backup, earlier.backup),
    )
    if any(present is not None and former is None for present, former in protections):
        return False
    if current.fails_over and not earlier.fails_over:
        return False
    return {volume.id for volume in written_volumes(current)} <= {volume.id for volume in written_volumes(earlier)}
