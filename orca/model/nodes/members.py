"""API bodies for gossip members, status and keys."""

import enum

import msgspec

from orca.model.ids import NodeId
from orca.model.nodes.facts import NodeAvailability
from orca.model.observation import Observation


class _View(msgspec.Struct, frozen=True, kw_only=True):
    """Response body. Unknown fields are ignored, so that newer nodes can add some."""


class MemberState(enum.Enum):
    """Observed state of a gossip member."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"
    REMOVED = "removed"
    """Removed by an operator, regardless of what the member itself reports."""

    @property
    def is_gone(self) -> bool:
        """Whether the member is unreachable."""
        return self in {MemberState.LEFT, MemberState.FAILED, MemberState.REMOVED}

    @property
    def is_for_good(self) -> bool:
        """Whether the member is not expected to return with the same identity."""
        return self in {MemberState.LEFT, MemberState.REMOVED}


class MemberView(_View, frozen=True):
    """A member as seen by the responding node. `id` is null if it is not an Orca node.

    `state_age_ms` is the time in its current state. `heard_age_ms` is the time since its last direct response, or null
    if there was none or it is the observer. `rtt_ms` is the smoothed round-trip time of recent probes.
    `availability` shows a cordon or drain, and is null if the member is not a node of this cluster.
    """

    name: str
    id: NodeId | None
    address: str
    state: MemberState
    state_age_ms: int
    is_observer: bool = False
    heard_age_ms: int | None = None
    rtt_ms: float | None = None
    zone: str = ""
    version: str = ""
    tags: dict[str, str] = {}
    availability: NodeAvailability | None = None
    is_witness: bool = False


class NodesReply(_View, frozen=True):
    """All members, sorted by name. `health_score` rates the observer's own slowness; 0 is healthy."""

    observation: Observation
    members: tuple[MemberView, ...]
    health_score: int


class GossipReply(_View, frozen=True):
    """Gossip status of this node. Counters start at 0 when the node starts.

    `drops` counts discarded messages by layer and cause. `agent` is the RPC address of the Serf agent that provides
    membership, if any, and `problem` explains why it is unreachable. `rpc` is this node's Serf RPC address, if any.
    """

    observation: Observation
    address: str
    profile: str
    is_encrypted: bool
    is_paused: bool
    health_score: int
    fact_bytes: int
    counts: dict[str, int]
    drops: dict[str, int]
    queues: dict[str, int]
    agent: str = ""
    problem: str = ""
    rpc: str = ""


class KeyReport(_View, frozen=True):
    """Result of one keyring operation. Keys are shown by fingerprint.

    `silent` lists members that did not respond. `keys` and `primary_keys` count the members that have each key.
    """

    operation: str
    expected: int
    answered: int
    attempt: int = 1
    failures: dict[str, str] = {}
    silent: tuple[str, ...] = ()
    keys: dict[str, int] = {}
    primary_keys: dict[str, int] = {}


class KeysReply(_View, frozen=True):
    """The cluster's gossip keys, or the steps of a rotation."""

    observation: Observation
    reports: tuple[KeyReport, ...]
    is_done: bool = True
    reason: str = ""


class GossipKeyReply(_View, frozen=True):
    """The gossip encryption key in base64. Anyone who has it can read and forge gossip messages."""

    observation: Observation
    key: str


class RotateRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Replaces the gossip keys with `key` (16, 24 or 32 bytes in base64) or a generated one.

    With `allow_absent`, failed members do not block the rotation, but an operator must give them the key.
    """

    key: str = ""
    allow_absent: bool = False


class UserEventRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A user event for all members. `name` and the text `payload` may total at most 512 bytes."""

    name: str
    payload: str = ""
