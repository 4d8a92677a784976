"""API bodies for deploy locks and singleton leases."""

import msgspec

from orca.model.ids import AllocationId, LeaseEpoch, NodeId, ProjectName
from orca.model.units import WallMs


class LockView(msgspec.Struct, frozen=True, kw_only=True):
    """A project's deploy lock. If `expires_at_ms` is null, it is held until released.

    Only deploys that pass its `id` are accepted.
    """

    id: str
    project: ProjectName
    holder: str
    since_ms: WallMs
    origin: str = ""
    note: str = ""
    expires_at_ms: WallMs | None = None


class LeaseView(msgspec.Struct, frozen=True, kw_only=True):
    """A singleton's lease: the holding replica, its node and the fencing token."""

    allocation: AllocationId
    node: NodeId
    fence: LeaseEpoch
    node_name: str = ""
