"""The messages between the owner of a project's volumes and its standbys. No I/O."""

import enum
from typing import Final

import msgspec

from node.app_data.pool.history_record import Pin
from node.mesh.message_decoder import reader
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId, ProjectName
from orca.model.units import WallMs


class Increment(msgspec.Struct, frozen=True, kw_only=True):
    """The whole `stream` that turns `parent` into `snapshot`, in zlib's format. The times are those of an `Offer`.

    If `snapshot` is a patch, the stream has only the commands that change files (`patches`).
    A standby stores it in its journal, so its fields are a stored format.
    """

    snapshot: SnapshotId
    parent: SnapshotId
    stream: bytes
    data_at_ms: WallMs
    taken_at_ms: WallMs | None = None

    def follows(self, position: SnapshotId) -> bool:
        """Return whether it continues data at `position`. That of a snapshot also has the patches before it."""
        return self.parent == (position if self.snapshot.is_patch else position.base)


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """The owner of `epoch` has `snapshot`, with everything that was written before `data_at_ms`.

    The standby responds with its `Inventory`. If that lacks the snapshot, the output of `btrfs send` follows, and then
    another `Inventory`. `holdings` are the snapshots of all members, and `in_use` those being sent or compared.
    The snapshot has nothing from after `taken_at_ms`, and `pins` are those of the owner's history.

    If the standby `may_journal`, it is enough that its journal ends with the snapshot. The `increments` lead there.
    `mount` is that of the ownership. A patch is offered only in that way. No stream follows it, but the next offer may.

    `equal_patches` must lead from an earlier snapshot to the very data of this one, which the standby is to check.
    `wrong_patch_in` passes on that field of a member's record, here and in the response.

    With `is_comparison`, the digest of a snapshot that both have follows instead.
    """

    project: ProjectName
    group: str
    epoch: int
    snapshot: SnapshotId
    data_at_ms: WallMs
    holdings: dict[NodeId, tuple[SnapshotId, ...]] = {}
    in_use: tuple[SnapshotId, ...] = ()
    is_comparison: bool = False
    taken_at_ms: WallMs | None = None
    pins: tuple[Pin, ...] = ()
    may_journal: bool = False
    increments: tuple[Increment, ...] = ()
    mount: str = ""
    equal_patches: tuple[Increment, ...] = ()
    wrong_patch_in: str = ""


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """The intact `snapshots` of a standby that accepts the offer's epoch. `newest` may also be a damaged one.

    `journal_end` is the snapshot of the last pending increment, which confirms writes only if `is_journal_open`. The
    standby elects no other owner for `lease_s`.
    """

    snapshots: tuple[SnapshotId, ...] = ()
    newest: SnapshotId | None = None
    verified_at_ms: WallMs | None = None
    journal_end: SnapshotId | None = None
    is_journal_open: bool = False
    lease_s: float = 0.0
    wrong_patch_in: str = ""


class Standing(enum.Enum):
    """How a standby's data compares with an offered snapshot."""

    BEHIND = enum.auto()
    """It waits for the snapshot's stream."""
    NEEDS_SNAPSHOT = enum.auto()
    """Its journal has not taken the offered patch."""
    JOURNALLED = enum.auto()
    STORED = enum.auto()
    DAMAGED = enum.auto()
    """Its newest snapshot is the offered one, but cannot be trusted."""
    AHEAD = enum.auto()


def standing_of(inventory: Inventory, offered: SnapshotId, *, may_journal: bool) -> Standing:
    """Return what a response means. Both sides call this, and so agree on whether a stream follows."""
    # Storing an earlier snapshot than the journal's end would not make the journal obsolete, but unusable.
    latest = inventory.journal_end or inventory.newest
    if latest is not None and latest > offered:
        return Standing.AHEAD
    if inventory.newest == offered:
        return Standing.STORED if offered in inventory.snapshots else Standing.DAMAGED
    if may_journal and inventory.is_journal_open and inventory.journal_end == offered:
        return Standing.JOURNALLED
    return Standing.NEEDS_SNAPSHOT if offered.is_patch else Standing.BEHIND


read_offer: Final = reader(msgspec.msgpack.Decoder(Offer), "snapshot offer")
read_inventory: Final = reader(msgspec.msgpack.Decoder(Inventory), "snapshot inventory")
