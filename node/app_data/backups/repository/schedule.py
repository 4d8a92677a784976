"""When the next backup and verification are due. No I/O."""

import math
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.repository_records import RepositoryRecord
from node.app_data.backups.repository.coverage import coverage
from orca.model.core_api_view import RolloutState

RETRY_MS: Final = 300_000
_DOUBLINGS_MAX: Final = 10


def backup_due_ms(state: ClusterState, record: RepositoryRecord) -> float:
    """A new volume or recovery key does not wait for the interval, and failures are retried with backoff."""
    status, every_ms = record.status, record.settings.every_ms
    if not every_ms or (record.restore is not None and record.restore.holds_all):
        return math.inf
    if status.tried_at_ms is None:
        return record.since_ms
    if status.failures:
        return status.tried_at_ms + min(every_ms, RETRY_MS << min(status.failures - 1, _DOUBLINGS_MAX))
    known = {(one.volume, one.copy) for one in status.copies}
    has_new_volume = any(
        (copy.volume, copy.name) not in known
        and all(one.service.rollout.state is not RolloutState.PROGRESSING for one in copy.mounts)
        for copy in coverage(state, record.settings.exclude)[0]
    )
    is_outdated = has_new_volume or status.recipient != state.settings.backup_recipient
    return status.tried_at_ms + (min(every_ms, RETRY_MS) if is_outdated else every_ms)


def verification_due_ms(record: RepositoryRecord) -> float:
    """The first backup is verified at once, and so is each new one while a verification has failed."""
    status, every_ms = record.status, record.settings.verify_every_ms
    if not every_ms or status.made_at_ms is None or record.restore is not None:
        return math.inf
    has_failed = any(one.failure for one in status.verifications)
    if status.verified_at_ms is None or (has_failed and status.made_at_ms > status.verified_at_ms):
        return status.made_at_ms
    return status.verified_at_ms + every_ms


def complete_due_ms(record: RepositoryRecord) -> int | None:
    """Return the time from which a complete backup is overdue; None without a schedule."""
    last_ms, every_ms = record.status.complete_at_ms, record.settings.every_ms
    if not every_ms:
        return None
    return record.since_ms if last_ms is None else max(record.since_ms, last_ms + every_ms)
