"""The jobs of every destination with their latest results, as the cluster state records them. No I/O."""

from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.backup_repository import RepositoryRecord
from consensus.state.records.backups import SavedVolume
from node.app_data.backups.coverage import coverage
from node.app_data.backups.schedule import Job
from orca.model.services.views import RolloutState


def all_jobs(state: ClusterState) -> list[Job]:
    """Return the jobs of all destinations."""
    record = state.known_backups.repository
    return file_jobs(state) if record is None else [*file_jobs(state), repository_job(record)]


def file_jobs(state: ClusterState) -> list[Job]:
    """Return the jobs of a directory or command: one for the cluster's state, and one for each covered volume."""
    known = state.known_backups
    if known.every_ms is None:
        return []
    is_held = known.repository is not None and repository_job(known.repository).is_held
    base = Job(every_ms=known.every_ms, since_ms=known.since_ms, is_held=is_held)
    jobs = [replace(base, complete_at_ms=known.made[-1].at_ms if known.made else None, failure=known.failure)]
    for item in coverage(state, by_default=False)[0]:
        saved, service = known.volumes.get(item.key, SavedVolume()), item.mounts[0].service
        job = replace(base, item=item, failure=saved.failure)
        if saved.made is not None:
            jobs.append(replace(job, complete_at_ms=saved.made.at_ms))
            continue
        # The first backup waits for the rollout: until then the volume may not exist, or `before` cannot run.
        is_starting = service.rollout.state is RolloutState.PROGRESSING
        first_at_ms = service.rollout.deadline_at_ms if is_starting else service.current.at_ms
        jobs.append(replace(job, since_ms=max(known.since_ms, first_at_ms), awaits_rollout=is_starting))
    return jobs


def repository_job(record: RepositoryRecord) -> Job:
    """Return the only job of a repository, which stores the state, volumes and images together."""
    return Job(
        every_ms=record.settings.every_ms,
        since_ms=record.since_ms,
        complete_at_ms=record.status.complete_at_ms,
        tried_at_ms=record.status.tried_at_ms,
        failures=record.status.failures,
        failure=record.status.failure,
        is_held=record.restore is not None and record.restore.holds_all,
    )


def is_outdated(state: ClusterState, record: RepositoryRecord) -> bool:
    """Return whether the repository's latest backup lacks a volume, or needs a former recovery key."""
    stored = {(status.volume, status.copy) for status in record.status.copies}
    return record.status.recipient != state.settings.backup_recipient or any(
        (item.volume, item.name) not in stored
        and all(mount.service.rollout.state is not RolloutState.PROGRESSING for mount in item.mounts)
        for item in coverage(state, record.settings.exclude)[0]
    )


def left_out(state: ClusterState) -> dict[str, str]:
    """Return the reason for each volume that no destination covers; nothing if there is no destination."""
    known = state.known_backups
    from_files = coverage(state, by_default=False)[1] if known.plans else {}
    if known.repository is None:
        return from_files
    reasons = coverage(state, known.repository.settings.exclude)[1]
    return {volume: reason for volume, reason in reasons.items() if volume in from_files or not known.plans}
