"""Requests from the node to the Serf layer. Peer messages arrive through the delegate methods instead."""

import msgspec

from gossip.events import Tick
from gossip.serf.effects import KeyOperation, QueryKey
from gossip.swim_and_serf_messages import Filter


class EventRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Broadcast a user event."""

    name: str
    payload: bytes = b""
    is_coalescable: bool = False


class QueryRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Query all members that match the filters. `handle` is the caller's non-negative ID for the results.

    A `timeout_s` of 0 selects the default, which grows with the cluster.
    """

    handle: int
    name: str
    payload: bytes = b""
    filters: tuple[Filter, ...] = ()
    wants_ack: bool = False
    relay_factor: int = 0
    timeout_s: float = 0.0


class QueryClosed(msgspec.Struct, frozen=True, kw_only=True):
    """Stop collecting responses to the local query `handle`."""

    handle: int


class RespondRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Respond to an incoming query."""

    key: QueryKey
    payload: bytes


class TagsChanged(msgspec.Struct, frozen=True, kw_only=True):
    """Replace this node's tags."""

    tags: dict[str, str]


class JoinStarted(msgspec.Struct, frozen=True, kw_only=True):
    """SWIM is about to join. With `ignores_old`, earlier events are not delivered."""

    ignores_old: bool = False


class JoinEnded(msgspec.Struct, frozen=True, kw_only=True):
    """SWIM's join has finished; `joined` addresses responded."""

    joined: int


class LeaveRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Leave the cluster gracefully. `Left` signals when the node may shut down."""


class SwimLeft(msgspec.Struct, frozen=True, kw_only=True):
    """SWIM's leave has finished or timed out."""


class ForceLeaveRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Mark a failed member as left; `is_prune` removes it immediately."""

    node: str
    is_prune: bool = False


class KeyCommandRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Run a keyring operation on all members. `key` is raw bytes, and empty for a listing."""

    handle: int
    operation: KeyOperation
    key: bytes = b""
    relay_factor: int = 0


class RotationRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Replace all of the cluster's keys with `key`, step by step.

    Failed members would be locked out when they return, so there must be none unless `allows_absent` is set.
    """

    key: bytes
    allows_absent: bool = False


type LifecycleEvent = JoinStarted | JoinEnded | LeaveRequested | SwimLeft
"""Events about this node joining or leaving."""
type Request = (
    EventRequested
    | QueryRequested
    | QueryClosed
    | RespondRequested
    | TagsChanged
    | ForceLeaveRequested
    | KeyCommandRequested
    | RotationRequested
)
"""Requests that the node makes while it is a member."""
type SerfEvent = Tick | LifecycleEvent | Request
