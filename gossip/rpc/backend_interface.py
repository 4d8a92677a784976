"""The RPC server's backend: a membership, plus the agent details that Serf's tools request."""

import enum
from collections.abc import Callable, Mapping
from typing import Final, Protocol

import msgspec

from gossip.membership_interface import Membership
from gossip.swim_and_serf_messages import CoordinatePayload


class LogLevel(enum.IntEnum):
    """Serf's log levels, most verbose first."""

    TRACE = 0
    DEBUG = 1
    INFO = 2
    WARN = 3
    ERR = 4


LOG_LEVELS: Final = tuple(level.name for level in LogLevel)


class LogLine(msgspec.Struct, frozen=True, kw_only=True):
    """One log line without its newline. `text` is displayed as is, including time and level."""

    level: LogLevel
    text: str


class RpcBackend(Membership, Protocol):
    """The node behind the RPC port."""

    def subscribe_log(self, sink: Callable[[LogLine], None]) -> Callable[[], None]:
        """Send future log lines to `sink`, and return a function that unsubscribes."""
        ...

    async def stats(self) -> Mapping[str, Mapping[str, str]]:
        """Return the sections of `serf info`, including at least `agent.name` and `tags`."""
        ...

    async def coordinate(self, node: str) -> CoordinatePayload | None:
        """Return the Vivaldi coordinate of `node`, or None if it is unknown."""
        ...
