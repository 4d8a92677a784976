"""Effects of the facts machine."""

import msgspec

from gossip.effects import LogMessage
from gossip.swim_and_serf_messages import Address


class Fact(msgspec.Struct, frozen=True, kw_only=True):
    """One fact. `version` counts all updates of its writer's incarnation."""

    key: str
    version: int
    value: bytes
    ttl_s: float | None = None


class FactLearned(msgspec.Struct, frozen=True, kw_only=True):
    """`writer` set `key` to `value`, or removed it (None). Also emitted for local facts."""

    writer: str
    key: str
    version: int
    value: bytes | None


class SendFacts(msgspec.Struct, frozen=True, kw_only=True):
    """Send `payload` once, as a user message in a packet."""

    node: str
    to: Address
    payload: bytes


class SendBulk(msgspec.Struct, frozen=True, kw_only=True):
    """Send `payload` as a user message over a stream, without a response."""

    node: str
    to: Address
    payload: bytes


class IncarnationRaised(msgspec.Struct, frozen=True, kw_only=True):
    """The local incarnation was raised because peers knew a later one. The next start must exceed it."""

    incarnation: int


type FactsEffect = FactLearned | SendFacts | SendBulk | IncarnationRaised | LogMessage
