"""Feed messages and their encoding."""

import msgspec

from consensus.log_store_interface import Entry, SnapshotMeta
from consensus.raft.log_outline import LogOutline
from orca.errors import UNREADABLE, PeerProtocolError
from orca.model.ids import LogIndex, NodeId, Term


class SnapshotPosition(msgspec.Struct, frozen=True, kw_only=True):
    """Progress through a snapshot: `offset` of `size` bytes, identified by a CRC-32 `checksum`."""

    meta: SnapshotMeta
    size: int
    checksum: int
    offset: int


class Follow(msgspec.Struct, frozen=True, kw_only=True, tag="follow"):
    """Request for everything after entry `after` of `term`; `partial` is a snapshot to resume.

    `checksum` is that entry's, unless the reader has compacted it.
    """

    epoch: int
    after: LogIndex
    term: Term
    partial: SnapshotPosition | None = None
    checksum: int | None = None
    outline: LogOutline | None = None


class SnapshotBegun(msgspec.Struct, frozen=True, kw_only=True, tag="snapshot"):
    """Start of a chunked snapshot at `place.offset`. Invalidates any other partial snapshot."""

    epoch: int
    place: SnapshotPosition


class SnapshotPart(msgspec.Struct, frozen=True, kw_only=True, tag="part"):
    """A chunk of the current snapshot."""

    offset: int
    data: bytes


class Committed(msgspec.Struct, frozen=True, kw_only=True, tag="committed"):
    """Committed entries that directly follow the previous ones."""

    epoch: int
    entries: tuple[Entry, ...]


class Current(msgspec.Struct, frozen=True, kw_only=True, tag="current"):
    """Heartbeat: as of `age_ms` ago, the source knew of nothing after `commit_index`.

    `has_diverged` means that the source's log contradicts the reader's.
    """

    epoch: int
    commit_index: LogIndex
    age_ms: int
    term: Term
    leader: NodeId | None = None
    has_diverged: bool = False


type FeedMessage = Follow | SnapshotBegun | SnapshotPart | Committed | Current

_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[FeedMessage] = msgspec.msgpack.Decoder(FeedMessage)


def encode_feed(message: FeedMessage) -> bytes:
    """Encode `message` as a frame payload."""
    return _encoder.encode(message)


def decode_feed(payload: bytes) -> FeedMessage:
    """Decode a frame payload; raise PeerProtocolError if it is invalid."""
    try:
        return _decoder.decode(payload)
    except UNREADABLE as error:
        raise PeerProtocolError(f"invalid feed message from peer: {error}") from error
