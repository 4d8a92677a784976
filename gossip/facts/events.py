"""Input events of the facts machine."""

import msgspec

from gossip.events import Tick
from gossip.swim_and_serf_messages import Address


class FactWritten(msgspec.Struct, frozen=True, kw_only=True):
    """Set the local fact `key` to `value`.

    It is hidden `ttl_s` after this node departs; if None, it stays as long as a departed node's facts are kept.
    `is_urgent` pushes it without waiting for the next interval.
    """

    key: str
    value: bytes
    ttl_s: float | None = None
    is_urgent: bool = False


class FactRemoved(msgspec.Struct, frozen=True, kw_only=True):
    """Remove the local fact `key`. `is_urgent` pushes that without waiting for the next interval."""

    key: str
    is_urgent: bool = False


class FrameReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A user payload that starts with 0xF0, from a packet or a stream."""

    payload: bytes


class PeerAppeared(msgspec.Struct, frozen=True, kw_only=True):
    """A member that exchanges facts (it has the `orca` tag) is alive at `address`."""

    node: str
    address: Address


class PeerDeparted(msgspec.Struct, frozen=True, kw_only=True):
    """A peer failed, left or lost the tag."""

    node: str


class Paused(msgspec.Struct, frozen=True, kw_only=True):
    """Kill switch: stop sending and accepting facts, keeping those stored. Local facts can still be written."""


class Resumed(msgspec.Struct, frozen=True, kw_only=True):
    """Resume after `Paused`."""


type FactsEvent = Tick | FactWritten | FactRemoved | FrameReceived | PeerAppeared | PeerDeparted | Paused | Resumed
