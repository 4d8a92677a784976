"""The record of a replicated Postgres database, since schema 3. `consensus.postgres` explains how it changes."""

import enum

import msgspec

from orca.model.ids import NodeId
from orca.model.units import WallMs


class GroupPhase(enum.Enum):
    """The steps from one primary to the next. A failover skips `STEPPING_DOWN`."""

    PROMOTING = "promoting"
    SERVING = "serving"
    STEPPING_DOWN = "stepping-down"
    ELECTING = "electing"


class PostgresGroup(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, gc=False
):
    """The servers that hold copies of one database. Like its volumes, it outlives its service."""

    id: str
    password: str
    """Of the role with which the members replicate."""
    volumes: tuple[str, ...]
    """The mounted volume, then those that images declare."""
    members: dict[NodeId, int]
    """The slot of each member."""
    primary: NodeId
    """The latest primary, which has every acknowledged commit for as long as it has `primary_copy`."""
    primary_copy: str = ""
    seeded: tuple[NodeId, ...] = ()
    """The members that have had a copy. What another one has in the volume's place may be anything."""
    phase: GroupPhase = GroupPhase.PROMOTING
    epoch: int = 1
    """Counts the elections."""
    version: int = 1
    """Increases whenever the members have to act."""
    timeline: int = 0
    major: int = 0
    synchronous: dict[str, NodeId] = msgspec.field(default_factory=dict)
    """The copies of which the primary is to wait for any one."""
    guarantors: dict[str, NodeId] = msgspec.field(default_factory=dict, name="witnesses")  # the stored name is released
    """The copies that may be the only standby with some commit. They include `synchronous`."""
    is_protected: bool = False
    """Every acknowledged commit is on one of the `guarantors`."""
    is_asynchronous: bool = False
    successor: NodeId | None = None
    """The standby to switch over to, or the primary itself while it is restarted in place."""
    since_ms: WallMs | None = None
    """When the phase began or, while serving, when the primary stopped responding."""
    lost_versions: tuple[int, int] = (0, 0)
    """The range of versions that a forced quorum recovery may have discarded."""
    alone_since_ms: WallMs | None = None
    """Beside a witness (schema 6), when the primary began to acknowledge commits that are still on no standby."""
    stalled_since_ms: WallMs | None = None
    """Beside a witness, when the primary lost a standby that could still take over."""

    def __repr__(self) -> str:
        return f"PostgresGroup({self.id}, {self.phase.value} on {self.primary}, version {self.version})"
