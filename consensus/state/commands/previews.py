"""Commands about previews."""

from consensus.state.commands.base import CommandPart, SystemCommand
from orca.model.ids import NodeId, ProjectName
from orca.model.previews import Allowance
from orca.model.restores.views import VolumeSource
from orca.model.units import WallMs


class PreviewEntry(CommandPart, frozen=True, kw_only=True):
    """Makes `project` a preview of `source` with the data in `sources`.

    If that is None, it is a preview already and keeps its data.
    `pool_node` has the snapshot that `sources` name, if they do. `budget_bytes` needs schema 5.
    """

    project: ProjectName
    source: ProjectName
    allows: tuple[Allowance, ...] = ()
    expires_at_ms: WallMs | None = None
    asked_at_ms: WallMs | None = None
    sources: tuple[VolumeSource, ...] | None = None
    pool_node: NodeId | None = None
    budget_bytes: int | None = None


class ExpirePreview(SystemCommand, frozen=True, kw_only=True, tag="expire_copy"):
    """Delete as much of an expired preview as nothing uses. `removal` names the cleanup of its volumes."""

    project: ProjectName
    removal: str
