"""Input events of the SWIM machine."""

import msgspec

from gossip.events import StallDetected, StreamFailed, StreamReceived, StreamReplied, Tick
from gossip.swim_and_serf_messages import Address, PacketMessage


class PacketReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A decoded datagram from `source`."""

    source: Address
    messages: tuple[PacketMessage, ...]


class JoinRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Push/pull with each of `addresses`. `JoinEnded` with the same `handle` reports the result."""

    handle: int
    addresses: tuple[Address, ...]


class LeaveRequested(msgspec.Struct, frozen=True, kw_only=True):
    """Broadcast a leave message. `LeaveEnded` signals completion."""


class MetaChanged(msgspec.Struct, frozen=True, kw_only=True):
    """The delegate's `meta` changed and must be broadcast, or this member has moved to `address`."""

    address: Address | None = None


class UserSent(msgspec.Struct, frozen=True, kw_only=True):
    """Send `payload` once, directly to `to`; over a stream if it does not fit a packet."""

    to: Address
    payload: bytes


type SwimEvent = (
    Tick
    | PacketReceived
    | StreamReceived
    | StreamReplied
    | StreamFailed
    | JoinRequested
    | LeaveRequested
    | MetaChanged
    | UserSent
    | StallDetected
)
