"""The rules of a standby's journal, with which it confirms writes before it has stored their snapshot. No I/O.

Storing a snapshot takes several btrfs transactions, and appending its stream to a file takes one sync. So the owner
sends its patches, and the streams of small snapshots, as *increments*. Each builds on the one before. After 2 s it also
has the standby store a snapshot that includes them, which makes them obsolete. Until then they are *pending*.

A standby *replays* pending increments, by storing their snapshots, if its owner falls silent or an election begins.
They have confirmed writes, so it takes no part in an election before that. The simulator shares these rules.
"""

from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.records.failover import FailoverPhase
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.increments import following
from node.app_data.replication.messages import Increment, Inventory, Offer
from orca.model.failover.reports import CopyFault, CopyReport, SnapshotId

REPLAY_AFTER_S: Final = 3.0
"""The owner's silence after which a standby replays. A takeover begins later, and so need not wait for that."""
PENDING_BYTES_MAX: Final = 8 * 2**20
"""The most that a standby keeps in its journal, and so in memory. An owner stays below this by itself."""


class Journal(NamedTuple):
    """The contents of a standby's journal. Only if it `is_synced` are all `increments` known to be on disk.

    `failure` is why the last replay failed.
    """

    increments: tuple[Increment, ...] = ()
    is_synced: bool = True
    failure: str = ""

    def pending(self, record: MemberRecord) -> tuple[Increment, ...]:
        """Return the increments that have writes which the stored snapshots lack.

        Those of an earlier epoch no longer count, because the election that ended it has decided what is kept.
        """
        newest = record.newest
        if newest is None:
            return ()
        later = following(self.increments, newest)
        # A journal never mixes epochs, because the first increments of one replace all that it had.
        return later if later and later[0].snapshot.epoch == record.group.epoch else ()

    def next_replay(self, record: MemberRecord) -> tuple[Increment, ...]:
        """Return what makes the next snapshot of a replay: the increment of a snapshot, or all the last patches."""
        pending = self.pending(record)
        for increment in pending:
            if not increment.snapshot.is_patch:
                return (increment,)
        return pending

    def end(self, record: MemberRecord) -> SnapshotId | None:
        """Return the snapshot of the last pending increment."""
        pending = self.pending(record)
        return pending[-1].snapshot if pending else None

    def is_open(self, record: MemberRecord, *, has_room: bool) -> bool:
        """Return whether the journal may confirm writes. That is a promise that it can be replayed."""
        if record.damage or not has_room:
            return False
        return not self.pending(record) or (self.is_synced and not self.failure)

    def continuation(self, record: MemberRecord, offer: Offer) -> tuple[Increment, ...]:
        """Return the increments of an offer that the journal lacks; none unless they follow it without a gap."""
        pending = self.pending(record)
        position = pending[-1].snapshot if pending else record.newest
        if position is None:
            return ()

        added = following(offer.increments, position)
        if not added or not added[0].follows(position):
            return ()
        size_bytes = sum(len(increment.stream) for increment in (*pending, *added))
        return added if size_bytes <= PENDING_BYTES_MAX else ()

    def inventory(self, record: MemberRecord, *, has_room: bool) -> Inventory:
        """Return a standby's response to an offer that it accepts."""
        return Inventory(
            snapshots=record.intact_snapshots,
            newest=record.newest,
            verified_at_ms=record.verified_at_ms,
            journal_end=self.end(record),
            is_journal_open=self.is_open(record, has_room=has_room),
            wrong_patch_in=record.wrong_patch_in,
        )

    def is_replay_due(self, record: MemberRecord, silence_s: float) -> bool:
        """Return whether to replay, when the last offer arrived `silence_s` ago."""
        if record.damage or not self.pending(record):
            return False
        return record.group.phase is FailoverPhase.ELECTING or silence_s >= REPLAY_AFTER_S

    def report(self, own: CopyReport, record: MemberRecord) -> CopyReport:
        """Add to a member's report that its newest snapshot lacks writes that it has confirmed, if it does."""
        if record.damage or not self.pending(record):
            return own

        if self.failure:
            problem = f"it cannot apply the last seconds of writes from its journal: {self.failure}"
            own = replace(own, fault=CopyFault.DAMAGED, problem=problem)
            if record.group.accepts_loss:
                return own

        # The election takes the newest snapshot of its guarantors for proof that no confirmed write is left behind.
        return replace(own, final=None, final_at_ms=None)
