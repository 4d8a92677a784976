"""When a backup or verification is due, whatever its destination. No I/O."""

import math
from typing import Final

import msgspec

from consensus.state.records.backup_repository import RepositoryRecord
from node.app_data.backups.coverage import BackupItem
from orca.model.units import is_in_future
from orca.timing.backoff import Backoff

RETRY_MS: Final = 300_000


class Job(msgspec.Struct, frozen=True, kw_only=True):
    """A recurring backup of the cluster, or of one `item`. An `every_ms` of 0 means on request only.

    The schedule has existed since `since_ms`. `complete_at_ms` is when the last complete backup began, `failures`
    counts the attempts after it, and `failure` is the error of the last one. A backup that `is_outdated` is
    repeated as soon as a failed one. A job `is_held` during a restore of the cluster.
    """

    every_ms: int
    since_ms: int
    item: BackupItem | None = None
    complete_at_ms: int | None = None
    tried_at_ms: int | None = None
    failures: int = 0
    failure: str = ""
    is_outdated: bool = False
    is_held: bool = False
    awaits_rollout: bool = False


def deadline_ms(job: Job) -> float:
    """Return the time from which a complete backup is overdue."""
    if not job.every_ms:
        return math.inf
    return job.since_ms if job.complete_at_ms is None else max(job.since_ms, job.complete_at_ms + job.every_ms)


def overdue_s(job: Job, now_ms: int) -> int:
    """Return for how long a complete backup has been overdue."""
    return int(max(0, now_ms - deadline_ms(job))) // 1000


def retry_delay_ms(job: Job, failures: int = 1) -> int:
    """Return the wait after so many failures in a row. It doubles up to the job's interval."""
    backoff = Backoff(first_s=RETRY_MS / 1000, max_s=job.every_ms / 1000)
    return round(backoff.delay_s(failures - 1) * 1000)


def due_ms(job: Job) -> float:
    """Return the time of the next attempt."""
    if job.is_held or not job.every_ms:
        return math.inf
    if job.tried_at_ms is None:
        return deadline_ms(job)
    if job.failures or job.is_outdated:
        return job.tried_at_ms + retry_delay_ms(job, max(1, job.failures))
    return job.tried_at_ms + job.every_ms


def verification_due_ms(record: RepositoryRecord) -> float:
    """The first backup is verified at once, and so is each new one while a verification has failed."""
    status, every_ms = record.status, record.settings.verify_every_ms
    if not every_ms or status.made_at_ms is None or record.restore is not None:
        return math.inf
    has_failed = any(result.failure for result in status.verifications)
    if status.verified_at_ms is None or (has_failed and status.made_at_ms > status.verified_at_ms):
        return status.made_at_ms
    return status.verified_at_ms + every_ms


def is_due(job: Job, now_ms: int) -> bool:
    """Return whether to attempt a backup now. One that a wrong clock has dated in the future does not postpone it."""
    at_ms = due_ms(job)
    created_ms = 0 if job.awaits_rollout else job.since_ms  # a rollout's deadline is rightly in the future
    last_ms = job.tried_at_ms or max(job.complete_at_ms or 0, created_ms)
    return now_ms >= at_ms or (at_ms < math.inf and is_in_future(last_ms, now_ms))


def is_verification_due(record: RepositoryRecord, now_ms: int) -> bool:
    """Return whether to verify the latest backup now."""
    at_ms = verification_due_ms(record)
    return now_ms >= at_ms or (at_ms < math.inf and is_in_future(record.status.verified_at_ms or 0, now_ms))
