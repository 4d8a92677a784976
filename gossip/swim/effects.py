"""Effects of the SWIM machine."""

import enum

import msgspec

from gossip.effects import LogMessage
from gossip.swim.members import MemberView
from gossip.swim_and_serf_messages import Address, StreamMessage


class SendPacket(msgspec.Struct, frozen=True, kw_only=True):
    """Send `frames` in one datagram, with a checksum if the peer supports it (`has_crc`)."""

    to: Address
    frames: tuple[bytes, ...]
    has_crc: bool = False


class OpenStream(msgspec.Struct, frozen=True, kw_only=True):
    """Send `message` to `to` over a stream. With `wants_reply`, report the response or failure."""

    exchange: int
    to: Address
    message: StreamMessage
    timeout_s: float
    wants_reply: bool = True


class ReplyStream(msgspec.Struct, frozen=True, kw_only=True):
    """Send `message`, if any, on an incoming stream and close it."""

    stream: int
    message: StreamMessage | None = None


class ChangeKind(enum.Enum):
    """The kind of change to a member, as seen by this node."""

    JOINED = "joined"
    UPDATED = "updated"
    SUSPECTED = "suspected"
    REFUTED = "refuted"
    FAILED = "failed"
    LEFT = "left"
    FORGOTTEN = "forgotten"


class MemberChanged(msgspec.Struct, frozen=True, kw_only=True):
    """A member changed; `member` is its new state."""

    kind: ChangeKind
    member: MemberView


class JoinEnded(msgspec.Struct, frozen=True, kw_only=True):
    """The join `handle` finished: `joined` addresses responded, and `failures` explains the rest."""

    handle: int
    joined: int
    failures: tuple[tuple[Address, str], ...] = ()


class LeaveEnded(msgspec.Struct, frozen=True, kw_only=True):
    """The leave broadcast finished or timed out."""


type SwimEffect = SendPacket | OpenStream | ReplyStream | MemberChanged | JoinEnded | LeaveEnded | LogMessage
