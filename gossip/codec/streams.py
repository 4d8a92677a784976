"""Encoding of memberlist TCP streams: push/pull, reliable user messages and pings. One message each way."""

from collections.abc import Generator
from typing import Any, Final

import msgpack
import msgspec

from gossip.codec.encryption import OVERHEAD_BYTES
from gossip.codec.frames import (
    ACK,
    COMPRESS,
    ENCRYPT,
    ERROR,
    HAS_LABEL,
    PING,
    PUSH_PULL,
    USER,
    encode_message,
    read_ack,
    read_meta,
    read_ping,
    read_version,
)
from gossip.codec.go_msgpack import (
    CodecError,
    Fields,
    as_fields,
    blob,
    flag,
    host_bytes,
    host_text,
    pack,
    text,
    to_raw,
    uint,
)
from gossip.codec.lzw import compress, decompress_incrementally
from gossip.codec.packets import PacketCodec, compressed_bytes
from gossip.swim_and_serf_messages import (
    Ack,
    Address,
    Ping,
    PushPull,
    PushPullNode,
    StreamError,
    StreamMessage,
    User,
    WireState,
)

STREAM_BYTES_MAX: Final = 20 * 2**20
"""memberlist's limit on an encrypted stream. Two thousand members with large tags take 1 MiB."""
EXPANDED_BYTES_MAX: Final = 8 * 2**20
"""Kept lower because decompression is slow; 8 MiB holds twenty thousand members."""
NODES_MAX: Final = 32_768
ERROR_BYTES_MAX: Final = 1024
COMPRESSED_FROM_BYTES: Final = 512
"""Anything smaller fits in the one packet that the stream needs anyway."""
_COMPRESSED_MAX: Final = 24 * 1024
"""Compressing more (about 250 members) would block the event loop for over 5 ms, which is not worth the bytes."""
_HEADER_TEXT_MAX: Final = 4096

_NODES_PER_SLICE: Final = 128
"""Push/pull nodes decoded per slice of work: about 2 ms."""

_Incremental = Generator[bool, bytes, "StreamMessage | None"]
"""Yields True to let other tasks run; it can continue without more input."""
_Parsing = Generator[bool, bytes, StreamMessage]
"""The same, but also yields False when it needs more input."""


def encode_stream(message: StreamMessage, codec: PacketCodec) -> bytes:
    """Encode one side of a stream."""
    plain = _plain(message)
    is_worth_it = COMPRESSED_FROM_BYTES <= len(plain) <= _COMPRESSED_MAX
    if isinstance(message, PushPull) and message.is_compressed and is_worth_it:
        plain = bytes((COMPRESS,)) + pack({"Algo": 0, "Buf": compress(plain)})
    label = bytes((HAS_LABEL, len(codec.label))) + codec.label if codec.label else b""
    if codec.keyring is None:
        return label + plain
    head = bytes((ENCRYPT,)) + (OVERHEAD_BYTES + len(plain)).to_bytes(4, "big")
    return label + head + codec.keyring.seal(plain, head + codec.label)


def _plain(message: StreamMessage) -> bytes:
    match message:
        case PushPull():
            header = pack(
                {"Nodes": len(message.nodes), "UserStateLen": len(message.user_state), "Join": message.is_join}
            )
            return b"".join((bytes((PUSH_PULL,)), header, *map(_node, message.nodes), message.user_state))
        case User():
            return bytes((USER,)) + pack({"UserMsgLen": len(message.payload)}) + message.payload
        case StreamError():
            return bytes((ERROR,)) + pack({"Error": to_raw(message.message)})
        case Ping() | Ack():
            return encode_message(message)


def _node(node: PushPullNode) -> bytes:
    return pack(
        {
            "Name": to_raw(node.node),
            "Addr": host_bytes(node.address.host),
            "Port": node.address.port,
            "Meta": node.meta,
            "Incarnation": node.incarnation,
            "State": int(node.state),
            "Vsn": node.version,
        }
    )


class StreamReader:
    """Buffers one side of a stream until it holds a complete message.

    Trailing bytes are ignored. After a CodecError the stream is unusable.
    """

    def __init__(self, codec: PacketCodec) -> None:
        self._codec = codec
        self._size = 0
        self._head = bytearray()
        self._plain: _PlainReader | None = None

    def feed(self, data: bytes) -> StreamMessage | None:
        """Add `data` and return the message once it is complete; raise CodecError if it is invalid."""
        turns = self.feeding(data)
        while True:
            try:
                next(turns)
            except StopIteration as end:
                found: StreamMessage | None = end.value
                return found

    def feeding(self, data: bytes) -> _Incremental:
        """Like `feed`, but yield True every few milliseconds so that other tasks can run."""
        self._size += len(data)
        if self._size > STREAM_BYTES_MAX + _HEADER_TEXT_MAX:
            raise CodecError("too_large", f"more than {STREAM_BYTES_MAX} bytes on a stream")
        if self._plain is not None:
            return (yield from self._plain.feeding(data))
        self._head += data
        return (yield from self._unwrap())

    def _unwrap(self) -> _Incremental:
        """Remove the label and encryption, then parse what they contain."""
        codec = self._codec
        label_bytes = 2 + len(codec.label) if codec.label else 0
        if len(self._head) < max(1, label_bytes):
            if codec.label and self._head and self._head[0] != HAS_LABEL:
                raise CodecError("bad_label", "stream has no label")
            return None
        codec.unlabelled(bytes(self._head[: label_bytes + 1]))
        head = bytes(self._head[label_bytes : label_bytes + 5])
        if not head:
            return None
        is_sealed = head[0] == ENCRYPT
        if codec.keyring is None or (not is_sealed and not codec.verifies_incoming):
            if is_sealed:
                raise CodecError("sealed", "received an encrypted stream, but this cluster has no key")
            body = bytes(self._head[label_bytes:])
            self._head.clear()
            self._plain = _PlainReader()
            return (yield from self._plain.feeding(body))
        if not is_sealed:
            raise CodecError("plain", "received a plaintext stream, but this cluster is encrypted")
        if len(head) < 5:
            return None
        length = int.from_bytes(head[1:5], "big")
        if length > STREAM_BYTES_MAX:
            raise CodecError("too_large", f"declared encrypted length of {length} bytes is too large")
        place = label_bytes + 5
        if len(self._head) < place + length:
            return None
        plain = codec.keyring.open(bytes(self._head[place : place + length]), head + codec.label)
        return (yield from _PlainReader().read_complete(plain, "encrypted"))


class _PlainReader:
    """Incrementally parses the message inside the label and encryption.

    It has no reference cycles, so a partial message is freed as soon as the reader is.
    """

    def __init__(self, depth: int = 0) -> None:
        self._parser = _Parser(depth)
        self._parse: _Parsing | None = None

    def feeding(self, data: bytes) -> _Incremental:
        """Add `data` and return the message once it is complete."""
        try:
            if self._parse is None:
                if not data:
                    return None
                self._parse, data = self._parser.parse(data[0]), data[1:]
            self._parser.unpacker.feed(data)
            while next(self._parse):
                yield True
        except StopIteration as end:
            found: StreamMessage = end.value
            return found
        except msgpack.BufferFull as error:
            raise CodecError("too_large") from error
        return None

    def read_complete(self, data: bytes, what: str) -> _Parsing:
        """Parse `data`, which must hold a complete message."""
        message = yield from self.feeding(data)
        if message is None:
            raise CodecError("truncated", f"the {what} message is truncated")
        return message


class _Parser:
    """Parses a stream message from the unpacker's buffer."""

    def __init__(self, depth: int) -> None:
        self._depth = depth
        self.unpacker = msgpack.Unpacker(
            raw=True,
            strict_map_key=False,
            use_list=False,
            max_buffer_size=STREAM_BYTES_MAX + 2 * _HEADER_TEXT_MAX,
            max_array_len=NODES_MAX,
            max_map_len=1024,
            max_str_len=STREAM_BYTES_MAX,
            max_bin_len=STREAM_BYTES_MAX,
            max_ext_len=_HEADER_TEXT_MAX,
        )

    def parse(self, kind: int) -> _Parsing:
        """Return a parser for message type `kind`; raise CodecError if it is unknown."""
        match kind:
            case 6:
                return self._push_pull()
            case 8:
                return self._user()
            case 9:
                return self._compressed()
            case 0 | 2 | 13:
                return self._single(kind)
            case _:
                raise CodecError("unknown_type", f"type {kind} on a stream")

    def _value(self) -> Generator[bool, bytes, Any]:
        """Read the next msgpack value."""
        while True:
            try:
                return self.unpacker.unpack()
            except msgpack.OutOfData:
                pass
            except (ValueError, TypeError, OverflowError, msgpack.UnpackException) as error:
                raise CodecError("bad_msgpack", str(error)) from error
            yield False

    def _struct(self) -> Generator[bool, bytes, Fields]:
        return as_fields((yield from self._value()))

    def _bytes(self, count: int) -> Generator[bool, bytes, bytes]:
        """Read the next `count` raw bytes."""
        pieces: list[bytes] = []
        while count:
            piece = self.unpacker.read_bytes(count)
            pieces.append(piece)
            count -= len(piece)
            if count:
                yield False
        return b"".join(pieces)

    def _push_pull(self) -> _Parsing:
        header = yield from self._struct()
        count, state_bytes = uint(header, b"Nodes"), uint(header, b"UserStateLen")
        if count > NODES_MAX or state_bytes > STREAM_BYTES_MAX:
            raise CodecError(
                "too_large", f"declared {count} nodes and {state_bytes} bytes of state, which is too large"
            )
        nodes = []
        for number in range(1, count + 1):
            nodes.append(_read_node((yield from self._struct())))
            if number % _NODES_PER_SLICE == 0:
                yield True
        state = yield from self._bytes(state_bytes)
        return PushPull(nodes=tuple(nodes), user_state=state, is_join=flag(header, b"Join"))

    def _user(self) -> _Parsing:
        header = yield from self._struct()
        length = uint(header, b"UserMsgLen")
        if length > STREAM_BYTES_MAX:
            raise CodecError("too_large", f"declared user message of {length} bytes is too large")
        return User(payload=(yield from self._bytes(length)))

    def _single(self, kind: int) -> _Parsing:
        fields = yield from self._struct()
        if kind == PING:
            return read_ping(fields)
        if kind == ACK:
            return read_ack(fields)
        return StreamError(message=text(fields, b"Error", ERROR_BYTES_MAX))

    def _compressed(self) -> _Parsing:
        if self._depth:
            raise CodecError("too_many", "nested compression")
        fields = yield from self._struct()
        plain = yield from decompress_incrementally(compressed_bytes(fields), EXPANDED_BYTES_MAX)
        message = yield from _PlainReader(self._depth + 1).read_complete(plain, "compressed")
        return msgspec.structs.replace(message, is_compressed=True) if isinstance(message, PushPull) else message


def _read_node(fields: Fields) -> PushPullNode:
    state = uint(fields, b"State", 8)
    if state not in _STATES:
        raise CodecError("bad_state", f"state {state}")
    return PushPullNode(
        node=text(fields, b"Name"),
        address=Address(host_text(blob(fields, b"Addr")), uint(fields, b"Port", 16)),
        meta=read_meta(fields),
        incarnation=uint(fields, b"Incarnation"),
        state=WireState(state),
        version=read_version(fields),
    )


_STATES: Final = frozenset(map(int, WireState))
