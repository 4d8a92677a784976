"""The membership interface that the node uses, independent of the backend.

It has two implementations: embedded gossip, and an external Serf agent (`gossip.rpc.external_agent`). One contract
suite (`tests/support/contracts/membership.py`) tests both. Reads return the current view from memory. Events go to
synchronous callbacks, which must not block or raise. Async calls have their own deadlines and raise these from
`orca.errors`:

- `InvalidRequestError`: the request is invalid (a name, size or key);
- `NotFoundError`: no such member or query;
- `NotAvailableError`: a temporary failure (a lost agent, too many requests);
- `NodeUnreachableError`: no join address responded.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from gossip.serf.effects import KeyOperation, KeyReport
from gossip.serf.member_table import MemberStatus, StatusChange
from gossip.swim_and_serf_messages import Address, Filter

__all__ = [
    "Acked",
    "EventReceived",
    "Finished",
    "KeyOperation",
    "KeyReport",
    "Member",
    "MemberStatus",
    "MembersChanged",
    "Membership",
    "MembershipEvent",
    "QueryParams",
    "QueryReceived",
    "QueryResult",
    "Responded",
    "StatusChange",
]


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """The current view of one member. `version` is `[pmin, pmax, pcur, dmin, dmax, dcur]`."""

    node: str
    address: Address
    tags: dict[str, str]
    status: MemberStatus
    version: bytes


class MembersChanged(msgspec.Struct, frozen=True, kw_only=True):
    """The same change happened to these members, shown in their new state."""

    change: StatusChange
    members: tuple[Member, ...]


class EventReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A user event, including this node's own. `ltime` is its Lamport time."""

    ltime: int
    name: str
    payload: bytes
    is_coalescable: bool


class QueryReceived(msgspec.Struct, frozen=True, kw_only=True):
    """An incoming query. Call `respond` with `query_id` at most once, before the query times out."""

    query_id: int
    ltime: int
    name: str
    payload: bytes


type MembershipEvent = MembersChanged | EventReceived | QueryReceived


class QueryParams(msgspec.Struct, frozen=True, kw_only=True):
    """A query to all members that match every filter.

    A `timeout_s` of 0 selects the default, which grows with the cluster. On lossy networks, `relay_factor` other
    members also relay each response.
    """

    name: str
    payload: bytes = b""
    filters: tuple[Filter, ...] = ()
    wants_ack: bool = False
    relay_factor: int = 0
    timeout_s: float = 0.0


class Acked(msgspec.Struct, frozen=True):
    """`node` received the query."""

    node: str


class Responded(msgspec.Struct, frozen=True):
    """The response from `node`."""

    node: str
    payload: bytes


class Finished(msgspec.Struct, frozen=True):
    """The query has ended. `reason` is set if it ended early."""

    reason: str = ""


type QueryResult = Acked | Responded | Finished


class Membership(Protocol):
    """A cluster, as seen by one member."""

    @property
    def node(self) -> str:
        """The local member's name."""
        ...

    def members(self) -> tuple[Member, ...]:
        """Return all members sorted by name, including failed and left ones that are not yet reaped."""
        ...

    def subscribe(self, sink: Callable[[MembershipEvent], None]) -> Callable[[], None]:
        """Send future events to `sink`, and return a function that unsubscribes."""
        ...

    async def join(self, addresses: Sequence[str], *, is_replaying: bool = False) -> int:
        """Join through these addresses (`host` or `host:port`) and return how many responded, at least one.

        With `is_replaying`, user events from before the join are delivered too.
        """
        ...

    async def leave(self) -> None:
        """Leave gracefully, and return once the other members have been notified."""
        ...

    async def force_leave(self, node: str, *, is_prune: bool = False) -> None:
        """Mark a failed member as left; `is_prune` removes it immediately."""
        ...

    async def change_tags(self, tags: Mapping[str, str], removed: Sequence[str] = ()) -> None:
        """Delete the `removed` tags of this node, then set `tags`, leaving the others unchanged."""
        ...

    async def send_event(self, name: str, payload: bytes = b"", *, is_coalescable: bool = False) -> None:
        """Broadcast a user event."""
        ...

    async def ask(self, question: QueryParams, sink: Callable[[QueryResult], None]) -> Callable[[], None]:
        """Send a query, passing results to `sink` and `Finished` last. Return a function that cancels it."""
        ...

    async def respond(self, query_id: int, payload: bytes) -> None:
        """Respond to an incoming query."""
        ...

    async def change_keys(self, operation: KeyOperation, key: bytes = b"") -> KeyReport:
        """Run a keyring operation on all members. `key` is raw bytes, and empty for a listing.

        The report lists the members that failed. Raises InvalidRequestError if the cluster is not encrypted.
        """
        ...
