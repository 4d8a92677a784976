"""Inputs to a session. Like effects, they use `gc=False`."""

import msgspec

from node.mesh.session.framing import Priority, StreamId


class Received(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Bytes arrived from the peer. The `data` buffer may be reused once `step` returns."""

    data: bytes | bytearray | memoryview


class Writable(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The transport can take about `bytes_max` bytes."""

    bytes_max: int


class Open(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Open a stream."""

    purpose: str
    subject: bytes = b""
    priority: Priority = Priority.INTERACTIVE
    gives_way: bool = False
    """Set for streams whose number external clients control; they cannot use the reserved capacity."""


class Send(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Queue `data` on `stream`."""

    stream: StreamId
    data: bytes


class End(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Half-close `stream` after its queued data."""

    stream: StreamId


class Release(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Close `stream` locally: queued data is still sent, incoming data is dropped."""

    stream: StreamId


class Abort(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Reset `stream` immediately and send the reason to the peer."""

    stream: StreamId
    code: str
    message: str


class Consumed(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The local user read `count` bytes from `stream`, which frees that much credit."""

    stream: StreamId
    count: int


class Tick(msgspec.Struct, frozen=True):
    """Run the timers that are due."""


class Ping(msgspec.Struct, frozen=True):
    """Check that the peer is alive."""


class Drain(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Stop opening streams, and close after the last one ends."""

    message: str


class Leave(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Close immediately, with an `orca.errors` code and a message."""

    code: str
    message: str


type Event = Received | Writable | Open | Send | End | Release | Abort | Consumed | Tick | Ping | Drain | Leave
