"""Read the reports of a replicated database's members: whether it accepts writes, and who can confirm that."""

from collections.abc import Callable, Container, Iterable

from consensus.postgres.failover import Reports, primary_report, standbys_see_commits
from consensus.postgres.group import GroupPhase, PostgresGroup
from orca.model.ids import AllocationId, NodeId
from orca.model.postgres import MemberFault
from orca.model.replicas.allocation import Allocation, AllocationStatus, DesiredStatus, Phase


def reports_of(
    group: PostgresGroup,
    placed: Iterable[Allocation],
    status_of: Callable[[AllocationId], AllocationStatus | None],
    alive: Container[NodeId],
) -> Reports:
    """Return the reports of the replicas that are running on live nodes."""
    found = {}
    for one in placed:
        status = status_of(one.id) if one.desired is DesiredStatus.RUNNING and one.node in alive else None
        is_running = status is not None and status.phase is Phase.RUNNING and not status.is_unknown
        if status is not None and is_running and status.postgres is not None and status.postgres.group == group.id:
            found[one.node] = status.postgres
    return found


def accepts_writes(group: PostgresGroup, reports: Reports) -> bool:
    """Return whether the primary is known to acknowledge commits."""
    primary = primary_report(group, reports)
    if primary is None or primary.fault is MemberFault.UNSEEN:
        is_followed = any(node in reports and reports[node].is_streaming for node in group.synchronous.values())
        if group.phase is GroupPhase.SERVING and is_followed and standbys_see_commits(group, reports):
            return True
        return primary is not None and group.is_asynchronous
    if primary.fault is MemberFault.FAILED:
        return False
    return group.is_asynchronous or not primary.lags.keys().isdisjoint(group.synchronous)


def is_unseen(group: PostgresGroup, reports: Reports) -> bool:
    """Return whether the primary accepts writes as far as is known, but its own node cannot confirm that."""
    own = reports.get(group.primary)
    return (own is None or own.fault is MemberFault.UNSEEN) and accepts_writes(group, reports)


def unreplicated(group: PostgresGroup, reports: Reports) -> tuple[str, ...]:
    """Return what only the primary has, and a change of primary therefore loses."""
    return reports[group.primary].unreplicated if group.primary in reports else ()
