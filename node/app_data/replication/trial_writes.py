"""Decide when a standby times small writes to its own pool. No I/O; shared with the simulator.

While a project has stalled, its standbys get few offers or none, so nothing else shows whether they would be faster
than the owner. Nor can an owner with one standby tell which of the two is slow.
"""

from typing import Final

from consensus.state.records.failover import FailoverGroup
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.pace import Pace

TRIAL_EVERY_S: Final = 2.0
TRIAL_LATE_S: Final = 0.5
"""A round costs several such writes. So a disk on which the rounds would be late is late here too."""


class TrialWrites:
    """Record each write in `pace`."""

    def __init__(self) -> None:
        self.pace = Pace(TRIAL_LATE_S)

    def is_wanted(self, record: MemberRecord, group: FailoverGroup | None, now: float) -> bool:
        """Return whether to time a write now. `group` is the one in the state, because a stall raises no version."""
        if record.is_owner or group is None:
            return False
        # Without further writes, a slow standby would seem to have recovered.
        return self.pace.is_slow(now) or group.stalled_since_ms is not None
