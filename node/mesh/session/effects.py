"""Session effects, to be performed in list order.

They cannot form reference cycles, so they use `gc=False`, which saves a tenth of the cost of a bulk transfer.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from node.mesh.session.framing import Priority, StreamId

JOINED_BYTES_MAX: Final = 16 * 1024
"""Parts up to one TLS record are joined; for larger ones, copying costs more than an extra record."""


class Write(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Write `parts` in order, `size` bytes in total."""

    parts: tuple[bytes | memoryview, ...]
    size: int


def write_of(parts: Sequence[bytes | memoryview]) -> Write:
    """Build a `Write`, joining short parts to save TLS records and leaving long ones uncopied."""
    size = sum(map(len, parts))
    if size <= JOINED_BYTES_MAX:
        return Write(parts=(b"".join(parts),), size=size)
    pieces: list[bytes | memoryview] = []
    short: list[bytes | memoryview] = []
    for part in parts:
        if len(part) <= JOINED_BYTES_MAX:
            short.append(part)
            continue
        if short:
            pieces.append(b"".join(short))
            short.clear()
        pieces.append(part)
    if short:
        pieces.append(b"".join(short))
    return Write(parts=tuple(pieces), size=size)


class Established(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """HELLO was exchanged and streams can be opened. `version` is the negotiated version."""

    version: int
    boot: bytes


class Opened(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """`Open` succeeded."""

    stream: StreamId


class OpenRefused(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """`Open` failed, with an `orca.errors` code and a message."""

    code: str
    message: str


class Accepted(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The peer opened a stream."""

    stream: StreamId
    purpose: str
    subject: bytes
    priority: Priority


class Arrived(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """Data arrived on a stream; report it with `Consumed` once it has been read."""

    stream: StreamId
    data: bytes


class Ended(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The peer closed its side of `stream`."""

    stream: StreamId


class Broken(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """`stream` was aborted: unread data is invalid and nothing more can be sent."""

    stream: StreamId
    code: str
    message: str


class Stopped(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The peer stopped reading `stream`; the data received from it is complete."""

    stream: StreamId
    code: str
    message: str


class RoomMade(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The send queue of `stream` has space again."""

    stream: StreamId


class RoundTrip(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """A ping reply arrived."""

    seconds: float


class Draining(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """No new streams can be opened, at the request of either side."""

    message: str


class Closed(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The session is closed. Only a `Write` carrying the reason to the peer can follow.

    `is_ours`: this side closed it. `is_clean`: nothing was in flight.
    """

    code: str
    message: str
    is_ours: bool
    is_clean: bool = False


type Effect = (
    Write
    | Established
    | Opened
    | OpenRefused
    | Accepted
    | Arrived
    | Ended
    | Broken
    | Stopped
    | RoomMade
    | RoundTrip
    | Draining
    | Closed
)
