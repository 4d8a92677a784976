"""A model of volumes and of the btrfs pool. Data is a set of writes, with one bit of an integer for each."""

from dataclasses import dataclass, field, replace
from typing import Final, TypeAlias

from node.app_data.pool.member_record import MemberRecord
from orca.model.failover import SnapshotId

Writes: TypeAlias = int
PRESENT: Final[Writes] = 1
"""The write that creates the volume's directory."""


@dataclass
class Volume:
    """Writable data. Once it `is_retired`, another copy has replaced it on the promise that nothing is lost."""

    writes: Writes = 0
    synced: Writes = 0
    is_retired: bool = False

    def sync(self) -> None:
        """Write everything to disk."""
        self.synced = self.writes

    def lose_power(self) -> None:
        """Drop what was not synced."""
        self.writes = self.synced


@dataclass
class MemberDirectory:
    """One group's directory in a pool. Its record and its snapshots are always on disk."""

    record: MemberRecord
    snapshots: dict[SnapshotId, Writes] = field(default_factory=dict)
    live: Volume | None = None

    @property
    def newest(self) -> Writes:
        """The contents of the newest snapshot."""
        return 0 if self.record.newest is None else self.snapshots[self.record.newest]

    def store(self, record: MemberRecord) -> None:
        """Store the record, and delete the snapshots that it does not list."""
        self.record = record
        self.snapshots = {snapshot: self.snapshots[snapshot] for snapshot in record.snapshots}

    def image(self) -> "MemberDirectory":
        """Return what an image of the disk would have."""
        live = None if self.live is None else Volume(self.live.synced, self.live.synced)
        return replace(self, snapshots=dict(self.snapshots), live=live)
