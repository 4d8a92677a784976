"""I/O effects for the gossip driver. All other effects are notifications for the node."""

import enum

import msgspec

from gossip.swim_and_serf_messages import Address


class SendDatagram(msgspec.Struct, frozen=True, kw_only=True):
    """Send `data` to `to`, best effort."""

    to: Address
    data: bytes


class OpenStream(msgspec.Struct, frozen=True, kw_only=True):
    """Connect to `to` and send `data`. With `wants_reply`, report the response or failure under `exchange`.

    `timeout_s` covers the whole exchange.
    """

    exchange: int
    to: Address
    data: bytes
    timeout_s: float
    wants_reply: bool = True


class ReplyStream(msgspec.Struct, frozen=True, kw_only=True):
    """Send `data`, if any, on the incoming `stream` and close it."""

    stream: int
    data: bytes = b""


class MessageLevel(enum.Enum):
    """The level of a log message."""

    DEBUG = "debug"
    INFO = "info"
    WARNING = "warning"


class LogMessage(msgspec.Struct, frozen=True, kw_only=True):
    """A message for the node's log."""

    message: str
    level: MessageLevel = MessageLevel.INFO


type IoEffect = SendDatagram | OpenStream | ReplyStream
