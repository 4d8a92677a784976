"""The messages between the owner of a project's volumes and its standbys. No I/O."""

from typing import Final

import msgspec

from node.app_data.pool.history_record import Pin
from node.mesh.message_decoder import reader
from orca.model.failover import SnapshotId
from orca.model.ids import NodeId, ProjectName
from orca.model.units import WallMs


class Offer(msgspec.Struct, frozen=True, kw_only=True):
    """The owner of `epoch` has `snapshot`, with everything that was written before `data_at_ms`.

    The standby responds with its `Inventory`. If that lacks the snapshot, the output of `btrfs send` follows, and then
    another `Inventory`. `holdings` are the snapshots of all members, and `in_use` those being sent or compared.
    The snapshot has nothing from after `taken_at_ms`, and `pins` are those of the owner's history.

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


class Inventory(msgspec.Struct, frozen=True, kw_only=True):
    """The intact `snapshots` of a standby that accepts the offer's epoch. `newest` may also be a damaged one.

    A standby of 0.3.0 does not set `reads_extensions`: it knows only the kernel's commands (see `send_stream`).
    """

    snapshots: tuple[SnapshotId, ...] = ()
    newest: SnapshotId | None = None
    verified_at_ms: WallMs | None = None
    reads_extensions: bool = False


read_offer: Final = reader(msgspec.msgpack.Decoder(Offer), "snapshot offer")
read_inventory: Final = reader(msgspec.msgpack.Decoder(Inventory), "snapshot inventory")
