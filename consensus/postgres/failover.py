"""The next state of a group, given its members' reports. The package docstring has the rules."""

import enum
from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from consensus.owner_election import FinalReport, Winner, elect_owner
from consensus.postgres.group import GroupPhase, PostgresGroup
from orca.model.ids import NodeId
from orca.model.postgres import MemberFault, PostgresReport, PostgresRole, PrimaryState, WalPosition
from orca.model.units import WallMs

PATIENCE_MS: Final = 5_000
"""Time for a primary on a live node to respond again, and for the guarantors to report before it resumes."""
SLOW_STANDBY_MS: Final = 15_000
"""In a switchover, time for healthy guarantors to store the version and replay their WAL on a busy host."""
STEP_DOWN_MS: Final = 120_000
"""Time for a primary to write its checkpoint and shut down, and in a restart, to start again."""
STALL_MS: Final = 20_000
"""Time for the cluster to give up one end of a broken link."""
_VERSIONS_PER_QUORUM: Final = 1 << 32

Reports = Mapping[NodeId, PostgresReport]


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """What the leader knows. `reports` are from reachable members, and may be late. `leaving` members are to go.

    `primary_given_up_at_ms` is set while the primary's node is sick and a guarantor's is not. Its server may still
    confirm small commits, but clients on other nodes cannot rely on it. `has_witness` means that a witness stands in
    for a third server, and `are_standbys_usable` that no guarantor's node is down or sick.
    """

    reports: Reports
    now_ms: WallMs
    is_primary_lost: bool = False
    primary_given_up_at_ms: WallMs | None = None
    leaving: frozenset[NodeId] = frozenset()
    prefers_availability: bool = False
    has_witness: bool = False
    are_standbys_usable: bool = False


class _Verdict(enum.Enum):
    WORKS = enum.auto()
    SUSPECT = enum.auto()
    FAILED = enum.auto()


def advance(group: PostgresGroup, evidence: Evidence) -> PostgresGroup:
    """Return the group after one step, or unchanged if it has to wait."""
    if _waits_in_vain(group, evidence.reports):
        return _give_up_guarantors(group)
    match group.phase:
        case GroupPhase.PROMOTING:
            return _await_promotion(group, evidence)
        case GroupPhase.SERVING:
            checked, primary = _check_primary(group, evidence), primary_report(group, evidence.reports)
            if checked != group or primary is None or primary.fault is MemberFault.UNSEEN:
                return checked
            return _supervise(group, primary, evidence)
        case GroupPhase.STEPPING_DOWN:
            return _await_shutdown(group, evidence)
        case GroupPhase.ELECTING:
            return _elect(group, evidence)


def step_down(group: PostgresGroup, successor: NodeId, now_ms: WallMs) -> PostgresGroup:
    """Begin a switchover."""
    return _revised(group, phase=GroupPhase.STEPPING_DOWN, successor=successor, since_ms=now_ms)


def is_switching_over(group: PostgresGroup) -> bool:
    """Return whether the primary has begun to hand over to a standby."""
    return group.phase is not GroupPhase.SERVING and group.successor is not None and not is_restarting(group)


def is_restarting(group: PostgresGroup) -> bool:
    """Return whether the primary is its own successor: its replica is replaced without a switchover."""
    return group.successor == group.primary


def wake_at_ms(group: PostgresGroup, now_ms: WallMs) -> WallMs | None:
    """Return when the present wait ends."""
    if group.since_ms is None:
        return None
    if not _has_waited(group, now_ms):
        return WallMs(group.since_ms + _patience_ms(group))
    if _has_time_for_slow_standbys(group, now_ms):
        return WallMs(group.since_ms + SLOW_STANDBY_MS)
    return None


def in_quorum(group: PostgresGroup, quorum_epoch: int) -> PostgresGroup:
    """Return the group as it stands after a forced quorum recovery, which may have discarded its latest changes."""
    first = quorum_epoch * _VERSIONS_PER_QUORUM
    if group.version >= first:
        return group
    return replace(group, version=first, lost_versions=(group.version + 1, first), is_protected=False)


def primary_report(group: PostgresGroup, reports: Reports) -> PostgresReport | None:
    """Return the primary's report if it is serving its own data."""
    report = reports.get(group.primary)
    is_serving = group.phase is GroupPhase.SERVING and report is not None and report.role is PostgresRole.PRIMARY
    return report if is_serving and report is not None and report.copy == group.primary_copy else None


def streaming_members(group: PostgresGroup, reports: Reports) -> dict[str, NodeId]:
    """Return the copies that the primary streams to. A synchronous one counts even while its daemon is down."""
    primary = primary_report(group, reports)
    known = {one.copy: node for node, one in reports.items() if one.role is PostgresRole.STANDBY} | group.synchronous
    lags = {} if primary is None else primary.lags
    if primary is not None and primary.fault is MemberFault.UNSEEN:
        lags = {report.copy: 0 for report in reports.values() if report.is_streaming}
    return {data_id: node for data_id, node in sorted(known.items()) if data_id in lags and node in group.members}


def absent_guarantors(group: PostgresGroup, reports: Reports) -> list[NodeId]:
    """Return the nodes of the guarantors that could not take part in an election now."""
    return sorted(
        node
        for data_id, node in group.guarantors.items()
        if (report := reports.get(node)) is None
        or (report.copy, report.role) != (data_id, PostgresRole.STANDBY)
        or report.fault in {MemberFault.UNSEEN, MemberFault.FAILED}
    )


def faulty_members(reports: Reports) -> set[NodeId]:
    """Return the members that run, but may not be able to store WAL or take part in an election."""
    return {node for node, report in reports.items() if report.fault is not MemberFault.NONE}


def standbys_see_commits(group: PostgresGroup, reports: Reports) -> bool:
    """Return whether the primary works for its standbys, while its own node cannot tell."""
    own = reports.get(group.primary)
    if own is not None and own.fault is not MemberFault.UNSEEN:
        return False
    return any(report.primary is PrimaryState.WORKS for report in _guarantor_reports(group, reports))


def can_fail_over(group: PostgresGroup, reports: Reports) -> bool:
    """Return whether a standby could be proved to have every acknowledged commit."""
    return group.is_protected and not absent_guarantors(group, reports)


def _waits_in_vain(group: PostgresGroup, reports: Reports) -> bool:
    """Return whether the stopped primary cannot compare its WAL with that of any guarantor."""
    own = reports.get(group.primary)
    if own is None or not own.lacks_standbys or (own.version, own.copy) != (group.version, group.primary_copy):
        return False
    is_heard = any(report.position is not None for report in _guarantor_reports(group, reports))
    return bool(group.guarantors) and not is_heard and group.phase in {GroupPhase.SERVING, GroupPhase.PROMOTING}


def _give_up_guarantors(group: PostgresGroup) -> PostgresGroup:
    """Their copies are set aside, because they may have commits that a restored primary lacks."""
    members = {node: slot for node, slot in group.members.items() if node not in group.guarantors.values()}
    return _revised(group, members=members, synchronous={}, guarantors={}, is_protected=False)


def _await_promotion(group: PostgresGroup, evidence: Evidence) -> PostgresGroup:
    report = evidence.reports.get(group.primary)
    is_promoted = report is not None and report.role is PostgresRole.PRIMARY and report.timeline != 0
    if report is None or report.version != group.version or not is_promoted:
        return _check_primary(group, evidence) if group.is_protected and report is None else group
    return _revised(
        group,
        phase=GroupPhase.SERVING,
        primary_copy=report.copy,
        timeline=report.timeline,
        major=report.major,
        since_ms=None,
    )


def _supervise(group: PostgresGroup, primary: PostgresReport, evidence: Evidence) -> PostgresGroup:
    """Keep the synchronous copies equal to those that stream. One with a fault would only hold up an election."""
    if primary.version != group.version:
        return group
    if primary.is_confirmed:
        group = replace(group, guarantors=group.synchronous, is_protected=True, alone_since_ms=None)
    streaming = streaming_members(group, evidence.reports)
    wanted = streaming
    for unwanted in (faulty_members(evidence.reports), evidence.leaving):
        wanted = {data_id: node for data_id, node in wanted.items() if node not in unwanted} or wanted
    if wanted:
        group = replace(group, stalled_since_ms=None)
    if wanted and wanted != group.synchronous:
        return _synchronize(group, wanted)
    # If the primary is at fault, it may never hear that it can go on alone, and no standby could take over any more.
    may_go_alone = evidence.prefers_availability and not _outvotes_primary(group, evidence)
    if not wanted and may_go_alone and not group.is_asynchronous:
        return _go_alone_beside_witness(group, evidence) if evidence.has_witness else _go_alone(group)
    if group.is_asynchronous and not evidence.prefers_availability:
        return _revised(group, is_asynchronous=False)
    return group


def _synchronize(group: PostgresGroup, wanted: dict[str, NodeId]) -> PostgresGroup:
    return _revised(group, synchronous=wanted, guarantors=group.guarantors | wanted, is_asynchronous=False)


def _go_alone(group: PostgresGroup) -> PostgresGroup:
    return _revised(group, synchronous={}, guarantors={}, is_protected=False, is_asynchronous=True)


def _go_alone_beside_witness(group: PostgresGroup, evidence: Evidence) -> PostgresGroup:
    """Go alone, but first wait if only the link between two healthy servers has failed.

    The primary's node may be the end that is given up. Its clients would then move to where they cannot reach it.
    """
    now_ms = evidence.now_ms
    if evidence.are_standbys_usable and can_fail_over(group, evidence.reports):
        since_ms = min(group.stalled_since_ms or now_ms, now_ms)
        if now_ms < since_ms + STALL_MS:
            return replace(group, stalled_since_ms=since_ms)
    return _go_alone(replace(group, stalled_since_ms=None, alone_since_ms=group.alone_since_ms or now_ms))


def _check_primary(group: PostgresGroup, evidence: Evidence) -> PostgresGroup:
    verdict = _judge(group, evidence)
    if verdict is _Verdict.WORKS:
        return replace(group, since_ms=None)
    if (verdict is _Verdict.FAILED or _has_waited(group, evidence.now_ms)) and can_fail_over(group, evidence.reports):
        return _revised(group, phase=GroupPhase.ELECTING, successor=None, since_ms=evidence.now_ms)
    return replace(group, since_ms=evidence.now_ms) if group.since_ms is None else group


def _judge(group: PostgresGroup, evidence: Evidence) -> _Verdict:
    """Believe the primary's node if it can see the server, and otherwise the standbys, which are its clients."""
    own, standbys = evidence.reports.get(group.primary), _guarantor_reports(group, evidence.reports)
    findings = {report.primary for report in standbys}
    if (own is not None and own.fault is MemberFault.FAILED) or _is_given_up(group, evidence):
        return _Verdict.FAILED
    if (primary := primary_report(group, evidence.reports)) is not None and primary.fault is not MemberFault.UNSEEN:
        if primary.fault is MemberFault.DISK_FULL and any(report.fault is MemberFault.NONE for report in standbys):
            return _Verdict.SUSPECT  # the standbys' disks often fill up at the same time
        # Cut off from it, a single standby could not commit either.
        is_cut_off = len(standbys) > 1 and not primary.lags and findings == {PrimaryState.UNREACHABLE}
        return _Verdict.SUSPECT if is_cut_off else _Verdict.WORKS
    if standbys_see_commits(group, evidence.reports):
        return _Verdict.WORKS
    if evidence.is_primary_lost or findings == {PrimaryState.STUCK}:
        return _Verdict.FAILED
    # For a standby that has no result of a probe, a primary that still streams has only lost its daemon.
    is_streaming = any(report.is_streaming and report.primary is PrimaryState.UNKNOWN for report in standbys)
    return _Verdict.WORKS if is_streaming else _Verdict.SUSPECT


def _outvotes_primary(group: PostgresGroup, evidence: Evidence) -> bool:
    """Return whether the primary is to blame if no WAL reaches the guarantors, and one of them could take over."""
    standbys = _guarantor_reports(group, evidence.reports)
    if not can_fail_over(group, evidence.reports) or any(report.fault is not MemberFault.NONE for report in standbys):
        return False
    return len(standbys) >= (2 if evidence.primary_given_up_at_ms is None else 1)


def _is_given_up(group: PostgresGroup, evidence: Evidence) -> bool:
    """Return whether a primary that may still respond has long been on a sick node, or has had no commit confirmed."""
    if not _outvotes_primary(group, evidence):
        return False
    if evidence.primary_given_up_at_ms is not None and evidence.now_ms >= evidence.primary_given_up_at_ms:
        return True

    standbys = _guarantor_reports(group, evidence.reports)
    is_any_starved = any(report.is_starved for report in standbys)
    is_any_fed = any(not report.is_starved and report.primary is not PrimaryState.UNREACHABLE for report in standbys)
    return is_any_starved and not is_any_fed


def _guarantor_reports(group: PostgresGroup, reports: Reports) -> list[PostgresReport]:
    return [
        reports[node] for data_id, node in group.guarantors.items() if node in reports and reports[node].copy == data_id
    ]


def _has_recovered(group: PostgresGroup, reports: Reports) -> bool:
    """Return whether a standby has committed on the primary again since the election began."""
    own = reports.get(group.primary)
    if is_switching_over(group) or (own is not None and own.role is not PostgresRole.PRIMARY):
        return False
    if own is not None and own.fault in {MemberFault.FAILED, MemberFault.DISK_FULL}:
        return False
    standbys = _guarantor_reports(group, reports)
    return any((report.version, report.primary) == (group.version, PrimaryState.WORKS) for report in standbys)


def _await_shutdown(group: PostgresGroup, evidence: Evidence) -> PostgresGroup:
    is_gone = group.primary not in evidence.reports or _has_waited(group, evidence.now_ms)
    if is_gone or _has_stopped(group, evidence.reports):
        return _revised(group, phase=GroupPhase.ELECTING, since_ms=evidence.now_ms)
    return group


def _elect(group: PostgresGroup, evidence: Evidence) -> PostgresGroup:
    if _has_recovered(group, evidence.reports) and not _is_given_up(group, evidence):
        return _revised(group, phase=GroupPhase.SERVING, since_ms=None)
    elected = _revised(group, phase=GroupPhase.PROMOTING, epoch=group.epoch + 1, successor=None, since_ms=None)
    if (winner := _winner(group, evidence)) is not None:
        return replace(
            elected,
            primary=winner.node,
            primary_copy=winner.data_id,
            synchronous=winner.standbys,
            guarantors=winner.standbys,
            is_protected=False,
        )
    if can_fail_over(group, evidence.reports) and _has_time_for_slow_standbys(group, evidence.now_ms):
        return group
    may_resume = _has_stopped(group, evidence.reports) and evidence.reports[group.primary].copy == group.primary_copy
    return elected if may_resume and _has_waited(group, evidence.now_ms) else group


def _winner(group: PostgresGroup, evidence: Evidence) -> Winner | None:
    if not group.is_protected:
        return None
    finals = {
        node: FinalReport(report.copy, report.version, report.final)
        for node, report in evidence.reports.items()
        if report.final is not None
    }
    return elect_owner(
        group.guarantors,
        group.version,
        finals,
        oldest=WalPosition(group.timeline, 0),
        preferred=group.successor,
        unfit=evidence.leaving | faulty_members(evidence.reports),
    )


def _has_stopped(group: PostgresGroup, reports: Reports) -> bool:
    report = reports.get(group.primary)
    return report is not None and report.version == group.version and report.role is PostgresRole.STOPPED


def _patience_ms(group: PostgresGroup) -> int:
    return STEP_DOWN_MS if group.phase is GroupPhase.STEPPING_DOWN or is_restarting(group) else PATIENCE_MS


def _has_waited(group: PostgresGroup, now_ms: WallMs) -> bool:
    """`since_ms` may come from another leader, whose clock was ahead."""
    return group.since_ms is not None and abs(now_ms - group.since_ms) >= _patience_ms(group)


def _has_time_for_slow_standbys(group: PostgresGroup, now_ms: WallMs) -> bool:
    """Return whether a switchover may still wait. Calling it off would restart the primary for nothing."""
    if group.since_ms is None or not is_switching_over(group):
        return False
    return abs(now_ms - group.since_ms) < SLOW_STANDBY_MS


def _revised(group: PostgresGroup, **changes: Any) -> PostgresGroup:
    return replace(group, version=group.version + 1, **changes)
