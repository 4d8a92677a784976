"""Commands about projects whose volumes fail over. The scheduler changes their groups in its plans."""

from consensus.state.commands.base import Change, SystemCommand
from consensus.state.records.volume_transfers import VolumeRef
from orca.model.ids import NodeId, ProjectName
from orca.model.units import WallMs

LostSpan = tuple[WallMs, WallMs]
"""The `data_at_ms` of a takeover, and the last write of the former owner."""


class SwitchProject(Change, frozen=True, kw_only=True, tag="switch_project"):
    """Ask for a switchover to the standby on `node`. With `accepts_loss`, it replaces an owner that has failed."""

    project: ProjectName
    node: NodeId
    accepts_loss: bool = False


class RecordSetAside(SystemCommand, frozen=True, kw_only=True, tag="record_set_aside"):
    """`node` has set data of `volume` aside in `place`, under the name `transfer`."""

    node: NodeId
    transfer: str
    volume: VolumeRef
    place: str
    lost_span: LostSpan | None = None


FailoverCommand = SwitchProject | RecordSetAside
