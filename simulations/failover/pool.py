"""A model of volumes and of the btrfs pool. Data is a set of writes, with one bit of an integer for each."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Final

from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.journal import Journal
from node.app_data.replication.messages import Increment
from orca.model.failover.reports import SnapshotId

type Writes = int
PRESENT: Final[Writes] = 1
"""The write that creates the volume's directory."""


@dataclass
class Volume:
    """Writable data. Once it `is_retired`, another copy has replaced it on the promise that nothing is lost."""

    writes: Writes = 0
    synced: Writes = 0
    is_retired: bool = False
    transaction: int = 0
    """The number of the last commit that had any write."""

    def sync(self) -> None:
        """Write everything to disk."""
        self.transaction += self.synced != self.writes
        self.synced = self.writes

    def lose_power(self) -> None:
        """Drop what was not synced."""
        self.writes = self.synced


@dataclass
class Place:
    """A project's volume on a host: `plain` is its usual directory, and `bound` the live data mounted over it."""

    plain: Volume | None = None
    bound: Volume | None = None


def as_stream(changed: Writes) -> bytes:
    """Return the stream of an increment that adds or removes the writes in `changed`."""
    return changed.to_bytes(changed.bit_length() // 8 + 1, "little")


def applied(increments: Iterable[Increment], parent: Writes) -> Writes:
    """Return the contents that a series of increments makes of those of its parent."""
    writes = parent
    for increment in increments:
        writes ^= int.from_bytes(increment.stream, "little")
    return writes


@dataclass
class MemberDirectory:
    """One group's directory in a pool. Its snapshots are always on disk, and its record unless `on_disk` is set.

    `journal` is the file as a daemon would read it, and `synced_journal` what a power cut leaves of that.
    """

    record: MemberRecord
    snapshots: dict[SnapshotId, Writes] = field(default_factory=dict)
    live: Volume | None = None
    on_disk: MemberRecord | None = None
    journal: tuple[Increment, ...] = ()
    synced_journal: tuple[Increment, ...] = ()

    @property
    def newest(self) -> Writes:
        """The contents of the newest snapshot."""
        return 0 if self.record.newest is None else self.snapshots[self.record.newest]

    @property
    def durable(self) -> Writes:
        """What the newest snapshot and the journal would have after a power cut."""
        contents = dict(self.snapshots)
        writes = self.newest
        for increment in Journal(self.synced_journal).pending(self.record):
            if increment.parent in contents:
                writes = applied([increment], contents[increment.parent])
                contents[increment.snapshot] = writes
        return writes

    def contents_at(self, position: SnapshotId) -> Writes:
        """Return what the member has at a position that it has reported."""
        if self.live is not None and position == self.live_position():
            return self.live.synced
        return self.snapshots.get(position, 0)

    def live_position(self) -> SnapshotId | None:
        """Return the patch that equals the live data on disk; None if the newest snapshot does."""
        if self.live is None or self.live.synced == self.newest:
            return None
        return self.record.live_position(self.live.transaction)

    def store(self, record: MemberRecord) -> None:
        """Store the record, and delete the snapshots that it does not list."""
        self.record = record
        self.on_disk = None
        self.snapshots = {snapshot: self.snapshots[snapshot] for snapshot in record.snapshots}

    def store_later(self, record: MemberRecord) -> None:
        """Change the record only in memory, and delete the snapshots that neither version lists."""
        self.on_disk = self.on_disk or self.record
        self.record = record
        listed = (*self.on_disk.snapshots, *record.snapshots)
        self.snapshots = {snapshot: self.snapshots[snapshot] for snapshot in listed}

    def reopen(self) -> None:
        """Read the record from disk, as a daemon does when it starts."""
        if self.on_disk is not None:
            self.store_later(self.on_disk.with_found(max(self.snapshots, default=None)))

    def lose_power(self) -> None:
        """Drop what was not synced."""
        self.journal = self.synced_journal
        if self.live is not None:
            self.live.lose_power()

    def image(self) -> MemberDirectory:
        """Return what an image of the disk would have."""
        live = None if self.live is None else replace(self.live, writes=self.live.synced, is_retired=False)
        image = replace(self, snapshots=dict(self.snapshots), live=live, journal=self.synced_journal)
        image.reopen()
        return image
