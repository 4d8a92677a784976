"""Records of volume moves, standbys and the data that they leave on nodes. All exist since schema 2."""

import enum

from consensus.state.records.base import Record
from orca.model.ids import NodeId, ServiceId
from orca.model.units import WallMs
from orca.model.volumes.storage import volume_label
from orca.model.volumes.views import MovePhase

Replica = tuple[ServiceId, int]
"""A service and a slot."""


class VolumeRef(Record, frozen=True, kw_only=True):
    """What a node needs to find a volume, even after its `VolumeRecord` is gone."""

    id: str
    path: str = ""
    engine_name: str = ""

    @property
    def label(self) -> str:
        """Display name for messages."""
        return volume_label(self.id, self.path)


class Transfer(Record, frozen=True, kw_only=True):
    """Volumes that are copied together. The names outlive the nodes."""

    id: str
    volumes: tuple[VolumeRef, ...]
    source: NodeId
    source_name: str
    target: NodeId
    target_name: str

    @property
    def volume_ids(self) -> frozenset[str]:
        """The IDs of `volumes`."""
        return frozenset(one.id for one in self.volumes)

    @property
    def label(self) -> str:
        """Display name for messages."""
        return ", ".join(one.label for one in self.volumes)


class MoveRecord(Transfer, frozen=True, kw_only=True):
    """A move, or the promotion of `standby`, which had the data as of `data_at_ms`.

    `restarts` are the replicas that the move has stopped and that are not placed again yet. `failed_drain_ms` is the
    `since_ms` of the source's drain during which the move failed. It identifies that drain without comparing clocks.
    `has_lost_copy` (since schema 3): the target lost the data before the move ended, so the source must keep its own.
    For a promotion's `lost_until_ms` and `last_write_at_ms` (since schema 3), see `VolumeMoveView`.
    """

    phase: MovePhase
    started_at_ms: WallMs
    changed_at_ms: WallMs
    copied_bytes: int = 0
    total_bytes: int = 0
    stopped_at_ms: WallMs | None = None
    restarts: tuple[Replica, ...] = ()
    standby: str = ""
    data_at_ms: WallMs | None = None
    failure: str = ""
    failed_drain_ms: WallMs | None = None
    has_lost_copy: bool = False
    lost_until_ms: WallMs | None = None
    last_write_at_ms: WallMs | None = None


class FileStandbyRecord(Transfer, frozen=True, kw_only=True):
    """A periodically refreshed copy, which has everything that was written before `data_at_ms`.

    `requests` counts the refreshes that users asked for, and `served` is the last of them that has ended.
    `main_volume` is the largest volume in the copy that has files, since schema 3.
    """

    interval_ms: int
    pause_max_ms: int
    since_ms: WallMs
    data_at_ms: WallMs | None = None
    pause_ms: int = 0
    failure: str = ""
    requests: int = 1
    served: int = 0
    main_volume: str = ""


class Cleanup(enum.Enum):
    """What a node must do about a leftover."""

    DELETE_COPY = "delete-copy"
    """Delete the staged copies of a transfer."""
    UNINSTALL = "uninstall"
    """Take a copy that did not become the volume out of the volume's place."""
    DELETE = "delete"
    SET_ASIDE = "set-aside"
    KEEP = "keep"
    """Nothing: the data has been set aside."""
    DELETE_SET_ASIDE = "delete-set-aside"


class LeftoverRecord(Record, frozen=True, kw_only=True):
    """Data of `volume` that `transfer` left on a node. `place` is the path where it was set aside."""

    transfer: str
    volume: VolumeRef
    node: NodeId
    action: Cleanup
    since_ms: WallMs
    place: str = ""
    failure: str = ""

    @property
    def key(self) -> str:
        """Its key in the cluster state."""
        return f"{self.transfer}/{self.action.value}/{self.volume.id}@{self.node}"

    @property
    def occupies_volume(self) -> bool:
        """Whether the data may be where a replica on that node would look for the volume."""
        return self.action in {Cleanup.UNINSTALL, Cleanup.DELETE, Cleanup.SET_ASIDE}
