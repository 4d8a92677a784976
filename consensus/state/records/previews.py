"""The record of a project that is a preview of another. It exists since schema 4; `handlers.previews` has its rules."""

import msgspec

from consensus.state.records.base import Record
from orca.model.ids import NodeId, ProjectName, SecretId
from orca.model.previews import Allowance
from orca.model.units import WallMs


class PreviewRecord(Record, frozen=True, kw_only=True):
    """A preview of `source`, which lasts as long as it has a service or a volume.

    `data` has the instant of each copied volume, and `asked_at_ms` the time that was asked for, if any. If the data
    comes from a snapshot, `pool_node` has that, and the preview keeps history. Nothing runs until it `has_data`.
    `volumes` are all that it has ever mounted. The `earlier_secrets` of the project are not its to delete.
    Its volumes may grow by `budget_bytes`, which exists since schema 5. None leaves that to the node with its pool.
    """

    source: ProjectName
    allows: tuple[Allowance, ...] = ()
    expires_at_ms: WallMs | None = None
    asked_at_ms: WallMs | None = None
    data: dict[str, WallMs] = msgspec.field(default_factory=dict)
    pool_node: NodeId | None = None
    has_data: bool = False
    is_expired: bool = False
    volumes: tuple[str, ...] = ()
    earlier_secrets: tuple[SecretId, ...] = ()
    budget_bytes: int | None = None
    is_rehearsal: bool = False
    """Whether an update has started it. Since schema 6."""
    keeps_binds: bool = False
    """Whether it may read the files of the host that its source only reads, as a rehearsal does since schema 7."""
