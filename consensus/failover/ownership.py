"""The next state of a group's ownership, given its members' reports. The package docstring has the rules."""

from typing import Final, assert_never

import msgspec
from msgspec.structs import replace

from consensus.failover.reports import Reports, can_fail_over, following_standbys, is_lost_standby, owner_report
from consensus.owner_election import FinalReport, elect_owner
from consensus.state.records.failover import FailoverGroup, FailoverPhase, Takeover
from orca.model.failover.reports import NO_SNAPSHOT, CopyFault, CopyReport, SnapshotId
from orca.model.failover.settings import FailoverSpec
from orca.model.ids import NodeId
from orca.model.units import WallMs, is_in_future

PATIENCE_MS: Final = 5_000
"""Time for a fault of the owner to pass, for a standby to follow it, and for the guarantors to report."""
SILENCE_MS: Final = 30_000
"""Time for an owner whose node is alive to report at all, and for the first guarantor to report before it resumes."""
STEP_DOWN_MS: Final = 180_000
"""Time for the writers to stop, and for the successor to get the last snapshot."""
RETRY_MS: Final = 600_000
"""The pause after the replicas were stopped in vain."""
ANCESTORS_KEPT: Final = 32
_VERSIONS_PER_QUORUM: Final = 1 << 32


class Evidence(msgspec.Struct, frozen=True, kw_only=True):
    """The leader's knowledge of a group's members.

    `owner_failed_at_ms` is set once the owner has been dead or of no use for too long. The `leaving` members should
    give up their role. `may_stop` is false while a job uses the volumes, because it must finish first. The members
    that are `lacking_room` are good standbys, but could not run all the services. `could_move` means that a standby
    would take over if the owner remained stuck, and `has_witness` that a witness stands in for a third server.
    """

    reports: Reports
    now_ms: WallMs
    owner_name: str = ""
    owner_failed_at_ms: WallMs | None = None
    leaving: frozenset[NodeId] = frozenset()
    may_stop: bool = True
    is_being_updated: bool = False
    """A switchover would undo the update, and could leave the snapshot for that behind."""
    lacking_room: frozenset[NodeId] = frozenset()
    could_move: bool = False
    is_about_to_move: bool = False
    """A time is set at which a standby takes over, unless the owner recovers."""
    has_witness: bool = False
    owned_projects: dict[NodeId, int] = {}
    """During an election, how many projects each node owns."""


def advance(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """Return the group after one step, or unchanged if it has to wait."""
    if group.since_ms is not None and group.since_ms > evidence.now_ms:
        return replace(group, since_ms=evidence.now_ms)  # the wait began on a clock that was ahead

    match group.phase:
        case FailoverPhase.SERVING:
            owner = working_owner(group, evidence)
            if owner is None:
                return _check_owner(group, evidence)
            return _supervise(group, owner, evidence)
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
    """Return the next time at which a wait may end; None if the group waits for no time."""
    deadlines = [group.retry_at_ms or 0]
    if group.since_ms is not None:
        deadlines += (group.since_ms + wait_ms for wait_ms in (PATIENCE_MS, SILENCE_MS, STEP_DOWN_MS))
    return min((WallMs(at_ms) for at_ms in deadlines if at_ms > now_ms), default=None)


def is_pausing(group: FailoverGroup, now_ms: WallMs) -> bool:
    """Return whether a recent failure keeps the replicas from being stopped again."""
    if group.retry_at_ms is None or is_in_future(group.retry_at_ms - RETRY_MS, now_ms):
        return False
    return now_ms < group.retry_at_ms


def in_quorum(group: FailoverGroup, quorum_epoch: int, now_ms: WallMs) -> FailoverGroup:
    """Return the group as it must be in `quorum_epoch`, which every forced quorum recovery raises."""
    # Members may have stored versions from entries that the recovery discarded, and would ignore lower ones.
    if is_versioned_in(group, quorum_epoch):
        return group
    first_version = quorum_epoch * _VERSIONS_PER_QUORUM
    if not group.mount:  # no owner is known to have served
        return replace(group, version=first_version, epoch=first_version)

    # A discarded entry may have named another owner or guarantor, so the recorded ones prove nothing.
    return replace(_electing(group, now_ms), version=first_version, recovered_at=first_version, is_protected=False)


def is_versioned_in(group: FailoverGroup, quorum_epoch: int) -> bool:
    """Return whether `in_quorum` has been applied to the group."""
    return group.version >= quorum_epoch * _VERSIONS_PER_QUORUM


def is_owned_in(group: FailoverGroup, quorum_epoch: int) -> bool:
    """Return whether the election that `in_quorum` begins is over."""
    return group.epoch >= quorum_epoch * _VERSIONS_PER_QUORUM


def with_settings(group: FailoverGroup, settings: FailoverSpec) -> FailoverGroup:
    """Return the group under new settings, which also lets a user retry without waiting."""
    if not group.holds_responses:
        # Responses went out without a standby, so one that took over now could lack their writes.
        is_protected = group.is_protected and group.is_switching_over
        group = replace(group, is_protected=is_protected, has_had_standby=bool(group.synchronous))
    return group.revised(settings=settings, retry_at_ms=None)


# Serving.


def _check_owner(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """Handle an owner that does not serve: record its first mount, begin an election, or wait for it."""
    report = evidence.reports.get(group.owner)
    if report is not None and report.mount and not group.mount:
        return group.revised(mount=report.mount, since_ms=None)

    # An owner that is back may have lost writes that a standby has confirmed, so it must not just resume (rule 4).
    is_gone = evidence.owner_failed_at_ms is not None
    has_usable_data = report is not None and report.has_data and report.fault is not CopyFault.UNAVAILABLE
    if has_usable_data and not is_gone:
        return _electing(group, evidence.now_ms)

    wait_ms = SILENCE_MS if report is None else PATIENCE_MS
    has_failed = is_gone or _has_waited(group, evidence, wait_ms)
    if has_failed and can_fail_over(group, evidence.reports):
        return _electing(group, evidence.now_ms)
    return replace(group, since_ms=evidence.now_ms) if group.since_ms is None else group


def _electing(group: FailoverGroup, now_ms: WallMs) -> FailoverGroup:
    return group.revised(phase=FailoverPhase.ELECTING, successor=None, accepts_loss=False, since_ms=now_ms)


def _supervise(group: FailoverGroup, owner: CopyReport, evidence: Evidence) -> FailoverGroup:
    """Make the standbys that follow a working owner synchronous, and then begin a switchover if one is due."""
    # An owner at an earlier version may still get confirmations from a standby that is no longer synchronous.
    if owner.version != group.version:
        return group
    if owner.is_confirmed:
        # Until now, a former synchronous standby may have been the only one with a confirmed write (rule 2).
        group = replace(group, guarantors=group.synchronous, is_protected=True, alone_since_ms=None)

    following = following_standbys(group, evidence.reports)
    if group.is_asynchronous and group.has_had_standby:
        # A standby that was given up for being slow follows again as soon as the project is idle.
        following = [node for node in following if not evidence.reports[node].is_slow]
    if not following:
        return _without_standby(group, evidence)
    group = replace(group, since_ms=None)

    # A guarantor with a fault could hold up an election, so such a standby counts only if there is no other.
    unfit = _unfit(evidence)
    fit = [node for node in following if node not in unfit]
    synchronous = tuple(fit or following)
    if synchronous != group.synchronous:
        # One entry changes both. Otherwise a standby could confirm a write, and an election not ask it (rule 2).
        guarantors = tuple(dict.fromkeys((*group.guarantors, *synchronous)))
        return group.revised(
            synchronous=synchronous, guarantors=guarantors, is_asynchronous=False, has_had_standby=True
        )
    return _begin_switchover(group, owner, evidence, fit)


def _without_standby(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """Decide whether an owner that no standby follows may confirm writes alone."""
    if group.needs_standby(has_witness=evidence.has_witness) and group.has_had_standby:
        if group.is_asynchronous:
            return group.revised(is_asynchronous=False)
        return _record_loss_of_standbys(group, evidence)

    if group.is_asynchronous:
        return replace(group, since_ms=None)
    # If the owner is at fault, it may never hear that it can go on alone, and no standby could take over any more.
    wait_ms = SILENCE_MS if evidence.could_move else PATIENCE_MS
    if evidence.is_about_to_move or not _has_waited(group, evidence, wait_ms):
        return replace(group, since_ms=group.since_ms or evidence.now_ms)

    if evidence.has_witness and group.holds_responses:
        group = replace(group, alone_since_ms=group.alone_since_ms or evidence.now_ms)
    # The same entry ends the protection. Otherwise a standby could take over from an owner that still confirms alone.
    return group.revised(synchronous=(), guarantors=(), is_protected=False, is_asynchronous=True, since_ms=None)


def _record_loss_of_standbys(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """Let reads pass once every synchronous standby is gone. Writes go on waiting for one."""
    # A slow standby still confirms writes. And if the owner is at fault, a takeover brings back reads and writes.
    has_hope = any(not is_lost_standby(group, evidence.reports, node) for node in group.synchronous)
    if group.has_no_standby or has_hope or evidence.could_move or evidence.is_about_to_move:
        return replace(group, since_ms=None)
    if not _has_waited(group, evidence, PATIENCE_MS):
        return replace(group, since_ms=group.since_ms or evidence.now_ms)

    # The same entry ends the protection, because a standby would lack what those reads show. The guarantors stay, since
    # they still have every confirmed write.
    return group.revised(synchronous=(), is_protected=False, since_ms=None)


def _unfit(evidence: Evidence) -> frozenset[NodeId]:
    """Return the members that are leaving or have a fault."""
    faulty = (node for node, report in evidence.reports.items() if report.fault is not CopyFault.NONE)
    return evidence.leaving.union(faulty)


# Switching over.


def _begin_switchover(group: FailoverGroup, owner: CopyReport, evidence: Evidence, fit: list[NodeId]) -> FailoverGroup:
    """Tell the owner to step down if a user has named a successor, or if it is unfit and a standby is `fit`."""
    successor = group.successor
    if successor is not None and successor not in group.synchronous:
        if group.has_standby_only_to_move:  # the successor is still getting its first snapshot
            return group
        return replace(group, successor=None, failure="the switchover was called off: its standby does not follow")

    with_room = [node for node in fit if node not in evidence.lacking_room]
    if successor is None and fit and group.owner in _unfit(evidence):
        successor = (with_room or fit)[0]
    # The newest data wins an election, even on a node that cannot run the services. They would then run nowhere.
    if successor is None and with_room and group.owner in evidence.lacking_room:
        successor = with_room[0]
    is_ready = owner.is_confirmed and group.change is None and evidence.may_stop and not evidence.is_being_updated
    if successor is None or not is_ready or is_pausing(group, evidence.now_ms):
        return group
    return group.revised(phase=FailoverPhase.STEPPING_DOWN, successor=successor, since_ms=evidence.now_ms)


def _await_step_down(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """Begin the election once the writers have stopped and the successor has everything, or else give up."""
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


# Electing.


def _elect(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
    """End the election if the owner works again, or if a member is proved to have every confirmed write."""
    # An owner that still has its mount has lost nothing. But a forced recovery may have discarded its replacement.
    may_resume = not group.is_switching_over and group.recovered_at <= group.epoch
    if may_resume and working_owner(group, evidence) is not None:
        return group.revised(phase=FailoverPhase.SERVING, successor=None, accepts_loss=False, since_ms=None)

    finals = _final_reports(group, evidence)
    candidates = _candidates(group, evidence, tuple(finals))
    winner = elect_owner(
        {node: node for node in candidates},
        group.version,
        finals,
        oldest=NO_SNAPSHOT,
        preferred=group.successor or group.owner,
        unfit=_unfit(evidence) | evidence.lacking_room,
        loads=evidence.owned_projects,
    )
    if winner is None:
        return group
    return _hand_over(group, evidence, winner.node, {node: final.position for node, final in finals.items()})


def _final_reports(group: FailoverGroup, evidence: Evidence) -> dict[NodeId, FinalReport[SnapshotId]]:
    """Return the newest snapshot of each member that has joined this election."""
    finals = {}
    for node, report in evidence.reports.items():
        # A member that reported in an earlier election may have accepted snapshots, and confirmed writes, since.
        if report.final is None or report.version != group.version:
            continue
        if node == group.owner and evidence.owner_failed_at_ms is not None:  # it could not run the replicas
            continue
        finals[node] = FinalReport(node, report.version, report.final)
    return finals


def _candidates(group: FailoverGroup, evidence: Evidence, reporting: tuple[NodeId, ...]) -> tuple[NodeId, ...]:
    """Return the members that must all report before the one with the newest snapshot wins; none if nobody may win."""
    if group.accepts_loss and group.successor is not None:
        return (group.successor,)

    if group.owner in reporting:
        # The owner has stopped confirming. It has every write unless its disk was put back to an earlier state, so
        # the guarantors get some time to show a newer snapshot.
        missing = [node for node in group.guarantors if node not in reporting]
        wait_ms = PATIENCE_MS if len(missing) < len(group.guarantors) else SILENCE_MS
        if missing and not _has_waited(group, evidence, wait_ms):
            return ()
        return reporting

    # The owner may still be running. If one guarantor were left out, the owner could go on confirming writes with it,
    # and the winner would lack them (rule 3).
    if group.is_protected and (group.holds_responses or group.is_switching_over):
        return group.guarantors
    return ()


def _hand_over(
    group: FailoverGroup, evidence: Evidence, owner: NodeId, finals: dict[NodeId, SnapshotId]
) -> FailoverGroup:
    """Begin a new epoch, in which `owner` serves from its snapshot in `finals`."""
    base = finals[owner]
    report = evidence.reports[owner]
    standbys = tuple(node for node in group.guarantors if node != owner and node in finals)
    earlier_epochs = (ancestor for ancestor in group.ancestors if ancestor.epoch < base.epoch)

    takeover = Takeover(
        at_ms=evidence.now_ms,
        source_name=evidence.owner_name,
        is_planned=group.is_switching_over,
        is_forced=group.accepts_loss,
        data_at_ms=report.final_at_ms,
        failed_at_ms=evidence.owner_failed_at_ms,
    )
    return group.revised(
        owner=owner,
        mount=report.mount,
        # Even the same owner gets a new epoch. It must not confirm a request whose write it has lost (rules 1 and 4).
        epoch=group.version + 1,
        ancestors=(*earlier_epochs, base)[-ANCESTORS_KEPT:],
        phase=FailoverPhase.SERVING,
        successor=None,
        accepts_loss=False,
        since_ms=None,
        synchronous=standbys,
        guarantors=standbys,
        # If every standby is behind, a second takeover would lose the confirmed writes that only this owner has.
        is_protected=any(finals[node] == base for node in standbys),
        change=None,
        failure="",
        retry_at_ms=None,
        takeover=group.takeover if owner == group.owner else takeover,
        alone_since_ms=group.alone_since_ms if owner == group.owner else None,
        stalled_since_ms=None,
        is_on_trial=group.stalled_since_ms is not None and owner != group.owner,
    )


def _has_waited(group: FailoverGroup, evidence: Evidence, wait_ms: int) -> bool:
    return group.since_ms is not None and evidence.now_ms >= group.since_ms + wait_ms
