"""Apply offers and new snapshots to a member's record. No I/O; shared with the simulator."""

from collections.abc import Iterable

from msgspec.structs import replace

from consensus.state.records.failover import FailoverPhase
from node.app_data.history.retention import compacted
from node.app_data.pool.history_record import History, Pin
from node.app_data.pool.member_record import Holdings, MemberRecord
from node.app_data.replication.messages import Increment, Offer
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs


def rejection_of(record: MemberRecord, sender: NodeId, offer: Offer) -> str:
    """Return why a standby does not accept `offer`; empty if it does.

    This is what keeps an old owner from confirming a write. Such an owner may be cut off, and not know that it was
    replaced. But it needs a synchronous standby to accept an offer, and a takeover from an absent owner waits, unless
    it is forced, until each of those has stored the election in its record. From then on they reject that owner, also
    after a restart. What they accepted earlier is in the snapshots that they report, and the newest of those wins.
    """
    group = record.group
    is_from_owner = offer.group == group.id and offer.epoch == group.epoch and sender == group.owner
    if not is_from_owner or record.is_owner:
        return "it follows another owner"

    # After a voter was restored, another history may have given the same owner this epoch, but with other data.
    if offer.mount and group.mount and offer.mount != group.mount:
        return "it follows another history"

    # A snapshot that arrived after the member's report would confirm writes that the winner may lack.
    if group.phase is FailoverPhase.ELECTING:
        return "it is electing an owner"
    return ""


def common_parent(own: Iterable[SnapshotId], others: tuple[SnapshotId, ...]) -> SnapshotId | None:
    """Return the latest snapshot that two members both have."""
    return max(set(own).intersection(others), default=None)


def parent_for(record: MemberRecord, held: tuple[SnapshotId, ...]) -> SnapshotId | None:
    """Return the snapshot that an increment builds on, for a standby that has those in `held`."""
    parent = common_parent(record.snapshots, held)
    restored = record.restored
    if restored is None or parent is None or parent > restored.after:
        return parent

    # The standby has nothing from after the restore, so the restore's source is closest to the live data.
    is_source_common = restored.source in held and restored.source in record.snapshots
    return restored.source if is_source_common else parent


def with_taken(
    record: MemberRecord,
    snapshot: SnapshotId,
    data_at_ms: WallMs,
    holdings: Holdings,
    in_use: Iterable[SnapshotId],
    taken_at_ms: WallMs | None = None,
) -> MemberRecord:
    """Return the owner's record with a new snapshot. That enters the history if it has a `taken_at_ms`."""
    history = _extended(record, record.history, snapshot, taken_at_ms)
    added = replace(record, snapshots=(*record.snapshots, snapshot), data_at_ms=data_at_ms, seal=0, history=history)
    return added.thinned(holdings, in_use)


def with_received(record: MemberRecord, offer: Offer, seal: int) -> MemberRecord:
    """Return a standby's record with a new snapshot. If its data was damaged, that was sent whole and replaces it."""
    intact = record.intact_snapshots
    history = _extended(record, record.history.only(set(intact)), offer.snapshot, offer.taken_at_ms, offer.pins)
    verified_at_ms = record.verified_at_ms if intact else None
    added = replace(
        record,
        snapshots=(*intact, offer.snapshot),
        data_at_ms=offer.data_at_ms,
        seal=seal,
        damage="",
        history=history,
        verified_at_ms=verified_at_ms or offer.data_at_ms,
    )

    # Keep whatever the owner has too. If the response is lost, the owner does not keep the new one as a parent.
    held_by_owner = offer.holdings.get(record.group.owner, ())
    return added.thinned(offer.holdings, (*offer.in_use, *held_by_owner))


def with_replayed(record: MemberRecord, increment: Increment, seal: int) -> MemberRecord:
    """Return a standby's record with the snapshot of an increment from its journal."""
    added = replace(
        record,
        snapshots=(*record.snapshots, increment.snapshot),
        data_at_ms=increment.data_at_ms,
        seal=seal,
        history=_extended(record, record.history, increment.snapshot, increment.taken_at_ms),
    )

    # After a failed replay, a forced election may already have chosen the snapshot before this one.
    if record.group.accepts_loss:
        return added
    return added.thinned(record.holdings, record.holdings.get(record.group.owner, ()))


def with_offered(record: MemberRecord, offer: Offer) -> MemberRecord:
    """Return a standby's record with the owner's pins, and its knowledge of a wrong patch.

    The pins of a snapshot that is yet to arrive are stored with it.
    """
    record = record.with_wrong_patch(offer.wrong_patch_in)
    if offer.pins == record.history.pins:
        return record
    pins = [pin for pin in offer.pins if record.newest is not None and pin.snapshot <= record.newest]
    return replace(record, history=record.history.with_pins(pins))


def _extended(
    record: MemberRecord, history: History, snapshot: SnapshotId, taken_at_ms: WallMs | None, pins: Iterable[Pin] = ()
) -> History:
    if taken_at_ms is None:
        return history
    history = history.with_entry(snapshot, taken_at_ms).with_pins(pins)
    # Nothing expires by a snapshot's time. One wrong clock on the owner would erase the history of every member.
    return compacted(history, record.group.settings.history.keep_s)
