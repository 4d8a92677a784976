"""Let the snapshots of a project expire as they were meant to, whatever a later deploy says about them.

A deploy can take volumes out of the pool, or ask for less history. Neither deletes a snapshot: the group outlasts the
volumes, and keeps its earlier limits for as long as they applied to the newest snapshot.
"""

from msgspec.structs import replace

from consensus.failover.ownership import with_settings
from consensus.state.records.failover import FailoverGroup
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.units import WallMs


def toward_settings(group: FailoverGroup, wanted: FailoverSpec, now_ms: WallMs) -> FailoverGroup:
    """Return the group with the `wanted` settings, except for smaller limits of its history that are not due yet."""
    present, due_ms = group.settings.history, group.less_history_at_ms
    larger = _larger(present, wanted.history)
    if larger == wanted.history or (due_ms is not None and now_ms >= due_ms):
        due_ms = None
    else:
        wanted = replace(wanted, history=larger)
        if due_ms is None or larger.keep_s > present.keep_s:
            due_ms = WallMs(now_ms + int(larger.keep_s * 1000))

    if wanted != group.settings:
        group = with_settings(group, wanted)
    return group if due_ms == group.less_history_at_ms else replace(group, less_history_at_ms=due_ms)


def _larger(present: HistorySpec, wanted: HistorySpec) -> HistorySpec:
    """Return the larger of each limit. The default space depends on the pool, and counts as the smallest."""
    if not present.keep_s:
        return wanted
    return HistorySpec(keep_s=max(present.keep_s, wanted.keep_s), bytes_max=max(present.bytes_max, wanted.bytes_max))
