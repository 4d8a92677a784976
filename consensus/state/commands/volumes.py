"""Commands that record where volumes are and resolve their loss."""

from typing import ClassVar

import msgspec

from consensus.state.commands.base import Change, CommandPart, SystemCommand
from orca.model.ids import AllocationId, NodeId, ProjectName, ServiceId, SpecRevision


class Reservation(CommandPart, frozen=True, kw_only=True):
    """The nodes on which the bind mount of `path` may first be used; empty clears an earlier reservation.

    With `engine_name`, the volume is from now on the Docker volume of that name on `nodes`, wherever it was before.
    An empty name stands for Orca's own volume.
    """

    volume: str
    path: str
    nodes: tuple[NodeId, ...]
    engine_name: str | None = None


class ReserveVolumes(SystemCommand, frozen=True, kw_only=True, tag="reserve_volumes"):
    """Choose nodes for bind mounts. Volumes that a replica has written to keep their nodes.

    `seeds` has the `VolumeRecord.seed` of each volume that is about to get the client's files.
    `open_ports` are the host ports of the services that are being adopted with their volumes.
    """

    reservations: tuple[Reservation, ...]
    seeds: dict[str, str] = msgspec.field(default_factory=dict)
    open_ports: dict[ServiceId, tuple[int, ...]] = msgspec.field(default_factory=dict)


class ConfirmVolume(SystemCommand, frozen=True, kw_only=True, tag="confirm_volume"):
    """`node` has the volume. With `replaces`, it has the data that was lost on that node: restored or found again."""

    volume: str
    node: NodeId
    fingerprint: str
    path: str = ""
    replaces: NodeId | None = None


class ReportMissingVolume(SystemCommand, frozen=True, kw_only=True, tag="report_missing_volume"):
    """`allocation` cannot start because the volume is no longer on its node."""

    volume: str
    allocation: AllocationId


class ReportFileConflict(SystemCommand, frozen=True, kw_only=True, tag="report_file_conflict"):
    """The tracked files of these `revisions` cannot be put in place, because that would touch the app's data."""

    since: ClassVar[int] = 9

    revisions: dict[ServiceId, SpecRevision]
    message: str


class KeepWrittenFile(SystemCommand, frozen=True, kw_only=True, tag="keep_written_file"):
    """An app on `node` has written to the file that `project` mounts from `path`, which is therefore data."""

    since: ClassVar[int] = 9

    project: ProjectName
    path: str
    node: NodeId


class RecordVolumeBackup(SystemCommand, frozen=True, kw_only=True, tag="record_volume_backup"):
    """A backup of the volume that began at `at_ms` has been sent in full."""

    volume: str


class AcceptEmptyVolumes(Change, frozen=True, kw_only=True, tag="accept_empty_volumes"):
    """Give up the lost data that blocks `service`. `reservations` place its bind mounts again."""

    service: ServiceId
    reservations: tuple[Reservation, ...] = ()


VolumeCommand = (
    ReserveVolumes
    | ConfirmVolume
    | ReportMissingVolume
    | ReportFileConflict
    | KeepWrittenFile
    | RecordVolumeBackup
    | AcceptEmptyVolumes
)
