"""API bodies for the Raft group."""

import enum

import msgspec

from orca.model.ids import NodeId
from orca.model.nodes.members import MemberState
from orca.model.observation import Observation


class RecoverRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Forces a new Raft group from the receiving node. `force` proceeds even if others may have a newer log."""

    force: bool = False


class QuorumRole(enum.Enum):
    """A node's role in the Raft group."""

    LEADER = "leader"
    VOTER = "voter"
    LEARNER = "learner"
    NONE = "none"


class QuorumMember(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's role and replication progress.

    `state` is its gossip state, or null if unknown. `index` is its last log index, `lag` the number of entries it is
    behind, and `contact_age_ms` the time since its last contact; only the leader knows these for other nodes. `reason`
    explains why it is or is not a voter.
    """

    id: NodeId
    name: str
    role: QuorumRole
    zone: str = ""
    state: MemberState | None = None
    state_age_ms: int | None = None
    index: int | None = None
    lag: int | None = None
    contact_age_ms: int | None = None
    reason: str = ""


class QuorumReply(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Status of the Raft group. `epoch` counts forced recoveries.

    `wanted` is the target number of voters. `voters_alive` counts those that gossip shows alive and able to store
    changes, and `has_quorum` is whether they are a majority. `host_clock_lead_ms` is how far the clock of the
    observer's host is ahead of the time in `observation`.
    """

    observation: Observation
    term: int
    epoch: int
    leader: NodeId | None
    commit_index: int
    applied_index: int
    wanted: int
    voters_alive: int
    has_quorum: bool
    members: tuple[QuorumMember, ...]
    last_change: str = ""
    host_clock_lead_ms: int = 0
