"""Commands that move volumes, keep and promote standbys, and remove volumes."""

import msgspec

from consensus.state.commands.base import Change, SystemCommand
from orca.model.ids import AllocationId, NodeId
from orca.model.units import WallMs


class _VolumeChange(Change, frozen=True, kw_only=True):
    volume: str


class MoveVolume(_VolumeChange, frozen=True, kw_only=True, tag="move_volume"):
    """Start move `move` of the volume, and of those that must stay with it."""

    move: str
    source: NodeId
    target: NodeId


class CancelMove(_VolumeChange, frozen=True, kw_only=True, tag="cancel_volume_move"):
    """End a move before its target owns the data."""

    move: str


class SetFileStandby(_VolumeChange, frozen=True, kw_only=True, tag="set_standby"):
    """Keep a copy on `target`, and request a refresh. `standby` is its ID, unless `target` already keeps one."""

    standby: str
    source: NodeId
    target: NodeId
    interval_ms: int
    pause_max_ms: int


class RemoveFileStandby(_VolumeChange, frozen=True, kw_only=True, tag="remove_standby"):
    """Stop refreshing a standby and delete its copy."""

    standby: str


class PromoteFileStandby(_VolumeChange, frozen=True, kw_only=True, tag="promote_standby"):
    """Start move `move`, which makes the standby's copy the volume."""

    standby: str
    move: str


class RemoveVolume(_VolumeChange, frozen=True, kw_only=True, tag="remove_volume"):
    """Delete the volume's data on `nodes` and forget it, or with `is_set_aside` delete only what was set aside.

    With `copy_on`, only that node's copy is deleted, and the volume lives on in the others. `snapshot_at_ms` is the
    time, on its owner's clock, of the snapshot that was taken for the removal of a pooled volume.
    """

    removal: str
    nodes: tuple[NodeId, ...] = ()
    is_set_aside: bool = False
    copy_on: NodeId | None = None
    snapshot_at_ms: WallMs | None = None


class ReportMoveProgress(SystemCommand, frozen=True, kw_only=True, tag="report_move_progress"):
    """The target has received `copied_bytes`."""

    move: str
    copied_bytes: int
    total_bytes: int


class BeginSwitch(SystemCommand, frozen=True, kw_only=True, tag="begin_volume_switch"):
    """The pre-copy is complete: stop the replicas."""

    move: str


class SwitchOwner(SystemCommand, frozen=True, kw_only=True, tag="switch_volume_owner"):
    """The target has the data on disk, with these fingerprints by volume, and owns it from now on.

    A promotion forgets the source's allocations, except for the `finished` ones, which must not run again.
    """

    move: str
    fingerprints: dict[str, str] = msgspec.field(default_factory=dict)
    data_at_ms: WallMs | None = None
    finished: tuple[AllocationId, ...] = ()


class FinishMove(SystemCommand, frozen=True, kw_only=True, tag="finish_volume_move"):
    """The move is complete. `is_proven`: a replica is healthy on the moved data, so the source can delete its own."""

    move: str
    is_proven: bool


class FailMove(SystemCommand, frozen=True, kw_only=True, tag="fail_volume_move"):
    """The move cannot complete. Ignored once the target owns the data."""

    move: str
    failure: str


class ExtendFileStandby(SystemCommand, frozen=True, kw_only=True, tag="extend_standby"):
    """Add the volumes that the standby's services have mounted since it was set up."""

    standby: str


class ReportRefresh(SystemCommand, frozen=True, kw_only=True, tag="report_standby_refresh"):
    """A refresh that began after `request` has ended, and the copy now has the data as of `data_at_ms`."""

    standby: str
    request: int
    data_at_ms: WallMs | None = None
    pause_ms: int = 0
    failure: str = ""
    main_volume: str = ""


class ReportCleanup(SystemCommand, frozen=True, kw_only=True, tag="report_volume_cleanup"):
    """A node has handled a leftover, or failed to. `place` is where it set data aside.

    `last_write_at_ms` is when a file of that data last changed.
    """

    leftover: str
    place: str = ""
    failure: str = ""
    last_write_at_ms: WallMs | None = None


MoveCommand = (
    MoveVolume
    | CancelMove
    | PromoteFileStandby
    | ReportMoveProgress
    | BeginSwitch
    | SwitchOwner
    | FinishMove
    | FailMove
)
FileStandbyCommand = SetFileStandby | RemoveFileStandby | ExtendFileStandby | ReportRefresh
CleanupCommand = RemoveVolume | ReportCleanup
