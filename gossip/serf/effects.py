"""Effects and notifications of the Serf layer, in list order."""

import enum

import msgspec

from gossip.effects import LogMessage
from gossip.serf.member_table import SerfMember, StatusChange
from gossip.swim_and_serf_messages import Address
from orca.model.units import Instant


class QueryKey(msgspec.Struct, frozen=True):
    """Identifies a query by its Lamport time and its sender's random ID."""

    ltime: int
    query_id: int


class StatusChanged(msgspec.Struct, frozen=True, kw_only=True):
    """The same change happened to these members; there are several only when coalescing."""

    change: StatusChange
    members: tuple[SerfMember, ...]


class UserEventReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A user event, including this node's own."""

    ltime: int
    name: str
    payload: bytes
    is_coalescable: bool


class QueryReceived(msgspec.Struct, frozen=True, kw_only=True):
    """An incoming query. Respond at most once, with the same `key`, before `deadline`."""

    key: QueryKey
    name: str
    payload: bytes
    source_node: str
    deadline: Instant


class QueryStarted(msgspec.Struct, frozen=True, kw_only=True):
    """The local query `handle` was sent; `expected` members may respond until `deadline`."""

    handle: int
    key: QueryKey
    expected: int
    deadline: Instant


class QueryAcked(msgspec.Struct, frozen=True, kw_only=True):
    """`node` acknowledged the local query `handle`."""

    handle: int
    node: str


class QueryResponseReceived(msgspec.Struct, frozen=True, kw_only=True):
    """The response from `node` to the local query `handle`; at most one per node."""

    handle: int
    node: str
    payload: bytes


class QueryEnded(msgspec.Struct, frozen=True, kw_only=True):
    """The local query `handle` has ended."""

    handle: int
    acks: int
    answers: int
    expected: int


class KeyOperation(enum.Enum):
    """A keyring operation on all members, with Serf's values."""

    INSTALL = "install-key"
    USE = "use-key"
    REMOVE = "remove-key"
    LIST = "list-keys"


class KeyReport(msgspec.Struct, frozen=True, kw_only=True):
    """The result of one key operation.

    `failures` has the errors that members reported. `silent` lists members that did not respond, if their names are
    known (a Serf agent reports only counts). For a listing, `keys` and `primary_keys` (base64) count the members that
    have each key.
    """

    operation: KeyOperation
    expected: int
    answered: int
    failures: dict[str, str]
    silent: tuple[str, ...]
    keys: dict[str, int]
    primary_keys: dict[str, int]

    @property
    def is_complete(self) -> bool:
        """Whether every member responded without an error."""
        return not self.failures and not self.silent and self.answered >= self.expected


class KeyCommandEnded(msgspec.Struct, frozen=True, kw_only=True):
    """The key command `handle` has finished."""

    handle: int
    report: KeyReport


class RotationStep(enum.Enum):
    """The steps of a key rotation, in order."""

    INSTALL = "install"
    CHECK_INSTALLED = "check_installed"
    USE = "use"
    CHECK_USED = "check_used"
    REMOVE = "remove"
    CHECK_REMOVED = "check_removed"


class RotationProgressed(msgspec.Struct, frozen=True, kw_only=True):
    """One attempt at one step of the key rotation has finished."""

    step: RotationStep
    attempt: int
    report: KeyReport


class RotationEnded(msgspec.Struct, frozen=True, kw_only=True):
    """The key rotation finished, or stopped at `step` because of `reason`. It can be restarted."""

    is_done: bool
    step: RotationStep
    reason: str = ""


class SendUser(msgspec.Struct, frozen=True, kw_only=True):
    """Send `payload` once, directly to a member, as a memberlist user message."""

    to: Address
    payload: bytes


class Rejoin(msgspec.Struct, frozen=True, kw_only=True):
    """Push/pull with a lost peer, as for a join."""

    node: str
    address: Address


class ChangeMeta(msgspec.Struct, frozen=True, kw_only=True):
    """The local tags changed: announce `meta()` with the next incarnation."""


class KeyringChanged(msgspec.Struct, frozen=True, kw_only=True):
    """Barrier: persist the keyring, primary first, before the following response reports success."""

    keys: tuple[bytes, ...]


class SavedPeer(msgspec.Struct, frozen=True, kw_only=True):
    """A member to reconnect to after a restart."""

    node: str
    address: Address


class PersistPeers(msgspec.Struct, frozen=True, kw_only=True):
    """Persist this for the node's next start, replacing the previous value.

    The times are the next values of the clocks; earlier events and queries are not redelivered. `incarnation` is
    SWIM's, filled in by `gossip.machine` (0 if it was not).
    """

    peers: tuple[SavedPeer, ...]
    ltime: int
    event_ltime: int
    query_ltime: int
    incarnation: int = 0


class LeaveSwim(msgspec.Struct, frozen=True, kw_only=True):
    """The leave intent has been broadcast: leave SWIM now, then step `SwimLeft`."""


class Left(msgspec.Struct, frozen=True, kw_only=True):
    """The graceful leave is complete, and the node may shut down."""


class NameLost(msgspec.Struct, frozen=True, kw_only=True):
    """A majority considers `owner` the owner of this node's name, so it must stop or be renamed."""

    owner: Address
    matching: int
    answers: int


type SerfEffect = (
    StatusChanged
    | UserEventReceived
    | QueryReceived
    | QueryStarted
    | QueryAcked
    | QueryResponseReceived
    | QueryEnded
    | KeyCommandEnded
    | RotationProgressed
    | RotationEnded
    | SendUser
    | Rejoin
    | ChangeMeta
    | KeyringChanged
    | PersistPeers
    | LeaveSwim
    | Left
    | NameLost
    | LogMessage
)
