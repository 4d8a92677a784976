"""The server's state for one RPC client: authentication, requests and streams. No I/O.

    handshake -> auth -> anything else, in any order

Before authentication only those two commands are accepted, under tight size limits. Requests that do not need the
backend are handled here. This module also encodes replies and records; the driver only sends them.
"""

import hmac
from typing import Final

import msgspec

from gossip.codec.go_msgpack import as_fields, to_raw
from gossip.membership_interface import MembershipEvent, QueryResult
from gossip.rpc.backend_interface import LOG_LEVELS, LogLevel, LogLine
from gossip.rpc.protocol import (
    AUTH_REQUIRED,
    COMMANDS_WITH_BODY,
    DUPLICATE_HANDSHAKE,
    HANDSHAKE_REQUIRED,
    INVALID_AUTH,
    INVALID_FILTER,
    MONITOR_EXISTS,
    RPC_VERSION,
    SERVER_LIMITS,
    STREAM_EXISTS,
    UNAUTHENTICATED_LIMITS,
    UNSUPPORTED_COMMAND,
    UNSUPPORTED_VERSION,
    CodecError,
    RequestHeader,
    ValueReader,
    decode_request_header,
    encode_reply_header,
)
from gossip.rpc.reply_codec import encode_event, encode_log, encode_query_result
from gossip.rpc.requests import (
    Auth,
    FollowEvents,
    FollowLog,
    Handshake,
    Request,
    StopStream,
    decode_request,
    is_command,
)
from gossip.rpc.server.filters import EventFilter

STREAMS_MAX: Final = 16
"""The limit on event streams per connection; Serf's tools open one."""
REJECTIONS_MAX: Final = 4
"""Wrong keys or unauthenticated requests allowed before the connection is closed, to limit guessing."""


class Send(msgspec.Struct, frozen=True):
    """Send `data` to the client."""

    data: bytes


class Perform(msgspec.Struct, frozen=True):
    """Execute `request` on the backend and reply to `seq`."""

    seq: int
    request: Request


class Close(msgspec.Struct, frozen=True):
    """Close the connection after pending replies. `cause` is a short, stable label for counters."""

    cause: str


type Action = Send | Perform | Close


class Session:
    """The server's state for one connection. `receive` never raises."""

    def __init__(self, auth_key: str) -> None:
        assert auth_key, "a server without a key must not start"
        self._auth_key = to_raw(auth_key)
        self._reader = ValueReader(UNAUTHENTICATED_LIMITS)
        self._header: RequestHeader | None = None
        self._is_greeted = False
        self._is_trusted = False
        self._is_over = False
        self._refusals = 0
        self._streams: dict[int, EventFilter] = {}
        self._log_seq = 0
        self._log_level: LogLevel | None = None

    @property
    def is_authenticated(self) -> bool:
        """Whether the client has authenticated."""
        return self._is_trusted

    @property
    def wants_events(self) -> bool:
        """Whether the client has an event stream."""
        return bool(self._streams)

    @property
    def wants_log(self) -> bool:
        """Whether the client has a log stream."""
        return self._log_level is not None

    def receive(self, data: bytes) -> list[Action]:
        """Return the actions to take for `data`, in order."""
        turns: list[Action] = []
        try:
            self._reader.feed(data)
            while not self._is_over and (value := self._reader.next()) is not None:
                turns += self._take(value[0])
        except CodecError as error:
            self._is_over = True
            turns.append(Close(error.cause))
        return turns

    def records(self, news: MembershipEvent) -> list[bytes]:
        """Encode `news` for each stream whose filter matches it."""
        wanting = [seq for seq, wanted in self._streams.items() if wanted.matches(news)]
        if not wanting:
            return []
        body = encode_event(news)
        return [encode_reply_header(seq) + body for seq in wanting]

    def log_record(self, line: LogLine) -> bytes:
        """Encode `line` for the client, or return empty bytes if it is filtered out."""
        if self._log_level is None or line.level < self._log_level:
            return b""
        return encode_reply_header(self._log_seq) + encode_log(line.text)

    def query_record(self, seq: int, news: QueryResult) -> bytes:
        """Encode a result of the query started by request `seq`."""
        return encode_reply_header(seq) + encode_query_result(news)

    def _take(self, value: object) -> list[Action]:
        header = self._header
        if header is None:
            header = decode_request_header(value)
            if not is_command(header.command):
                return self._end(header.seq, UNSUPPORTED_COMMAND, "unknown_command")
            if not self._is_greeted and header.command != "handshake":
                return self._end(header.seq, HANDSHAKE_REQUIRED, "no_handshake")
            if header.command in COMMANDS_WITH_BODY:
                self._header = header
                return []
            value = {}
        self._header = None
        if not self._is_trusted and header.command not in {"handshake", "auth"}:
            return self._reject(header.seq, AUTH_REQUIRED)
        return self._dispatch(header.seq, decode_request(header.command, as_fields(value)))

    def _dispatch(self, seq: int, request: Request) -> list[Action]:
        match request:
            case Handshake(version=version):
                return self._handshake(seq, version)
            case Auth(key=key):
                return self._authenticate(seq, key)
            case FollowEvents(kinds=kinds):
                return self._follow_events(seq, kinds)
            case FollowLog(level=level):
                return self._follow_log(seq, level)
            case StopStream(seq=stopped):
                self._streams.pop(stopped, None)
                if stopped == self._log_seq:
                    self._log_seq, self._log_level = 0, None
                return _reply(seq)
            case _:
                return [Perform(seq, request)]

    def _handshake(self, seq: int, version: int) -> list[Action]:
        if version != RPC_VERSION:
            return self._reject(seq, UNSUPPORTED_VERSION)
        if self._is_greeted:
            return self._reject(seq, DUPLICATE_HANDSHAKE)
        self._is_greeted = True
        return _reply(seq)

    def _authenticate(self, seq: int, key: str) -> list[Action]:
        if not hmac.compare_digest(to_raw(key), self._auth_key):
            return self._reject(seq, INVALID_AUTH)
        if not self._is_trusted:
            self._is_trusted = True
            self._reader.change_limits(SERVER_LIMITS)
        return _reply(seq)

    def _follow_events(self, seq: int, kinds: str) -> list[Action]:
        try:
            wanted = EventFilter(kinds)
        except ValueError:
            return _reply(seq, INVALID_FILTER)
        if seq in self._streams:
            return _reply(seq, STREAM_EXISTS)
        if len(self._streams) >= STREAMS_MAX:
            return _reply(seq, f"too many streams on this connection; the limit is {STREAMS_MAX}")
        self._streams[seq] = wanted
        return _reply(seq)

    def _follow_log(self, seq: int, level: str) -> list[Action]:
        name = level.upper()
        if name not in LOG_LEVELS:
            return _reply(seq, f"Unknown log level: {name:.40}")
        if self._log_level is not None:
            return _reply(seq, MONITOR_EXISTS)
        self._log_seq, self._log_level = seq, LogLevel[name]
        return _reply(seq)

    def _reject(self, seq: int, error: str) -> list[Action]:
        self._refusals += 1
        if self._refusals >= REJECTIONS_MAX:
            return self._end(seq, error, "refused")
        return _reply(seq, error)

    def _end(self, seq: int, error: str, cause: str) -> list[Action]:
        self._is_over = True
        return [*_reply(seq, error), Close(cause)]


def _reply(seq: int, error: str = "") -> list[Action]:
    return [Send(encode_reply_header(seq, error))]
