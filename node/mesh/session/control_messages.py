"""Msgpack payloads of control frames.

Unknown fields are ignored and new ones have defaults, so that adjacent releases interoperate.
"""

from typing import Annotated, Final

import msgspec

from node.core.network.framing import PROTOCOL_VERSION, PROTOCOL_VERSION_LEAST
from orca.errors import UNREADABLE, PeerProtocolError

SUBJECT_BYTES_MAX: Final = 4096
MESSAGE_CHARACTERS_MAX: Final = 1000
"""Longer messages in RESET and GOAWAY are truncated."""
BOOT_BYTES: Final = 8

_Count = Annotated[int, msgspec.Meta(ge=0, le=2**31 - 1)]


class Hello(msgspec.Struct, frozen=True, kw_only=True):
    """The first frame from each side.

    The sender supports versions `least` to `version`. `boot` changes when its process restarts. The other fields limit
    the peer: bytes in flight per stream and per connection, open streams, and new streams per second.
    """

    version: _Count = PROTOCOL_VERSION
    least: _Count = PROTOCOL_VERSION_LEAST
    boot: Annotated[bytes, msgspec.Meta(max_length=BOOT_BYTES)] = b""
    stream_bytes: _Count = 0
    connection_bytes: _Count = 0
    streams_max: _Count = 0
    opens_per_s: _Count = 0


class Opening(msgspec.Struct, frozen=True, kw_only=True):
    """Payload of OPEN."""

    purpose: Annotated[str, msgspec.Meta(max_length=64)]
    subject: Annotated[bytes, msgspec.Meta(max_length=SUBJECT_BYTES_MAX)] = b""


class Reason(msgspec.Struct, frozen=True, kw_only=True):
    """Payload of RESET and GOAWAY: an `orca.errors` code and a message."""

    code: Annotated[str, msgspec.Meta(max_length=64)]
    message: Annotated[str, msgspec.Meta(max_length=MESSAGE_CHARACTERS_MAX)]


_encoder = msgspec.msgpack.Encoder()


def encode_control(words: Hello | Opening | Reason) -> bytes:
    """Encode a control message as a frame payload."""
    return _encoder.encode(words)


def decode_control[TT: (Hello, Opening, Reason), T: (Hello, Opening, Reason)](payload: bytes, kind: type[TT]) -> TT:
    """Decode `payload` as `kind`. Raises PeerProtocolError if it is invalid."""
    try:
        return msgspec.msgpack.decode(payload, type=kind)
    except UNREADABLE as error:
        raise PeerProtocolError(f"peer sent an invalid {kind.__name__}: {error}") from error


def reason(code: str, message: str) -> bytes:
    """Encode the payload of RESET or GOAWAY, truncating a long message."""
    return encode_control(Reason(code=code, message=message[:MESSAGE_CHARACTERS_MAX]))


def negotiate_version(ours: Hello, theirs: Hello) -> int:
    """Return the highest common version. Raises PeerProtocolError if there is none."""
    version = min(ours.version, theirs.version)
    if version < max(ours.least, theirs.least):
        raise PeerProtocolError(
            f"this node supports mesh protocol versions {ours.least} to {ours.version}, its peer {theirs.least} "
            f"to {theirs.version}; upgrade the older node"
        )
    return version
