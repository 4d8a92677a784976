"""The messages of memberlist, and the Serf messages that they carry.

`gossip.codec` maps the field names to those on the wire. Addresses are text (`"10.0.0.7"`, `"fd00::7"`), incarnations
and sequence numbers are unsigned 32-bit, and Lamport times unsigned 64-bit.
"""

import enum
from typing import Final, NamedTuple

import msgspec

MEMBERLIST_VERSION: Final = bytes((1, 5, 2, 2, 5, 5))
"""`[pmin, pmax, pcur, dmin, dmax, dcur]`, as a current Serf agent announces it."""


class Address(NamedTuple):
    """A member's IP address, as text, and its port for packets and streams."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class Ping(msgspec.Struct, frozen=True, kw_only=True):
    """A probe, acknowledged by an `Ack` with the same `sequence`. An empty `node` matches any recipient."""

    sequence: int
    node: str = ""
    source: Address | None = None
    source_node: str = ""


class IndirectPing(msgspec.Struct, frozen=True, kw_only=True):
    """Asks the recipient to ping `node` at `target`, and with `wants_nack` to report a timeout."""

    sequence: int
    target: Address
    node: str
    wants_nack: bool = False
    source: Address | None = None
    source_node: str = ""


class Ack(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a ping. The payload belongs to the upper layer (in Serf, a coordinate)."""

    sequence: int
    payload: bytes = b""


class Nack(msgspec.Struct, frozen=True, kw_only=True):
    """An indirect ping got no ack in time, but the link to the requester works."""

    sequence: int


class Alive(msgspec.Struct, frozen=True, kw_only=True):
    """`node` is alive at `address`. Only the node itself raises its incarnation."""

    incarnation: int
    node: str
    address: Address
    meta: bytes = b""
    version: bytes = MEMBERLIST_VERSION


class Suspect(msgspec.Struct, frozen=True, kw_only=True):
    """`accuser` suspects that `node` has failed."""

    incarnation: int
    node: str
    accuser: str


class Dead(msgspec.Struct, frozen=True, kw_only=True):
    """`node` did not refute a suspicion in time, or it left if it is its own `accuser`."""

    incarnation: int
    node: str
    accuser: str


class User(msgspec.Struct, frozen=True, kw_only=True):
    """An opaque message of the upper layer."""

    payload: bytes


class StreamError(msgspec.Struct, frozen=True, kw_only=True):
    """The response to an unreadable stream."""

    message: str


class WireState(enum.IntEnum):
    """A member's state in a push/pull, with memberlist's values."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


class PushPullNode(msgspec.Struct, frozen=True, kw_only=True):
    """One member in a push/pull."""

    node: str
    address: Address
    meta: bytes
    incarnation: int
    state: WireState
    version: bytes


class PushPull(msgspec.Struct, frozen=True, kw_only=True):
    """The sender's full membership view and the upper layer's state.

    `is_compressed` is not content: it records how the message arrived, or asks for compression if worthwhile.
    """

    nodes: tuple[PushPullNode, ...]
    user_state: bytes = b""
    is_join: bool = False
    is_compressed: bool = False


type StateUpdate = Alive | Suspect | Dead
type PacketMessage = Ping | IndirectPing | Ack | Nack | Alive | Suspect | Dead | User
type StreamMessage = PushPull | Ping | Ack | User | StreamError


class LeaveIntent(msgspec.Struct, frozen=True, kw_only=True):
    """`node` is leaving, or was forced to leave by another member. `is_prune` removes it immediately."""

    ltime: int
    node: str
    is_prune: bool = False


class JoinIntent(msgspec.Struct, frozen=True, kw_only=True):
    """`node` joined at Lamport time `ltime`."""

    ltime: int
    node: str


class PastEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A user event in the history of a push/pull."""

    name: str
    payload: bytes


class PastEvents(msgspec.Struct, frozen=True, kw_only=True):
    """The user events with one Lamport time."""

    ltime: int
    events: tuple[PastEvent, ...]


class SerfState(msgspec.Struct, frozen=True, kw_only=True):
    """Serf's part of a push/pull. `status_ltimes` has the Lamport time of each member's status."""

    ltime: int
    status_ltimes: dict[str, int]
    left_members: tuple[str, ...]
    event_ltime: int
    events: tuple[PastEvents, ...]
    query_ltime: int


class UserEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A broadcast event. `is_coalescable` lets a receiver deliver only the latest event of that name."""

    ltime: int
    name: str
    payload: bytes
    is_coalescable: bool = False


class NodeFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Limits a query to these members."""

    nodes: tuple[str, ...]


class TagFilter(msgspec.Struct, frozen=True, kw_only=True):
    """Limits a query to members whose tag matches `expression` (RE2, unanchored). A missing tag is empty."""

    tag: str
    expression: str


type Filter = NodeFilter | TagFilter


class Query(msgspec.Struct, frozen=True, kw_only=True):
    """A broadcast query. Responses go directly to `source`."""

    ltime: int
    query_id: int
    source: Address
    source_node: str
    filters: tuple[Filter, ...] = ()
    wants_ack: bool = False
    is_local_only: bool = False
    relay_factor: int = 0
    timeout_ns: int = 0
    name: str = ""
    payload: bytes = b""


class QueryResponse(msgspec.Struct, frozen=True, kw_only=True):
    """One member's response to a query, or with `is_ack` its acknowledgement."""

    ltime: int
    query_id: int
    node: str
    is_ack: bool = False
    payload: bytes = b""


class Relay(msgspec.Struct, frozen=True, kw_only=True):
    """Asks the recipient to forward `message`, an encoded Serf message, to `target`."""

    target: Address
    target_node: str
    message: bytes


type SerfMessage = LeaveIntent | JoinIntent | SerfState | UserEvent | Query | QueryResponse | Relay


class KeyRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The payload of a key query; empty for a listing."""

    key: bytes = b""


class KeyResponse(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a key query. Keys are in base64."""

    is_success: bool
    message: str = ""
    keys: tuple[str, ...] = ()
    primary_key: str = ""


class ConflictMember(msgspec.Struct, frozen=True, kw_only=True):
    """The response to a conflict query: the member that owns the name in the responder's view."""

    node: str
    address: Address
    tags: dict[str, str]
    status: int
    version: bytes


class CoordinatePayload(msgspec.Struct, frozen=True, kw_only=True):
    """A Vivaldi coordinate as carried in acks, in seconds."""

    vector: tuple[float, ...]
    error: float
    adjustment: float
    height: float
