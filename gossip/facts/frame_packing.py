"""Pack messages into frames: a few packets if they fit, otherwise one stream."""

from collections.abc import Iterable, Sequence

import msgspec

from gossip.facts.config import FactsConfig
from gossip.facts.effects import FactsEffect, SendBulk, SendFacts
from gossip.facts.frames import (
    MESSAGES_MAX,
    Delta,
    Digest,
    FactMessage,
    Item,
    WriterVersion,
    encode_frame,
    encode_message,
    frame_overhead_bytes,
)
from gossip.facts.writer_state import WriterState
from gossip.swim_and_serf_messages import Address
from orca.model.units import Instant

_DELTA_EXTRA_BYTES = 48
"""A delta's size apart from its writer and items: tag, five numbers and headers."""


class FramePacker:
    """Splits messages to fit packets, and rate limits streams per peer."""

    def __init__(self, own: str, config: FactsConfig) -> None:
        self._own = own
        self._config = config
        self._overhead_bytes = frame_overhead_bytes(own)
        self._bulk_at: dict[str, Instant] = {}

    @property
    def packet_room_bytes(self) -> int:
        """The space for messages in one packet."""
        return self._config.packet_bytes_max - self._overhead_bytes

    def forget(self, node: str) -> None:
        """Drop the state of a departed peer."""
        self._bulk_at.pop(node, None)

    def budget_bytes(self, node: str, now: Instant) -> int:
        """Return the maximum size of a response to `node` right now."""
        if now >= self._bulk_at.get(node, now):
            return self._config.bulk_bytes_max
        return self._config.answer_packets_max * self._config.packet_bytes_max

    def pack_response(self, node: str, to: Address, messages: Sequence[FactMessage], now: Instant) -> list[FactsEffect]:
        """Send `messages` in a few packets if they fit, otherwise over a stream.

        If the peer was sent a stream recently, send what fits in packets; a later exchange covers the rest.
        """
        encoded = [encode_message(message) for message in messages]
        packets = self._packed(encoded, self.packet_room_bytes)
        is_small = len(packets) <= self._config.answer_packets_max
        if is_small and all(len(message) <= self.packet_room_bytes for message in encoded):
            return [self._packet(node, to, packet) for packet in packets]
        if now >= self._bulk_at.get(node, now):
            self._bulk_at[node] = Instant(now + self._config.bulk_interval_s)
            frame = self._packed(encoded, self._config.bulk_bytes_max - self._overhead_bytes)[0]
            return [SendBulk(node=node, to=to, payload=encode_frame(self._own, frame))]
        packets = self._packed(self._fitting(messages), self.packet_room_bytes)[: self._config.answer_packets_max]
        return [self._packet(node, to, packet) for packet in packets]

    def push(self, node: str, to: Address, encoded: Sequence[bytes]) -> SendFacts:
        """Return one packet of messages that are known to fit."""
        return self._packet(node, to, encoded)

    def deltas(self, state: WriterState, base: int) -> list[Delta]:
        """Return the updates after `base`, split into packet-sized deltas except for oversized items."""
        room = self.packet_room_bytes - _delta_bytes(state.writer)
        pieces: list[Delta] = []
        items: list[Item] = []
        used = 0
        for item in state.above(base):
            size = len(encode_message(item))
            if items and used + size > room:
                pieces.append(_delta(state, base, items[-1].version, items))
                base, items, used = items[-1].version, [], 0
            items.append(item)
            used += size
        if base < state.version:
            pieces.append(_delta(state, base, state.version, items))
        return pieces

    def newest(self, state: WriterState, since: int, room_bytes: int) -> bytes | None:
        """Encode a delta of the newest items after `since` that fit, or return None if none does."""
        room = room_bytes - _delta_bytes(state.writer)
        items: list[Item] = []
        for item in state.newest_first(since):
            room -= len(encode_message(item))
            if room < 0:
                if not items:
                    return None
                since = item.version
                break
            items.append(item)
        items.reverse()
        if room_bytes < _delta_bytes(state.writer):
            return None
        return encode_message(msgspec.structs.replace(_delta(state, since, state.version, items), is_push=True))

    def digests(self, reaches: Iterable[WriterVersion], *, is_answer: bool) -> list[Digest]:
        """Split `reaches` into packet-sized digests."""
        digests: list[Digest] = []
        piece: list[WriterVersion] = []
        used = 0
        for reach in reaches:
            size = len(encode_message(Digest((reach,), is_answer)))
            if piece and used + size > self.packet_room_bytes - 8:
                digests.append(Digest(tuple(piece), is_answer))
                piece, used = [], 0
            piece.append(reach)
            used += size
        if piece:
            digests.append(Digest(tuple(piece), is_answer))
        return digests

    def _fitting(self, messages: Sequence[FactMessage]) -> list[bytes]:
        """Encode the messages that fit a packet, skipping a writer's deltas after one that does not."""
        fitting: list[bytes] = []
        blocked: dict[str, None] = {}
        for message in messages:
            encoded = encode_message(message)
            if isinstance(message, Delta) and message.writer in blocked:
                continue
            if len(encoded) <= self.packet_room_bytes:
                fitting.append(encoded)
            elif isinstance(message, Delta):
                blocked[message.writer] = None
        return fitting

    def _packet(self, node: str, to: Address, encoded: Sequence[bytes]) -> SendFacts:
        payload = encode_frame(self._own, encoded)
        assert len(payload) <= self._config.packet_bytes_max, f"frame of {len(payload)} bytes does not fit a packet"
        return SendFacts(node=node, to=to, payload=payload)

    def _packed(self, encoded: Sequence[bytes], room_bytes: int) -> list[list[bytes]]:
        """Group messages in order so that each group fits; an oversized message gets its own group."""
        groups: list[list[bytes]] = []
        room = 0
        for message in encoded:
            if not groups or len(message) > room or len(groups[-1]) >= MESSAGES_MAX:
                groups.append([])
                room = room_bytes
            groups[-1].append(message)
            room -= len(message)
        return groups


def _delta(state: WriterState, base: int, end: int, items: Sequence[Item]) -> Delta:
    return Delta(state.writer, state.incarnation, base, end, state.gc_version, tuple(items))


def _delta_bytes(writer: str) -> int:
    return len(writer.encode()) + _DELTA_EXTRA_BYTES
