"""The client side of a Serf RPC connection: encodes requests, and decodes replies and records. No I/O.

Requests may overlap and are matched by sequence number, which also determines whether a body follows a header. An
abandoned request is therefore tracked until its reply arrives, and a stopped stream while records may be in flight.
"""

from typing import Final, NamedTuple

from gossip.codec.go_msgpack import as_fields
from gossip.rpc.protocol import (
    AUTH_REQUIRED,
    CLIENT_LIMITS,
    COMMANDS_WITH_REPLY,
    COMMANDS_WITH_STREAM,
    HANDSHAKE_REQUIRED,
    UNSUPPORTED_COMMAND,
    CodecError,
    Fields,
    Limits,
    ReplyHeader,
    ValueReader,
    decode_reply_header,
)
from gossip.rpc.requests import Request, command_of, encode_request

OPEN_MAX: Final = 256
"""The limit on concurrent requests and streams; an agent serves them sequentially anyway."""
STOPPED_MAX: Final = 1024
"""The number of stopped streams tracked; the oldest is dropped first."""
_WITHOUT_BODY: Final = frozenset({AUTH_REQUIRED, HANDSHAKE_REQUIRED, UNSUPPORTED_COMMAND})
"""Errors raised before the command is dispatched, which have no body."""
_QUERY: Final = "query"


class Reply(NamedTuple):
    """The reply to request `seq`. `error` is empty on success, and `fields` is empty without a body."""

    seq: int
    error: str
    fields: Fields


class Record(NamedTuple):
    """One record of the stream started by request `seq`."""

    seq: int
    fields: Fields


type Incoming = Reply | Record


class ClientSession:
    """The client's state for one connection."""

    def __init__(self, limits: Limits = CLIENT_LIMITS) -> None:
        self._reader = ValueReader(limits)
        self._seq = 0
        self._waiting: dict[int, str] = {}
        self._streams: dict[int, str] = {}
        self._stopped: dict[int, None] = {}
        self._header: ReplyHeader | None = None

    @property
    def open_count(self) -> int:
        """The number of pending requests and open streams."""
        return len(self._waiting) + len(self._streams)

    def begin(self, request: Request) -> tuple[int, bytes]:
        """Return a new request's sequence number and bytes. The caller enforces `OPEN_MAX`, except for stops."""
        self._seq += 1
        self._waiting[self._seq] = command_of(request)
        return self._seq, encode_request(self._seq, request)

    def withdraw(self, seq: int) -> None:
        """Cancel request `seq`, which was never sent."""
        del self._waiting[seq]

    def forget_stream(self, seq: int) -> bool:
        """Discard further records of stream `seq`; return whether it was open."""
        if self._streams.pop(seq, None) is None:
            return False
        self._stopped[seq] = None
        while len(self._stopped) > STOPPED_MAX:
            del self._stopped[next(iter(self._stopped))]
        return True

    def receive(self, data: bytes) -> list[Incoming]:
        """Return the replies and records that `data` completes. After a CodecError, close the connection."""
        self._reader.feed(data)
        found: list[Incoming] = []
        while (value := self._reader.next()) is not None:
            found += self._take(value[0])
        return found

    def _take(self, value: object) -> list[Incoming]:
        header = self._header
        if header is None:
            header = decode_reply_header(value)
            if self._has_body(header):
                self._header = header
                return []
            return [self._reply(header, {})]
        self._header = None
        fields = as_fields(value)
        if header.seq in self._waiting:
            return [self._reply(header, fields)]
        if header.seq in self._stopped:
            return []
        if self._streams.get(header.seq) == _QUERY and fields.get(b"Type") == b"done":
            del self._streams[header.seq]
        return [Record(header.seq, fields)]

    def _has_body(self, header: ReplyHeader) -> bool:
        command = self._waiting.get(header.seq)
        if command is not None:
            return command in COMMANDS_WITH_REPLY and header.error not in _WITHOUT_BODY
        if header.seq in self._streams or header.seq in self._stopped:
            return True
        raise CodecError("unknown_seq", f"reply to unknown request {header.seq}")

    def _reply(self, header: ReplyHeader, fields: Fields) -> Reply:
        command = self._waiting.pop(header.seq)
        if command in COMMANDS_WITH_STREAM and not header.error:
            self._streams[header.seq] = command
        return Reply(header.seq, header.error, fields)
