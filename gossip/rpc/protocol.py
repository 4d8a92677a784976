"""The Serf RPC wire format: a sequence of msgpack values without framing.

A request is a `{Command, Seq}` header and, for most commands, a body. A reply is a `{Seq, Error}` header and, for some
commands, a body. Only the command determines whether a body follows, so a reader that loses its position cannot
recover. Invalid input raises `CodecError` and nothing else.

Strings and bytes are written in the 2013 msgpack format (str8, bin), as Serf's agents and clients do. All of them, like
this module, also read the older raw family.
"""

from typing import Any, Final, NamedTuple

import msgpack

from gossip.codec.go_msgpack import CodecError, Fields, as_fields, text, uint

__all__ = [
    "AUTH_REQUIRED",
    "CLIENT_LIMITS",
    "COMMANDS_WITH_BODY",
    "COMMANDS_WITH_REPLY",
    "COMMANDS_WITH_STREAM",
    "DUPLICATE_HANDSHAKE",
    "HANDSHAKE_REQUIRED",
    "INVALID_AUTH",
    "INVALID_FILTER",
    "INVALID_QUERY",
    "MONITOR_EXISTS",
    "RPC_VERSION",
    "SERVER_LIMITS",
    "STREAM_EXISTS",
    "UNAUTHENTICATED_LIMITS",
    "UNSUPPORTED_COMMAND",
    "UNSUPPORTED_VERSION",
    "CodecError",
    "Fields",
    "Limits",
    "ReplyHeader",
    "RequestHeader",
    "ValueReader",
    "decode_reply_header",
    "decode_request_header",
    "encode_reply_header",
    "encode_request_header",
    "pack_list_head",
    "pack_map_head",
    "pack_value",
]

RPC_VERSION: Final = 1
COMMANDS_WITH_BODY: Final = frozenset(
    {
        "handshake", "auth", "event", "force-leave", "join", "members-filtered", "stream", "monitor", "stop",
        "install-key", "use-key", "remove-key", "tags", "query", "respond", "get-coordinate",
    }
)  # fmt: skip
"""Requests that have a body; `members`, `leave`, `list-keys` and `stats` have none."""
COMMANDS_WITH_REPLY: Final = frozenset(
    {
        "join", "members", "members-filtered", "install-key", "use-key", "remove-key", "list-keys", "stats",
        "get-coordinate",
    }
)  # fmt: skip
"""Commands whose replies have a body, even if the header carries the command's own error."""
COMMANDS_WITH_STREAM: Final = frozenset({"stream", "monitor", "query"})
"""Commands whose reply may be followed by any number of headers with the same `Seq`, each with a record."""

# Serf's exact messages: its CLI displays them and its clients compare them.
UNSUPPORTED_COMMAND: Final = "Unsupported command"
UNSUPPORTED_VERSION: Final = "Unsupported IPC version"
DUPLICATE_HANDSHAKE: Final = "Handshake already performed"
HANDSHAKE_REQUIRED: Final = "Handshake required"
MONITOR_EXISTS: Final = "Monitor already exists"
INVALID_FILTER: Final = "Invalid event filter"
STREAM_EXISTS: Final = "Stream with given sequence exists"
INVALID_QUERY: Final = "No pending queries matching ID"
AUTH_REQUIRED: Final = "Authentication required"
INVALID_AUTH: Final = "Invalid authentication token"

_COMMAND_BYTES_MAX: Final = 64
_ERROR_BYTES_MAX: Final = 64 * 1024
"""The error of a key command lists every member's message."""


class Limits(NamedTuple):
    """Limits on one value: its encoded size, and the entries per list or map."""

    value_bytes: int
    entries: int


UNAUTHENTICATED_LIMITS: Final = Limits(4096, 64)
"""Limits before authentication; a handshake and a key fit in 200 bytes."""
SERVER_LIMITS: Final = Limits(256 * 1024, 4096)
"""Limits for requests; the largest reasonable ones name a few thousand nodes."""
CLIENT_LIMITS: Final = Limits(16 * 2**20, 32_768)
"""Limits for replies: a list of 32,768 members of 512 bytes each."""

type _Value = Any


class ValueReader:
    """Splits a byte stream into msgpack values, however it is chunked."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._fed = 0
        self._read = 0
        self._unpacker = self._new_unpacker()

    def change_limits(self, limits: Limits) -> None:
        """Switch to `limits`. Valid only directly after a complete value."""
        rest: bytes = self._unpacker.read_bytes(self.pending_bytes)
        self._limits = limits
        self._fed = self._read = 0
        self._unpacker = self._new_unpacker()
        self.feed(rest)

    @property
    def pending_bytes(self) -> int:
        """The number of bytes fed but not yet decoded."""
        return self._fed - self._read

    def feed(self, data: bytes) -> None:
        """Add bytes from the stream."""
        try:
            self._unpacker.feed(data)
        except (ValueError, TypeError, msgpack.UnpackException) as error:
            raise CodecError("too_large", "value exceeds the size limit") from error
        self._fed += len(data)

    def next(self) -> tuple[_Value] | None:
        """Return the next value as a 1-tuple, or None if it is incomplete."""
        try:
            value = self._unpacker.unpack()
        except msgpack.OutOfData:
            # A partly read list or map has already left the unpacker's buffer, so the unpacker's own limit does not
            # cover it.
            if self.pending_bytes > self._limits.value_bytes:
                raise CodecError(
                    "too_large",
                    f"value of over {self.pending_bytes} bytes exceeds the limit of {self._limits.value_bytes}",
                ) from None
            return None
        except (ValueError, TypeError, OverflowError, msgpack.UnpackException) as error:
            raise CodecError("bad_msgpack", str(error)) from error
        end = self._unpacker.tell()
        size, self._read = end - self._read, end
        if size > self._limits.value_bytes:
            raise CodecError("too_large", f"value of {size} bytes exceeds the limit of {self._limits.value_bytes}")
        return (value,)

    def _new_unpacker(self) -> msgpack.Unpacker:
        value_bytes, entries = self._limits
        return msgpack.Unpacker(
            raw=True,
            use_list=False,
            strict_map_key=False,
            max_buffer_size=2 * max(value_bytes, 64 * 1024),
            max_str_len=value_bytes,
            max_bin_len=value_bytes,
            max_ext_len=16,
            max_array_len=entries,
            max_map_len=entries,
        )


class RequestHeader(NamedTuple):
    """A request's command and its client-assigned sequence number."""

    command: str
    seq: int


class ReplyHeader(NamedTuple):
    """The sequence number that a reply or record belongs to. `error` is empty on success."""

    seq: int
    error: str


def pack_value(value: object) -> bytes:
    """Encode one value, restoring any invalid UTF-8 that its text was decoded from."""
    packed: bytes = msgpack.packb(value, use_bin_type=True, unicode_errors="surrogateescape")
    return packed


def pack_map_head(entries: int) -> bytes:
    """Encode the header of a map whose keys and values follow."""
    packed: bytes = msgpack.Packer().pack_map_header(entries)
    return packed


def pack_list_head(entries: int) -> bytes:
    """Encode the header of a list whose elements follow."""
    packed: bytes = msgpack.Packer().pack_array_header(entries)
    return packed


def encode_request_header(header: RequestHeader) -> bytes:
    """Encode a request header."""
    return pack_value({"Command": header.command, "Seq": header.seq})


def decode_request_header(value: object) -> RequestHeader:
    """Decode a request header."""
    fields = as_fields(value)
    return RequestHeader(text(fields, b"Command", _COMMAND_BYTES_MAX), uint(fields, b"Seq", 64))


def encode_reply_header(seq: int, error: str = "") -> bytes:
    """Encode the header of a reply or stream record."""
    return pack_value({"Seq": seq, "Error": error})


def decode_reply_header(value: object) -> ReplyHeader:
    """Decode the header of a reply or stream record."""
    fields = as_fields(value)
    if b"Seq" not in fields:
        raise CodecError("no_header", "expected a reply header, got a value without Seq")
    return ReplyHeader(uint(fields, b"Seq", 64), text(fields, b"Error", _ERROR_BYTES_MAX))
