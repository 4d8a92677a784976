"""I/O events that the gossip driver delivers to the machine."""

import msgspec

from gossip.swim_and_serf_messages import Address, StreamMessage


class Tick(msgspec.Struct, frozen=True, kw_only=True):
    """The time returned by `deadline()` has passed. Early or late ticks are harmless."""


class DatagramReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A raw datagram from the socket."""

    source: Address
    data: bytes


class StreamReceived(msgspec.Struct, frozen=True, kw_only=True):
    """A peer connected and sent `message`. Respond with a `ReplyStream` for the same `stream`."""

    stream: int
    source: Address
    message: StreamMessage


class StreamReplied(msgspec.Struct, frozen=True, kw_only=True):
    """The response to an exchange that the machine opened."""

    exchange: int
    message: StreamMessage


class StreamFailed(msgspec.Struct, frozen=True, kw_only=True):
    """An exchange that the machine opened has failed."""

    exchange: int
    reason: str


class DropCounted(msgspec.Struct, frozen=True, kw_only=True):
    """Input was dropped before it was decoded. `cause` is a short, stable label."""

    cause: str


class StallDetected(msgspec.Struct, frozen=True, kw_only=True):
    """The event loop stalled for `stall_s` seconds, so expired timers say little about peers."""

    stall_s: float


type IoEvent = Tick | DatagramReceived | StreamReceived | StreamReplied | StreamFailed | DropCounted | StallDetected
