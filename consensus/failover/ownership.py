"""The next state of a group's ownership, given its members' reports. The package docstring has the rules."""

from typing import Final, assert_never

import msgspec
from msgspec.structs import replace

from consensus.failover.reports import Reports, can_fail_over, following_standbys, owner_report
from consensus.owner_election import FinalReport, elect_owner
from consensus.state.failover_records import FailoverGroup, FailoverPhase, Takeover
from orca.model.failover import NO_SNAPSHOT, CopyFault, CopyReport, FailoverSpec, SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs

PATIENCE_MS: Final = 5_000
"""Time for a fault of the owner to pass, for a standby to follow it, and for the witnesses to report."""
SILENCE_MS: Final = 30_000
"""Time for an owner whose node is alive to report at all, and for the first witness to report before it resumes."""
STEP_DOWN_MS: Final = 180_000
"""Time for the writers to stop, and for the successor to get the last snapshot."""
RETRY_MS: Final = 600_000
"""The pause after the replicas were stopped in vain."""
ANCESTORS_KEPT: Final = 32
_VERSIONS_PER_QUORUM: Final = 1 << 32


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """What the leader knows. `owner_failed_at_ms` is set once the owner's node or engine has been gone for too long.

    `leaving` members should give up their role. Unless it `may_stop`, a job uses the volumes and must finish first.
    """

    reports: Reports
    now_ms: WallMs
    owner_name: str = ""
    owner_failed_at_ms: WallMs | None = None
    leaving: frozenset[NodeId] = frozenset()
    may_stop: bool = True


def advance(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """Return the group after one step, or unchanged if it has to wait."""
    match group.phase:
        case FailoverPhase.SERVING:
            owner = working_owner(group, evidence)
            return _check_owner(group, evidence) if owner is None else _supervise(group, owner, evidence)
        case FailoverPhase.STEPPING_DOWN:
            return _await_step_down(group, evidence)
        case FailoverPhase.ELECTING:
            return _elect(group, evidence)
        case _:
            assert_never(group.phase)


def working_owner(group: FailoverGroup, evidence: Evidence) -> CopyReport | None:
    """Return the owner's report if it can run the replicas."""
    return owner_report(group, evidence.reports) if evidence.owner_failed_at_ms is None else None


def wake_at_ms(group: FailoverGroup, now_ms: WallMs) -> WallMs | None:
    """Return when a wait may end."""
    waits = () if group.since_ms is None else (group.since_ms + ms for ms in (PATIENCE_MS, SILENCE_MS, STEP_DOWN_MS))
    return min((WallMs(at_ms) for at_ms in (*waits, group.retry_at_ms or 0) if at_ms > now_ms), default=None)


def is_pausing(group: FailoverGroup, now_ms: WallMs) -> bool:
    """Return whether a recent failure keeps the replicas from being stopped again."""
    return group.retry_at_ms is not None and now_ms < group.retry_at_ms


def in_quorum(group: FailoverGroup, quorum_epoch: int, now_ms: WallMs) -> FailoverGroup:
    """Return the group after a forced quorum recovery, which may have discarded a takeover or a witness."""
    first = quorum_epoch * _VERSIONS_PER_QUORUM
    if group.version >= first:
        return group
    if not group.mount:
        return replace(group, version=first, epoch=first)
    return replace(_electing(group, now_ms), version=first, recovered_at=first, is_protected=False)


def with_settings(group: FailoverGroup, settings: FailoverSpec) -> FailoverGroup:
    """Return the group under new settings, which also lets a user retry without waiting."""
    if not group.settings.fails_over:  # no response was held, so nothing is known to be on a standby
        is_protected = group.is_protected and group.is_switching_over
        group = replace(group, is_protected=is_protected, has_had_standby=bool(group.synchronous))
    return group.revised(settings=settings, retry_at_ms=None)


def _check_owner(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    own, has_failed = evidence.reports.get(group.owner), evidence.owner_failed_at_ms is not None
    if own is not None and own.mount and not group.mount:
        return group.revised(mount=own.mount, since_ms=None)
    is_back = own is not None and own.has_data and own.fault is not CopyFault.UNAVAILABLE and not has_failed
    has_failed = has_failed or _has_waited(group, evidence, SILENCE_MS if own is None else PATIENCE_MS)
    if is_back or (has_failed and can_fail_over(group, evidence.reports)):
        return _electing(group, evidence.now_ms)
    return replace(group, since_ms=evidence.now_ms) if group.since_ms is None else group


def _electing(group: FailoverGroup, now_ms: WallMs) -> FailoverGroup:
    return group.revised(phase=FailoverPhase.ELECTING, successor=None, accepts_loss=False, since_ms=now_ms)


def _supervise(group: FailoverGroup, owner: CopyReport, evidence: Evidence) -> FailoverGroup:
    """Keep the synchronous standbys equal to those that follow. One with a fault would only hold up an election."""
    if owner.version != group.version:
        return group
    if owner.is_confirmed:
        group = replace(group, witnesses=group.synchronous, is_protected=True)
    wanted = following_standbys(group, evidence.reports)
    if not wanted:
        return _without_standby(group, evidence)
    group = replace(group, since_ms=None)
    fit = [node for node in wanted if node not in _unfit(evidence)]
    if (synchronous := tuple(fit or wanted)) != group.synchronous:
        witnesses = tuple(dict.fromkeys((*group.witnesses, *synchronous)))
        return group.revised(synchronous=synchronous, witnesses=witnesses, is_asynchronous=False, has_had_standby=True)
    if group.successor is not None and group.successor not in synchronous:
        if not group.settings.fails_over:  # it is getting its first copy
            return group
        return replace(group, successor=None, failure="the switchover was called off: its standby does not follow")
    successor = group.successor or next(iter(fit if group.owner in _unfit(evidence) else ()), None)
    is_ready = owner.is_confirmed and group.change is None and evidence.may_stop
    if successor is not None and is_ready and not is_pausing(group, evidence.now_ms):
        return group.revised(phase=FailoverPhase.STEPPING_DOWN, successor=successor, since_ms=evidence.now_ms)
    return group


def _without_standby(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    if group.settings.needs_standby and group.has_had_standby:
        return group.revised(is_asynchronous=False) if group.is_asynchronous else replace(group, since_ms=None)
    if group.is_asynchronous:
        return replace(group, since_ms=None)
    if not _has_waited(group, evidence, PATIENCE_MS):
        return replace(group, since_ms=group.since_ms or evidence.now_ms)
    return group.revised(synchronous=(), witnesses=(), is_protected=False, is_asynchronous=True, since_ms=None)


def _unfit(evidence: Evidence) -> frozenset[NodeId]:
    return evidence.leaving.union(node for node, own in evidence.reports.items() if own.fault is not CopyFault.NONE)


def _await_step_down(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    owner = working_owner(group, evidence)
    if owner is not None and owner.version == group.version and owner.has_stepped_down:
        return group.revised(phase=FailoverPhase.ELECTING, since_ms=evidence.now_ms)
    successor = None if group.successor is None else evidence.reports.get(group.successor)
    if owner is None or successor is None or successor.fault is not CopyFault.NONE:
        return _call_off(group, evidence, "one of its two nodes failed")
    if _has_waited(group, evidence, STEP_DOWN_MS):
        return _call_off(group, evidence, "the replicas did not stop, or the last snapshot did not arrive")
    return group


def _call_off(group: FailoverGroup, evidence: Evidence, reason: str) -> FailoverGroup:
    return group.revised(
        phase=FailoverPhase.SERVING,
        successor=None,
        since_ms=None,
        failure=f"the switchover was called off: {reason}",
        retry_at_ms=WallMs(evidence.now_ms + RETRY_MS),
    )


def _elect(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    may_go_on = not group.is_switching_over and group.recovered_at <= group.epoch
    if may_go_on and working_owner(group, evidence) is not None:
        return group.revised(phase=FailoverPhase.SERVING, successor=None, accepts_loss=False, since_ms=None)
    finals = {
        node: FinalReport(node, report.version, report.final)
        for node, report in evidence.reports.items()
        if report.final is not None and report.version == group.version
        if node != group.owner or evidence.owner_failed_at_ms is None
    }
    candidates = _candidates(group, evidence, tuple(finals))
    winner = elect_owner(
        {node: node for node in candidates},
        group.version,
        finals,
        oldest=NO_SNAPSHOT,
        preferred=group.successor or group.owner,
        unfit=_unfit(evidence),
    )
    if winner is None:
        return group
    return _hand_over(group, evidence, winner.node, {node: final.position for node, final in finals.items()})


def _candidates(group: FailoverGroup, evidence: Evidence, reporting: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
    """Return the members of which the one with the newest snapshot may take over, once they have all reported."""
    if group.accepts_loss and group.successor is not None:
        return (group.successor,)
    if group.owner in reporting:
        # It has every write, unless its disk was restored. The others are given time to show that.
        is_complete = all(node in reporting for node in group.witnesses)
        wait_ms = PATIENCE_MS if any(node in reporting for node in group.witnesses) else SILENCE_MS
        return reporting if is_complete or _has_waited(group, evidence, wait_ms) else ()
    return group.witnesses if group.is_protected and (group.settings.fails_over or group.is_switching_over) else ()


def _hand_over(
    group: FailoverGroup, evidence: Evidence, owner: NodeId, finals: dict[NodeId, SnapshotId]
) -> FailoverGroup:
    base, report = finals[owner], evidence.reports[owner]
    standbys = tuple(node for node in group.witnesses if node != owner and node in finals)
    takeover = Takeover(
        at_ms=evidence.now_ms,
        source_name=evidence.owner_name,
        is_planned=group.is_switching_over,
        is_forced=group.accepts_loss,
        data_at_ms=report.final_at_ms,
        failed_at_ms=evidence.owner_failed_at_ms,
    )
    earlier = (last for last in group.ancestors if last.epoch < base.epoch)
    return group.revised(
        owner=owner,
        mount=report.mount,
        epoch=group.version + 1,
        ancestors=(*earlier, base)[-ANCESTORS_KEPT:],
        phase=FailoverPhase.SERVING,
        successor=None,
        accepts_loss=False,
        since_ms=None,
        synchronous=standbys,
        witnesses=standbys,
        is_protected=any(finals[node] == base for node in standbys),
        change=None,
        failure="",
        retry_at_ms=None,
        takeover=group.takeover if owner == group.owner else takeover,
    )


def _has_waited(group: FailoverGroup, evidence: Evidence, wait_ms: int) -> bool:
    return group.since_ms is not None and evidence.now_ms >= group.since_ms + wait_ms
