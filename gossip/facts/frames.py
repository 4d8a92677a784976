"""Messages of the facts protocol and their encoding.

A frame is the byte 0xF0, which no Serf message starts with, followed by msgpack: schema, sender, messages. Messages are
tagged arrays; new fields are appended with a default, and older nodes skip them. Frames of another schema are dropped
and counted.
"""

from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from gossip.facts.config import KEY_BYTES_MAX, VALUE_BYTES_MAX, VERSION_MAX
from orca.errors import UNREADABLE

FRAME_TYPE: Final = 0xF0
SCHEMA: Final = 1
BUCKETS_MAX: Final = 64
BUCKET_BYTES: Final = 4
MESSAGES_MAX: Final = 4096


class FrameError(ValueError):
    """The payload is not a valid frame. `cause` is a short, stable label for counters."""

    def __init__(self, cause: str, message: str) -> None:
        super().__init__(message)
        self.cause = cause


class Item(msgspec.Struct, frozen=True, array_like=True):
    """One fact on the wire. A None `value` is a tombstone; a None `ttl_s` means no separate expiry."""

    key: str
    version: int
    value: bytes | None
    ttl_s: float | None = None


class WriterVersion(msgspec.Struct, frozen=True, array_like=True):
    """The extent of a node's knowledge of a writer: everything up to `version` of that incarnation.

    Tombstones up to `gc_version` may have been collected.
    """

    writer: str
    incarnation: int
    version: int
    gc_version: int


class Summary(msgspec.Struct, frozen=True, array_like=True, tag="s"):
    """A hash of all writer versions, in a power-of-two number of 4-byte buckets."""

    buckets: bytes


class Digest(msgspec.Struct, frozen=True, array_like=True, tag="d"):
    """The sender's writer versions. With `is_answer`, it only requests missing updates."""

    reaches: tuple[WriterVersion, ...]
    is_answer: bool = False


class Delta(msgspec.Struct, frozen=True, array_like=True, tag="u"):
    """A writer's facts with versions after `from_version` and up to `to_version`, in order.

    With `is_push` it is a fresh update to pass on; otherwise it was requested.
    """

    writer: str
    incarnation: int
    from_version: int
    to_version: int
    gc_version: int
    items: tuple[Item, ...]
    is_push: bool = False


type FactMessage = Summary | Digest | Delta


class Frame(msgspec.Struct, frozen=True):
    """A decoded frame."""

    sender: str
    messages: tuple[FactMessage, ...]


_ENCODER: Final = msgspec.msgpack.Encoder()
_OUTER: Final = msgspec.msgpack.Decoder(tuple[int, str, msgspec.Raw])
_MESSAGES: Final = msgspec.msgpack.Decoder(tuple[FactMessage, ...])


def encode_message(message: FactMessage | Item) -> bytes:
    """Encode a message for `encode_frame`, or an item to measure its size."""
    return _ENCODER.encode(message)


def encode_frame(sender: str, messages: Sequence[bytes]) -> bytes:
    """Build a frame from messages encoded by `encode_message`."""
    raw = [msgspec.Raw(message) for message in messages]
    return bytes((FRAME_TYPE,)) + _ENCODER.encode((SCHEMA, sender, raw))


def frame_overhead_bytes(sender: str) -> int:
    """Return a frame's size apart from its messages."""
    return len(encode_frame(sender, ())) + 4  # the array of messages may need a longer header


def frame_sender(payload: bytes) -> str:
    """Return the sender that a frame claims, or an empty string if it is malformed."""
    try:
        return _OUTER.decode(memoryview(payload)[1:])[1]
    except UNREADABLE:
        return ""


def decode_frame(payload: bytes) -> Frame:
    """Decode a frame and validate its sizes, version order and ranges; raise FrameError otherwise."""
    if not payload or payload[0] != FRAME_TYPE:
        raise FrameError("not_a_frame", "the payload does not start with 0xF0")
    try:
        schema, sender, raw = _OUTER.decode(memoryview(payload)[1:])
    except UNREADABLE as error:
        raise FrameError("bad_msgpack", f"invalid frame: {error}") from error
    if schema != SCHEMA:
        raise FrameError("schema", f"unsupported schema {schema}; this node uses {SCHEMA}")
    try:
        messages = _MESSAGES.decode(raw)
    except UNREADABLE as error:
        raise FrameError("bad_message", f"invalid message from {sender!r}: {error}") from error
    if len(messages) > MESSAGES_MAX:
        raise FrameError("too_many", f"{len(messages)} messages in one frame, at most {MESSAGES_MAX}")
    for message in messages:
        match message:
            case Summary():
                check_summary(message)
            case Digest():
                for reach in message.reaches:
                    _check_numbers((reach.incarnation, reach.version, reach.gc_version))
            case Delta():
                _check_delta(message)
    return Frame(sender, messages)


def check_summary(summary: Summary) -> None:
    """Raise FrameError unless the summary has a power-of-two number of whole buckets."""
    count, rest = divmod(len(summary.buckets), BUCKET_BYTES)
    if rest or not 1 <= count <= BUCKETS_MAX or count & (count - 1):
        raise FrameError("bad_summary", f"{len(summary.buckets)} bytes is not a power-of-two number of buckets")


def _check_delta(delta: Delta) -> None:
    _check_numbers((delta.incarnation, delta.from_version, delta.to_version, delta.gc_version))
    last = delta.from_version
    for item in delta.items:
        if not last < item.version <= delta.to_version:
            raise FrameError("bad_order", f"version {item.version} after {last} in a delta to {delta.to_version}")
        last = item.version
        if not 0 < len(item.key.encode()) <= KEY_BYTES_MAX:
            raise FrameError("bad_key", f"a key of {len(item.key.encode())} bytes; 1 to {KEY_BYTES_MAX} are allowed")
        if item.value is not None and len(item.value) > VALUE_BYTES_MAX:
            raise FrameError("bad_value", f"a value of {len(item.value)} bytes, at most {VALUE_BYTES_MAX} are allowed")
        if item.ttl_s is not None and not 0 <= item.ttl_s < float("inf"):
            raise FrameError("bad_ttl", f"invalid TTL of {item.ttl_s} s")
    if delta.incarnation == 0 or delta.to_version <= delta.from_version:
        raise FrameError("bad_order", f"empty delta from {delta.from_version} to {delta.to_version}")


def _check_numbers(numbers: Iterable[int]) -> None:
    for number in numbers:
        if not 0 <= number <= VERSION_MAX:
            raise FrameError("bad_number", f"{number} is outside 0 to 2**62")
