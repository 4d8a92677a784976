"""Stand in for the pools in a forecast: every member does at once what its group says."""

from collections.abc import Mapping

from msgspec.structs import replace

from consensus.failover.reports import is_electable, reports_of
from consensus.state.failover_records import FailoverGroup, FailoverPhase
from orca.model.failover import ChangeReport, CopyReport, PoolReport, SnapshotId
from orca.model.ids import NodeId
from orca.model.node import NodeFacts


def follow_group(
    group: FailoverGroup, before: FailoverGroup | None, alive: Mapping[NodeId, NodeFacts]
) -> dict[NodeId, NodeFacts]:
    """Return the facts of the members once they have acted on `group`, which was `before` when the forecast began.

    A new member has its data at once. An earlier one keeps its faults, and stays silent if it has reported nothing.
    """
    known = () if before is None or before.id != group.id else before.members
    fresh = CopyReport(group=group.id, mount="forecast", has_data=True)
    reports = {node: fresh for node in group.members if node in alive and node not in known}
    reports |= reports_of(group, alive)
    following = tuple(node for node in group.standbys if is_electable(reports.get(node)))
    found = {}
    for node, report in reports.items():
        pool = alive[node].pool or PoolReport()
        can_win = group.phase is FailoverPhase.ELECTING and is_electable(report)
        updated = replace(report, version=group.version, final=SnapshotId(group.epoch, 1) if can_win else None)
        if node == group.owner:
            updated = _as_owner(group, updated, following, pool.problem)
        found[node] = replace(alive[node], pool=replace(pool, copies={**pool.copies, group.project: updated}))
    return found


def _as_owner(group: FailoverGroup, report: CopyReport, standbys: tuple[NodeId, ...], failure: str) -> CopyReport:
    following, change = tuple(node for node in standbys if node not in report.failures), group.change
    return replace(
        report,
        following=following,
        is_confirmed=any(node in following for node in group.synchronous),
        has_stepped_down=group.phase is FailoverPhase.STEPPING_DOWN,
        change=change and ChangeReport(change=change.id, is_switched=change.is_switching, failure=failure),
    )
