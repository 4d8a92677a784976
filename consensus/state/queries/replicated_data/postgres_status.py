"""Describe a replicated database: its roles and lag, and why it cannot accept writes or fail over."""

from collections.abc import Iterable

from consensus.postgres.failover import (
    Reports,
    absent_guarantors,
    can_fail_over,
    is_restarting,
    primary_report,
    streaming_members,
)
from consensus.postgres.group import GroupPhase, PostgresGroup
from consensus.postgres.health import accepts_writes, is_unseen, unreplicated
from consensus.state.cluster import ClusterState
from orca.messages.times import format_time
from orca.model.ids import NodeId, ServiceId, display_name
from orca.model.postgres import MemberFault, PostgresMemberView, PostgresReport, PostgresRole, PostgresView


def describe_problem(state: ClusterState, service: ServiceId, reports: Reports) -> str:
    """Return why the database does not accept writes or could not fail over; empty if it can do both."""
    group = state.postgres[service]
    if is_unseen(group, reports):
        why = reports[group.primary].problem if group.primary in reports else "its node or engine does not respond"
        return f"the primary on {_names(state, [group.primary])} keeps its traffic, but is not monitored: {why}"
    if (primary := primary_report(group, reports)) is not None:
        if primary.fault is not MemberFault.NONE:
            return _describe_fault(state, group, reports)
        if not accepts_writes(group, reports):
            wait = f"writes wait until a standby streams from the primary on {_names(state, [group.primary])}"
            has_moved = group.epoch > 1 and not group.is_protected
            return f"{wait}. It stays there, because none has since it took over" if has_moved else wait
        return "" if can_fail_over(group, reports) else f"cannot fail over: {_lacking_proof(state, group, reports)}"
    return _describe_outage(state, service, reports)


def _describe_fault(state: ClusterState, group: PostgresGroup, reports: Reports) -> str:
    fault = f"the primary on {_names(state, [group.primary])}: {reports[group.primary].problem or 'no response yet'}"
    if not can_fail_over(group, reports):
        return f"{fault}; it cannot fail over: {_lacking_proof(state, group, reports)}"
    if all(reports[node].fault is MemberFault.DISK_FULL for node in (group.primary, *group.guarantors.values())):
        return f"{fault}, and so is that of every standby that could take over"
    return f"{fault}; a standby can take over"


def _describe_outage(state: ClusterState, service: ServiceId, reports: Reports) -> str:
    group, name = state.postgres[service], display_name(service)
    primary, own = _names(state, [group.primary]), reports.get(group.primary)
    detail = f" ({own.problem})" if own is not None and own.problem else ""
    if is_restarting(group):
        return f"restarting the primary on {primary}{detail}"
    if group.phase is GroupPhase.STEPPING_DOWN or group.successor is not None:
        return f"switching over from {primary}"
    if _waits_for_guarantors(group, reports):
        return (
            f"the primary on {primary} waits for the standby on {_names(state, group.guarantors.values())}, to check "
            "that its own data is complete. It starts after a minute without one, and their copies are set aside"
        )
    if not group.primary_copy or (own is not None and own.copy and not own.problem):
        return f"the primary on {primary} is starting or not responding{detail}"
    if can_fail_over(group, reports):
        return f"the primary on {primary} is not responding{detail}; a standby can take over"
    if reports.keys() >= group.members.keys() and not any(report.copy for report in reports.values()):
        volumes = " ".join(group.volumes)
        return (
            f"no member has the data; check that their disks are mounted, or run `orca stop {name}` and restore a "
            f"backup. To start over with an empty database instead: `orca rm {name}`, `orca volume rm {volumes}`"
        )
    return (
        f"waiting for the primary on {primary}{detail}: {_lacking_proof(state, group, reports)}. Only if that is "
        f"permanent, give up those commits: `orca switchover {name} --to {_best_survivor(state, group, reports)} "
        "--accept-loss`"
    )


def _waits_for_guarantors(group: PostgresGroup, reports: Reports) -> bool:
    own = reports.get(group.primary)
    is_stopped = own is not None and (own.role, own.copy) == (PostgresRole.STOPPED, group.primary_copy)
    return is_stopped and bool(group.guarantors) and reports.keys().isdisjoint(group.guarantors.values())


def _best_survivor(state: ClusterState, group: PostgresGroup, reports: Reports) -> str:
    """Name the standby that loses the least, or return a placeholder if the reports do not show which that is."""
    usable = [node for node, report in reports.items() if report.copy and node != group.primary]
    synchronous = [node for node in usable if node in group.synchronous.values()]
    candidates = synchronous or usable
    return _names(state, candidates) if len(candidates) == 1 else "NODE"


def postgres_view(state: ClusterState, service: ServiceId, reports: Reports) -> PostgresView:
    """Return the view of a service's replicated database."""
    group = state.postgres[service]
    lags = {
        node: reports[group.primary].lags.get(data_id) for data_id, node in streaming_members(group, reports).items()
    }
    unknown = PostgresReport(group=group.id)
    members = (
        PostgresMemberView(
            slot=slot,
            node=node,
            node_name=_names(state, [node]),
            role=reports.get(node, unknown).role,
            is_synchronous=node in group.synchronous.values(),
            lag_bytes=lags.get(node),
            problem=reports.get(node, unknown).problem,
            is_streaming=reports.get(node, unknown).is_streaming,
        )
        for node, slot in sorted(group.members.items(), key=lambda pair: pair[1])
    )
    return PostgresView(
        primary=group.primary,
        epoch=group.epoch,
        members=tuple(members),
        accepts_writes=accepts_writes(group, reports),
        can_fail_over=can_fail_over(group, reports),
        problem=describe_problem(state, service, reports),
        unreplicated=unreplicated(group, reports),
        alone_since_ms=group.alone_since_ms,
    )


def _lacking_proof(state: ClusterState, group: PostgresGroup, reports: Reports) -> str:
    if group.alone_since_ms is not None:
        return f"since {format_time(group.alone_since_ms)} its commits are only on {_names(state, [group.primary])}"
    if not group.is_protected:
        return "no standby is known to have the latest commits"
    absent = _names(state, absent_guarantors(group, reports))
    return f"the latest commits may be on no standby but that on {absent}, which is not available"


def _names(state: ClusterState, nodes: Iterable[NodeId]) -> str:
    return " or ".join(state.nodes[node].name if node in state.nodes else "a removed node" for node in nodes)
