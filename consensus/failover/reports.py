"""Read what the members of a group report."""

from collections.abc import Mapping
from typing import Final

from consensus.state.records.failover import FailoverGroup
from orca.model.failover.reports import CopyFault, CopyReport
from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeFacts

type Reports = Mapping[NodeId, CopyReport]
_CANNOT_SERVE: Final = frozenset({CopyFault.UNAVAILABLE, CopyFault.MISSING})


def reports_of(group: FailoverGroup, alive: Mapping[NodeId, NodeFacts]) -> Reports:
    """Return the reports of the members that are alive. They may be late."""
    reports = {}
    for node in group.members:
        pool = alive[node].pool if node in alive else None
        report = None if pool is None else pool.copies.get(group.project)
        # An earlier project of the same name had another group, whose data says nothing about this one.
        if report is not None and report.group == group.id:
            reports[node] = report
    return reports


def owner_report(group: FailoverGroup, reports: Reports) -> CopyReport | None:
    """Return the owner's report if it has the data, under the mount of this epoch."""
    report = reports.get(group.owner)
    if report is None or report.fault in _CANNOT_SERVE:
        return None
    # A pool that was mounted again may have lost unsynced writes, which the owner must not go on to confirm.
    return report if report.mount == group.mount else None


def following_standbys(group: FailoverGroup, reports: Reports) -> list[NodeId]:
    """Return the standbys that are alive and accept the owner's snapshots."""
    owner = owner_report(group, reports)
    if owner is None:
        return []
    return [node for node in group.standbys if node in owner.following and is_electable(reports.get(node))]


def is_lost_standby(group: FailoverGroup, reports: Reports, node: NodeId) -> bool:
    """Return whether a standby is down or has no intact copy, or whether the owner's offers to it fail."""
    owner = owner_report(group, reports)
    return not is_electable(reports.get(node)) or (owner is not None and node in owner.failing)


def is_electable(report: CopyReport | None) -> bool:
    """Return whether a member has an intact snapshot, and could report it in an election."""
    return report is not None and report.has_data and report.fault in {CopyFault.NONE, CopyFault.FULL}


def absent_guarantors(group: FailoverGroup, reports: Reports) -> list[NodeId]:
    """Return the guarantors that could not take part in an election now."""
    return [node for node in group.guarantors if not is_electable(reports.get(node))]


def can_fail_over(group: FailoverGroup, reports: Reports) -> bool:
    """Return whether a standby could be proved to have every confirmed write."""
    return group.holds_responses and group.is_protected and not absent_guarantors(group, reports)
