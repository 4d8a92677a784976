"""Commands that record where volumes are and resolve their loss."""

from typing import ClassVar, TypeAlias

from consensus.state.commands.base import Change, Duty, Part
from orca.model.ids import AllocationId, NodeId, ServiceId


class Reservation(Part, frozen=True, kw_only=True):
    """The nodes on which the bind mount of `path` may first be used; none lifts an earlier reservation."""

    volume: str
    path: str
    nodes: tuple[NodeId, ...]


class ReserveVolumes(Duty, frozen=True, kw_only=True, tag="reserve_volumes"):
    """Choose nodes for bind mounts. Volumes that a replica has written to keep their nodes."""

    since: ClassVar[int] = 2

    reservations: tuple[Reservation, ...]


class ConfirmVolume(Duty, frozen=True, kw_only=True, tag="confirm_volume"):
    """`node` has the volume. With `replaces`, it has the data that was lost on that node: restored or found again."""

    since: ClassVar[int] = 2

    volume: str
    node: NodeId
    fingerprint: str
    path: str = ""
    replaces: NodeId | None = None


class ReportMissingVolume(Duty, frozen=True, kw_only=True, tag="report_missing_volume"):
    """`allocation` cannot start because the volume is no longer on its node."""

    since: ClassVar[int] = 2

    volume: str
    allocation: AllocationId


class AcceptEmptyVolumes(Change, frozen=True, kw_only=True, tag="accept_empty_volumes"):
    """Give up the lost data that blocks `service`. `reservations` place its bind mounts again."""

    since: ClassVar[int] = 2

    service: ServiceId
    reservations: tuple[Reservation, ...] = ()


VolumeCommand: TypeAlias = ReserveVolumes | ConfirmVolume | ReportMissingVolume | AcceptEmptyVolumes
