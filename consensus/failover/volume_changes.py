"""Move volumes into the pool or out of it: copy them while they are in use, stop their replicas, and copy the rest.

The owner reports the end of each step. A volume belongs to the pool from the entry that ends the second one, and only
then is the original set aside. Until then a failure or a takeover leaves it where it was.
"""

from typing import Final

from msgspec.structs import replace

from consensus.failover.ownership import RETRY_MS, Evidence, is_pausing
from consensus.state.records.failover import FailoverGroup, VolumeChange
from orca.model.failover.reports import ChangeReport
from orca.model.units import WallMs

COPY_RETRY_MS: Final = 30_000
"""The pause after a failure that stopped no replica."""
_FAILURE_PREFIX: Final = "cannot move the volumes"
"""Only these words tell a stored failure of a change from that of a switchover, so they must stay."""


def may_begin_change(group: FailoverGroup, now_ms: WallMs) -> bool:
    """Return whether no change is under way or has just failed.

    The pause after a failed switchover does not count. It would delay a deploy's new or removed volumes for minutes.
    """
    has_just_failed = is_pausing(group, now_ms) and group.failure.startswith(_FAILURE_PREFIX)
    return group.change is None and not has_just_failed


def advance_change(group: FailoverGroup, change: VolumeChange, evidence: Evidence) -> FailoverGroup:
    """Return the group after the next step of its `change`, or unchanged if it has to wait."""
    owner = evidence.reports.get(group.owner)
    report = None if owner is None else owner.change
    # A late report of the first step must not end the second, or the writes between the two would be left behind.
    if report is None or report.change != change.id or report.is_switched != change.is_switching:
        return group
    if report.failure:
        return _give_up(group, change, report, evidence.now_ms)

    if not change.is_switching:
        return group.revised(change=replace(change, is_switching=True)) if evidence.may_stop else group

    volumes = tuple(volume for volume in group.volumes if volume.id not in change.volume_ids)
    if not change.is_removal:
        volumes += change.volumes
    return group.revised(volumes=volumes, change=None, failure="", retry_at_ms=None)


def _give_up(group: FailoverGroup, change: VolumeChange, report: ChangeReport, now_ms: WallMs) -> FailoverGroup:
    direction = "out of" if change.is_removal else "into"
    pause_ms = RETRY_MS if change.is_switching else COPY_RETRY_MS
    return group.revised(
        change=None,
        failure=f"{_FAILURE_PREFIX} {direction} the pool: {report.failure}",
        retry_at_ms=WallMs(now_ms + pause_ms),
    )
