"""What each node reports about its copy of a project's volumes."""

import enum
from typing import Final

import msgspec

from orca.model.ids import NodeId, ProjectName
from orca.model.units import WallMs


class SnapshotId(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """Snapshot `number` of the ownership `epoch`. Of two that descend from each other, the later one is greater.

    With a `patch`, it is the data that the owner committed after that snapshot, in this btrfs transaction.
    Only a standby that has replayed its patches has a snapshot of that.
    """

    epoch: int
    number: int
    patch: int = 0

    @property
    def is_patch(self) -> bool:
        """Whether it is later than the owner's snapshot of the same number."""
        return self.patch > 0

    @property
    def base(self) -> SnapshotId:
        """The owner's snapshot, without any patch."""
        return SnapshotId(self.epoch, self.number)

    @property
    def name(self) -> str:
        """The name of its directory."""
        return f"{self.epoch}-{self.number}-{self.patch}" if self.patch else f"{self.epoch}-{self.number}"


NO_SNAPSHOT: Final = SnapshotId(0, 0)
"""The position of an owner that has yet to take its first snapshot."""
WEAR_BYTES_PER_HOUR: Final = 20 * 2**30
"""What confirming a project's writes may write to the owner's disk at full speed: at once, and then in each hour."""


class CopyFault(enum.Enum):
    """What is wrong with a node's copy."""

    NONE = "none"
    FULL = "full"
    """Its pool is nearly full and cannot grow."""
    DAMAGED = "damaged"
    """Some of its files cannot be read, or differ from the owner's."""
    UNAVAILABLE = "unavailable"
    """Its pool cannot be used at the moment, or hangs."""
    MISSING = "missing"
    """The node is the owner, but does not have the current data."""


class HoldDelay(enum.Enum):
    """The worst that has happened to a project's held responses in the last minutes."""

    NONE = "none"
    SLOW = "slow"
    """One waited for seconds, while data was on its way to a standby."""
    TIMED_OUT = "timed_out"
    """One failed, because no standby received anything."""


class ChangeReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The owner has ended one of the two steps of the change of volumes `change`, with a `failure` if that is set."""

    change: str
    is_switched: bool = False
    failure: str = ""


class CopyReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a member says after it has stored `version` of its `group`. `mount` changes when unsynced writes are lost.

    `final` is its newest snapshot. It is set only in an election, when it can no longer change, and has everything that
    was written before `final_at_ms`. `problem` explains the `fault`, or else why responses cannot be confirmed.
    `was_damaged` stays set for an hour after a damaged copy was found, and decides nothing. `daily_write_bytes` is what
    the member's snapshots would write to its disk in a day, at the rate of the last minutes. A member `is_slow` if its
    own small writes keep taking long. A standby times those only when the project has stalled. `wrong_patch` is set for
    an hour after it has found that patches differed from a snapshot, and says how.

    The other fields are the owner's. `following` are the standbys that accept its snapshots, and `failures` says why
    others do not. Those in `behind_since_ms` are more than a few seconds behind, and lack what was written since then.
    `is_confirmed` means that a synchronous standby has all that was written before `version`, and `has_stepped_down`
    that the writers have stopped and the successor has everything. `warning` is set while a preview is out of space.
    `delay` says whether responses have waited long for a standby. `is_stuck` means that the owner is slow, or that
    sending to every standby fails, stands still or is slow. `is_wear_limited` means that the limit on disk wear has
    recently delayed responses, and `distrusts_patches` that it takes a snapshot for each write since a wrong patch.
    """

    group: str
    version: int = 0
    mount: str = ""
    has_data: bool = False
    fault: CopyFault = CopyFault.NONE
    problem: str = ""
    was_damaged: bool = False
    final: SnapshotId | None = None
    final_at_ms: WallMs | None = None
    following: tuple[NodeId, ...] = ()
    failures: dict[NodeId, str] = {}
    behind_since_ms: dict[NodeId, WallMs] = {}
    is_confirmed: bool = False
    has_stepped_down: bool = False
    change: ChangeReport | None = None
    warning: str = ""
    daily_write_bytes: int = 0
    delay: HoldDelay = HoldDelay.NONE
    is_stuck: bool = False
    is_slow: bool = False
    wrong_patch: str = ""
    is_wear_limited: bool = False
    distrusts_patches: bool = False
    failing: tuple[NodeId, ...] = ()
    """The standbys in `failures` that are not merely slow."""


class PoolReport(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's btrfs pool and the `copies` in it. `problem` says why it cannot have one.

    `room_bytes` is about how much more it could take, including what it can grow by, and `free_bytes` how much
    it could take at once. `warning` is a problem that does not keep it from being used.
    """

    problem: str = ""
    room_bytes: int = 0
    copies: dict[ProjectName, CopyReport] = {}
    warning: str = ""
    free_bytes: int = 0
