"""Mutations of the rules by which a project's volumes change their owner, and by which writes are confirmed."""

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from consensus import owner_election
from consensus.failover import ownership
from consensus.failover.ownership import Evidence, _check_owner, _supervise, _without_standby
from consensus.scheduler.context import SchedulingContext
from consensus.scheduler.failover import controller as failover_controller
from consensus.scheduler.failover import owner_health
from consensus.scheduler.failover.controller import _stops
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.pool.member_record import MemberRecord
from node.app_data.pool_members.start_guard import StartGuard
from node.app_data.replication import lease, record_changes
from node.app_data.replication.journal import Journal
from node.app_data.replication.lane import Round
from node.app_data.replication.messages import Increment, Offer
from node.app_data.replication.shipping import Shipping
from node.app_data.volumes.transfer.ownership_fence import OwnershipFence
from orca.model.failover.reports import CopyReport
from orca.model.failover.settings import WriteHold
from orca.model.ids import AllocationId, NodeId
from simulations.failover import host, member
from simulations.failover.receiver import Receiver
from simulations.mutations.nodes import NodeBug
from simulations.mutations.postgres import ElectsTheFirstToReport, IgnoresPositions

_end_round: Final = Shipping.end_round
_next_replay: Final = Journal.next_replay
_report_journal: Final = Journal.report
_rejection_of: Final = record_changes.rejection_of
_with_received: Final = record_changes.with_received


class ElectsWithoutAllGuarantors(ElectsTheFirstToReport):
    """Hands the volumes to a standby before all guarantors have reported."""


class ElectsAnOlderSnapshot(IgnoresPositions):
    """Hands the volumes to any guarantor instead of the one with the newest snapshot."""


class ReceivesWhileElecting:
    """Accepts snapshots after it has reported its newest in an election."""

    @staticmethod
    def put(record: MemberRecord, sender: NodeId, offer: Offer) -> str:
        """Ignore the phase."""
        return _rejection_of(replace(record, group=replace(record.group, phase=FailoverPhase.SERVING)), sender, offer)


class ConfirmsInALaterEpoch:
    """Lets a later ownership confirm the writes of a request."""

    @staticmethod
    def put(group: FailoverGroup, hold: WriteHold) -> bool:
        """Accept any epoch from that of the request on."""
        return group.id == hold.group and group.epoch >= hold.epoch


class ResumesAfterReboot:
    """Lets an owner whose pool was mounted again go on in its old epoch."""

    @staticmethod
    def put(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
        """Only record the new mount."""
        own = evidence.reports.get(group.owner)
        if own is not None and own.has_data and own.mount != group.mount:
            return group.revised(mount=own.mount, since_ms=None)
        return _check_owner(group, evidence)


class CountsAnEarlierRound:
    """Confirms a ticket with a round that began before it was taken."""

    @staticmethod
    def put(shipping: Shipping, ended: Round, now: float, increment: Increment | None, *, keeps_previous: bool) -> None:
        """Count the tickets when the round ends."""
        ended = ended._replace(tickets=shipping._tickets)  # noqa: SLF001
        _end_round(shipping, ended, now, increment, keeps_previous=keeps_previous)


class ConfirmsUnchangedAlone:
    """Confirms a snapshot that a standby has already, without asking it again."""

    @staticmethod
    def put(shipping: Shipping, ended: Round, now: float, increment: Increment | None, *, keeps_previous: bool) -> None:
        """Count the round as acknowledged wherever its snapshot was."""
        _end_round(shipping, ended, now, increment, keeps_previous=keeps_previous)
        for lane in shipping.lanes.values():
            if lane.acknowledged is not None and lane.acknowledged.snapshot == ended.snapshot:
                lane.acknowledged = ended


class LeasesDespiteFrontends:
    """Uses a lease although a replica on another node may have written to a new owner."""

    @staticmethod
    def put(_state: object, _hold: WriteHold) -> bool:
        """Ignore where the replicas are."""
        return True


class OutlastsItsLease:
    """Lets an owner use a lease for longer than the standby stays out of an election."""


class ForgetsAGuarantor:
    """Drops a guarantor before the owner has confirmed that it no longer counts."""

    @staticmethod
    def put(group: FailoverGroup, owner: CopyReport, evidence: Evidence) -> FailoverGroup:
        """Replace the guarantors instead of adding to them."""
        after = _supervise(group, owner, evidence)
        return replace(after, guarantors=after.synchronous)


class FailsOverAfterGoingAlone:
    """Still counts as protected after the owner has confirmed writes alone."""

    @staticmethod
    def put(group: FailoverGroup, evidence: Evidence) -> FailoverGroup:
        """Keep the guarantors."""
        return replace(_without_standby(group, evidence), guarantors=group.guarantors, is_protected=group.is_protected)


class KeepsTheFrontends:
    """Leaves the stateless replicas running at a takeover."""

    @staticmethod
    def put(situation: SchedulingContext, before: FailoverGroup | None, after: FailoverGroup) -> Iterator[AllocationId]:
        """Stop only the replicas that mount a volume."""
        state = situation.state
        stops = _stops(situation, before, after)
        return (name for name in stops if state.spec_of(state.allocations[name]).mounts)


class StartsBeforeTheMount:
    """Starts a replica whether or not its volumes are mounted."""

    @staticmethod
    def put(_guard: StartGuard, *_arguments: object) -> str:
        """Find no reason to wait."""
        return ""


class StartsInAReplayedState:
    """Starts a replica on data that was handed over, while the log is replayed after a restart."""

    @staticmethod
    def put(_fence: OwnershipFence, _state: object) -> dict[AllocationId, str]:
        """Hold no replica back."""
        return {}


class TakesOverAtOnce:
    """Replaces an owner as soon as gossip gives it up."""


class DropsTheParent:
    """Keeps only the newest snapshot on a standby, so that it has no parent in common with the others."""

    @staticmethod
    def put(record: MemberRecord, offer: Offer, seal: int) -> MemberRecord:
        """Drop the earlier ones."""
        return replace(_with_received(record, offer, seal), snapshots=(offer.snapshot,))


class KeepsEverySnapshot:
    """Never deletes a snapshot."""

    @staticmethod
    def put(record: MemberRecord, *_arguments: object) -> MemberRecord:
        """Leave the record as it is."""
        return record


class ReportsBeforeTheReplay:
    """Reports its newest snapshot in an election although its journal has later writes."""

    @staticmethod
    def put(_journal: Journal, own: CopyReport, _record: MemberRecord) -> CopyReport:
        """Leave the journal out of the report."""
        return own


class GivesUpAFailedReplay:
    """Takes part in an election without the writes that it could not replay."""

    @staticmethod
    def put(journal: Journal, own: CopyReport, record: MemberRecord) -> CopyReport:
        """Leave the journal out of the report once its replay has failed."""
        return own if journal.failure else _report_journal(journal, own, record)


class ConfirmsBeforeTheSync:
    """Confirms increments that are only in the page cache."""

    @staticmethod
    def put(receiver: Receiver) -> None:
        """Count the journal as synced."""
        receiver.journal = receiver.journal._replace(is_synced=True)
        receiver._is_appending = False  # noqa: SLF001


class ReplaysOnlyTheLastPatch:
    """Leaves out the patches between a snapshot and the last one."""

    @staticmethod
    def put(journal: Journal, record: MemberRecord) -> tuple[Increment, ...]:
        """Keep the first one for its parent, and the last one."""
        increments = _next_replay(journal, record)
        return increments[:1] + increments[1:][-1:]


class ForgetsAnUnrecordedSnapshot:
    """Lets an owner that restarts go on from the last snapshot in its stored record."""

    @staticmethod
    def put(record: MemberRecord, _snapshot: object) -> MemberRecord:
        """Leave the record as it is."""
        return record


class StartsWhatItCannotStore:
    """Starts a replica that a restart of its node would forget, along with the takeover before it."""

    @staticmethod
    def put(_state: object, permits: object, _unstored: object) -> object:
        """Hold nothing back."""
        return permits


BUGS: Final = (
    NodeBug(part=ElectsWithoutAllGuarantors, place=owner_election, name="_is_complete", put=ElectsTheFirstToReport.put),
    NodeBug(part=ElectsAnOlderSnapshot, place=owner_election, name="_most_current", put=IgnoresPositions.put),
    NodeBug(part=ReceivesWhileElecting, place=record_changes, name="rejection_of", put=ReceivesWhileElecting.put),
    NodeBug(part=ConfirmsInALaterEpoch, place=member, name="may_confirm", put=ConfirmsInALaterEpoch.put),
    NodeBug(part=ResumesAfterReboot, place=ownership, name="_check_owner", put=ResumesAfterReboot.put),
    NodeBug(part=CountsAnEarlierRound, place=Shipping, name="end_round", put=CountsAnEarlierRound.put),
    NodeBug(part=ConfirmsUnchangedAlone, place=Shipping, name="end_round", put=ConfirmsUnchangedAlone.put),
    NodeBug(part=LeasesDespiteFrontends, place=lease, name="is_confined_to_owner", put=LeasesDespiteFrontends.put),
    NodeBug(part=OutlastsItsLease, place=lease, name="LEASE_S", put=5.0),
    NodeBug(part=ForgetsAGuarantor, place=ownership, name="_supervise", put=ForgetsAGuarantor.put),
    NodeBug(part=FailsOverAfterGoingAlone, place=ownership, name="_without_standby", put=FailsOverAfterGoingAlone.put),
    NodeBug(part=KeepsTheFrontends, place=failover_controller, name="_stops", put=KeepsTheFrontends.put),
    NodeBug(part=StartsBeforeTheMount, place=StartGuard, name="_reason", put=StartsBeforeTheMount.put),
    NodeBug(part=StartsInAReplayedState, place=OwnershipFence, name="_reasons", put=StartsInAReplayedState.put),
    NodeBug(part=TakesOverAtOnce, place=owner_health, name="TAKEOVER_AFTER_MS", put=0),
    NodeBug(part=DropsTheParent, place=record_changes, name="with_received", put=DropsTheParent.put),
    NodeBug(part=KeepsEverySnapshot, place=MemberRecord, name="thinned", put=KeepsEverySnapshot.put),
    NodeBug(part=ReportsBeforeTheReplay, place=Journal, name="report", put=ReportsBeforeTheReplay.put),
    NodeBug(part=GivesUpAFailedReplay, place=Journal, name="report", put=GivesUpAFailedReplay.put),
    NodeBug(part=ReplaysOnlyTheLastPatch, place=Journal, name="next_replay", put=ReplaysOnlyTheLastPatch.put),
    NodeBug(part=ConfirmsBeforeTheSync, place=Receiver, name="sync", put=ConfirmsBeforeTheSync.put),
    NodeBug(
        part=ForgetsAnUnrecordedSnapshot, place=MemberRecord, name="with_found", put=ForgetsAnUnrecordedSnapshot.put
    ),
    NodeBug(part=StartsWhatItCannotStore, place=host, name="hold_back_unstored", put=StartsWhatItCannotStore.put),
)
