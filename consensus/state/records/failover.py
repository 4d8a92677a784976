"""The record of a project whose volumes fail over. It exists since schema 4; `consensus.failover` has its rules."""

import enum
from typing import Any, Final

from msgspec import field
from msgspec.structs import replace

from consensus.single_copy import may_go_alone
from consensus.state.records.base import Record
from consensus.state.records.volume_transfers import VolumeRef
from orca.model.failover.reports import SnapshotId
from orca.model.failover.settings import FailoverSpec, WriteHold
from orca.model.ids import NodeId, ProjectName
from orca.model.units import WallMs

UNATTACHED: Final = "failover:unattached inode=1 birth_ns=1"
"""The fingerprint of a volume until its new owner has mounted it. No directory matches it."""
EMPTIED: Final = "failover:emptied inode=1 birth_ns=1"
"""The fingerprint of a volume whose files were deleted while no replica used it."""


class FailoverPhase(enum.Enum):
    """The owner serves, stops its writers for a switchover, or is being elected."""

    SERVING = "serving"
    STEPPING_DOWN = "stepping-down"
    ELECTING = "electing"


class VolumeChange(Record, frozen=True, kw_only=True):
    """Volumes that move into the pool, or out of it. They are copied while in use until the change `is_switching`."""

    id: str
    volumes: tuple[VolumeRef, ...]
    is_removal: bool = False
    is_switching: bool = False

    @property
    def volume_ids(self) -> frozenset[str]:
        """The IDs of `volumes`."""
        return frozenset(volume.id for volume in self.volumes)


class Takeover(Record, frozen=True, kw_only=True):
    """The last change of owner. Unless it `is_planned`, unconfirmed writes after `data_at_ms` stayed on the source.

    If it `is_forced`, confirmed ones may have too.
    """

    at_ms: WallMs
    source_name: str
    is_planned: bool = False
    is_forced: bool = False
    data_at_ms: WallMs | None = None
    failed_at_ms: WallMs | None = None


class Deletion(Record, frozen=True, kw_only=True):
    """Volumes were removed or have left the pool, the last at `recorded_at_ms`. Since schema 5.

    The snapshot of `at_ms`, on the owner's clock, has them all. It is kept until `until_ms`.
    """

    at_ms: WallMs
    recorded_at_ms: WallMs
    until_ms: WallMs


class FailoverGroup(Record, frozen=True, kw_only=True):
    """The `members` whose pools have a project's `volumes`. Like them, it outlives the project's services.

    `version` rises with every change that members act on. An ownership has the version at which it began as its
    `epoch`, and lasts as long as the owner's pool stays mounted as `mount`. `ancestors` has the last snapshot of each
    recent epoch that the present data descends from. `recovered_at` is the first version after a forced quorum
    recovery. No earlier epoch may go on, because it may have ended in an entry that was discarded.

    One of the `synchronous` standbys confirms a write, or the owner alone if the group `is_asynchronous`. If it
    `is_protected`, every confirmed write is on one of the `guarantors`. `successor` is the standby that is meant to
    take over, and with `accepts_loss` it does so whatever it lacks. `since_ms` is when the present wait began. Until
    `retry_at_ms`, nothing stops the replicas again after the `failure` of a switchover or a change. A group without
    volumes lasts until its `deletion` can no longer be undone.

    Since schema 6, `stalled_since_ms` is when the project stopped working on an owner that seems healthy. It
    `is_on_trial` after a move for that reason, and a long stall then stays on record until the trial ends. Beside a
    witness, `alone_since_ms` is when the owner began to confirm writes that are still on no other node.

    Since schema 7, the group of a removed project `is_emptying` while all of its volumes are to leave the pool.
    Since schema 8, `settings` keep the earlier limits of the history until `less_history_at_ms`.
    """

    id: str
    project: ProjectName
    settings: FailoverSpec
    members: tuple[NodeId, ...]
    owner: NodeId
    volumes: tuple[VolumeRef, ...] = ()
    wasm_volumes: tuple[str, ...] = ()
    change: VolumeChange | None = None
    version: int = 1
    epoch: int = 1
    recovered_at: int = 0
    mount: str = ""
    ancestors: tuple[SnapshotId, ...] = ()
    phase: FailoverPhase = FailoverPhase.SERVING
    successor: NodeId | None = None
    accepts_loss: bool = False
    since_ms: WallMs | None = None
    synchronous: tuple[NodeId, ...] = ()
    guarantors: tuple[NodeId, ...] = field(default=(), name="witnesses")  # the stored name is released
    is_protected: bool = False
    is_asynchronous: bool = True
    has_had_standby: bool = False
    failure: str = ""
    retry_at_ms: WallMs | None = None
    takeover: Takeover | None = None
    deletion: Deletion | None = None
    stalled_since_ms: WallMs | None = None
    is_on_trial: bool = False
    alone_since_ms: WallMs | None = None
    is_emptying: bool = False
    less_history_at_ms: WallMs | None = None

    @property
    def volume_ids(self) -> frozenset[str]:
        """The IDs of the volumes in the pool."""
        return frozenset(volume.id for volume in self.volumes)

    @property
    def claimed_ids(self) -> frozenset[str]:
        """The IDs of the volumes that are in the pool or on their way there, and so can only be on the owner."""
        return self.volume_ids if self.change is None else self.volume_ids | self.change.volume_ids

    @property
    def closed_ids(self) -> frozenset[str]:
        """The IDs of the volumes that no replica may open at the moment."""
        if self.is_switching_over:
            return self.claimed_ids
        return self.change.volume_ids if self.change is not None and self.change.is_switching else frozenset()

    @property
    def is_switching_over(self) -> bool:
        """Whether the owner has begun to hand over to a standby."""
        return self.phase is not FailoverPhase.SERVING and self.successor is not None and not self.accepts_loss

    @property
    def standbys(self) -> tuple[NodeId, ...]:
        """The members other than the owner."""
        return tuple(node for node in self.members if node != self.owner)

    # A group serves two features, history and failover. Other code asks these for the part that it depends on.

    @property
    def keeps_history(self) -> bool:
        """Whether earlier snapshots are kept, so that the project can be restored to them."""
        return self.settings.history.keep_s > 0

    @property
    def has_snapshots(self) -> bool:
        """Whether the owner has snapshots to search, of present volumes or of removed ones."""
        return bool(self.volumes or self.deletion)

    @property
    def holds_responses(self) -> bool:
        """Whether responses wait for a standby. Only then can one take over by itself, and lose no confirmed write."""
        return self.settings.fails_over

    @property
    def has_standby_only_to_move(self) -> bool:
        """Whether a standby is added only for a switchover, and dropped after it. Such a move loses the history."""
        return self.settings.standbys == 0

    @property
    def is_alone(self) -> bool:
        """Whether no other node has the data or is meant to get it, so that no election could choose another owner."""
        return self.has_standby_only_to_move and not (self.standbys or self.change)

    @property
    def has_no_standby(self) -> bool:
        """Whether no standby confirms writes, and none takes over before the owner has adopted a later version."""
        return not self.synchronous and not self.is_protected

    @property
    def hold(self) -> WriteHold | None:
        """What a request that begins now needs for its confirmation; None if responses are not held."""
        if not self.volumes or not self.holds_responses:
            return None
        return WriteHold(project=self.project, group=self.id, epoch=self.epoch, timeout_s=self.settings.hold_timeout_s)

    def needs_standby(self, *, has_witness: bool) -> bool:
        """Return whether writes are not confirmed while no standby follows."""
        return self.holds_responses and not may_go_alone(self.settings, self.alone_since_ms, has_witness=has_witness)

    def recent_deletion(self, now_ms: WallMs) -> Deletion | None:
        """Return the removal of volumes that the history can still undo, if there is one."""
        return self.deletion if self.deletion is not None and now_ms < self.deletion.until_ms else None

    def descends_from(self, snapshot: SnapshotId) -> bool:
        """Return whether the present data is known to include all that `snapshot` has."""
        if snapshot.epoch == self.epoch or self.epoch < min(snapshot.epoch, self.recovered_at):
            return True  # after a recovery, the election has yet to show which data is the present one
        return any(last.epoch == snapshot.epoch and snapshot <= last for last in self.ancestors)

    def revised(self, **changes: Any) -> FailoverGroup:
        """Return the next version."""
        return replace(self, version=self.version + 1, **changes)
