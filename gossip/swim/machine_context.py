"""State shared by the components of the SWIM machine: tables, timers, counters and sending."""

from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final

from gossip.codec.frames import encode_message
from gossip.effects import LogMessage, MessageLevel
from gossip.swim.config import SwimConfig
from gossip.swim.delegate_interface import Delegate
from gossip.swim.effects import ChangeKind, MemberChanged, OpenStream, SendPacket, SwimEffect
from gossip.swim.members import Member, MemberState, MemberTable
from gossip.swim.timers import Timers
from gossip.swim_and_serf_messages import Address, Alive, PacketMessage, StateUpdate, StreamMessage
from gossip.transmit_queue import TransmitQueue, transmit_limit
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

CRC_PROTOCOL: Final = 5
COMPOUND_HEAD_BYTES: Final = 2
PART_BYTES: Final = 2
CRC_BYTES: Final = 5
PARTS_MAX: Final = 255
SEQUENCES: Final = 1 << 32


class Awareness:
    """Lifeguard's local health multiplier: how slow this member considers itself; 0 is healthy."""

    def __init__(self, maximum: int) -> None:
        self._maximum = maximum
        self.score = 0

    def add(self, delta: int) -> None:
        """Adjust the score within its bounds; a negative `delta` is an improvement."""
        self.score = min(max(0, self.score + delta), self._maximum - 1)

    def stretch(self, seconds: float) -> float:
        """Scale `seconds` by the local health multiplier."""
        return seconds * (self.score + 1)


class Core:
    """Shared by state transitions, probing and push/pull. Its only protocol logic is sending."""

    def __init__(
        self,
        config: SwimConfig,
        node: str,
        address: Address,
        rng: Rng,
        delegate: Delegate,
        *,
        incarnation: int,
        codec_overhead_bytes: int,
    ) -> None:
        self.config = config
        self.node = node
        self.address = address
        self.rng = rng
        self.delegate = delegate
        self.members = MemberTable(rng)
        self.timers = Timers()
        self.awareness = Awareness(config.awareness_max)
        self.counts: Counter[str] = Counter()
        self.is_leaving = False
        self.incarnation = incarnation
        self.effects: list[SwimEffect] = []
        self._room = config.packet_bytes_max - codec_overhead_bytes - CRC_BYTES - COMPOUND_HEAD_BYTES
        self._claims = TransmitQueue(payload_bytes_max=self._room - PART_BYTES)
        self._sequence = int(rng.random() * SEQUENCES)
        self._exchange = 0
        self._acks = 0

    # Effects.

    def emit(self, effect: SwimEffect) -> None:
        """Append an effect."""
        self.effects.append(effect)

    def drain(self) -> list[SwimEffect]:
        """Remove and return the buffered effects."""
        effects, self.effects = self.effects, []
        return effects

    def log(self, message: str, level: MessageLevel = MessageLevel.INFO) -> None:
        """Emit a log message."""
        self.emit(LogMessage(message=message, level=level))

    def changed(self, kind: ChangeKind, member: Member) -> None:
        """Emit the new state of `member`."""
        self.emit(MemberChanged(kind=kind, member=member.view()))

    def next_sequence(self) -> int:
        """Return the next ping sequence number."""
        self._sequence = (self._sequence + 1) % SEQUENCES
        return self._sequence

    def next_exchange(self) -> int:
        """Return the next ID for an outgoing stream."""
        self._exchange += 1
        return self._exchange

    # Sending.

    def send(self, to: Address, messages: Sequence[PacketMessage], *, with_news: bool = True) -> None:
        """Send one packet to an address, piggybacking as many broadcasts as fit."""
        self._send(to, [encode_message(message) for message in messages], has_crc=False, with_news=with_news)

    def send_to(self, member: Member, messages: Sequence[PacketMessage], *, with_news: bool = True) -> None:
        """Send one packet to a member, with a checksum if its protocol version supports it."""
        frames = [encode_message(message) for message in messages]
        self._send(member.address, frames, has_crc=member.protocol_max >= CRC_PROTOCOL, with_news=with_news)

    def has_broadcasts(self) -> bool:
        """Return whether any broadcasts are queued."""
        return len(self._claims) > 0 or self.delegate.has_broadcasts()

    def send_broadcasts(self, member: Member) -> bool:
        """Send a packet of only broadcasts; return False if there are none."""
        frames = self._take_broadcasts(self._room)
        if not frames:
            return False
        self._emit_packet(member.address, frames, has_crc=member.protocol_max >= CRC_PROTOCOL)
        return True

    def fits_packet(self, frame_bytes: int) -> bool:
        """Return whether a message of this size fits in a packet."""
        return frame_bytes <= self._room - PART_BYTES

    def _send(self, to: Address, frames: list[bytes], *, has_crc: bool, with_news: bool) -> None:
        if with_news:
            frames += self._take_broadcasts(self._room - sum(PART_BYTES + len(frame) for frame in frames))
        self._emit_packet(to, frames, has_crc=has_crc)

    def _emit_packet(self, to: Address, frames: list[bytes], *, has_crc: bool) -> None:
        self.counts["packets_sent"] += 1
        self.emit(SendPacket(to=to, frames=tuple(frames), has_crc=has_crc))

    def _take_broadcasts(self, room_bytes: int) -> list[bytes]:
        """Return broadcasts that fit: state updates first, then the delegate's."""
        frames: list[bytes] = []
        if len(self._claims):
            limit = transmit_limit(self.config.retransmit_multiplier, len(self.members))
            frames = self._claims.take(PART_BYTES, room_bytes, limit)[:PARTS_MAX]
            room_bytes -= sum(PART_BYTES + len(frame) for frame in frames)
        if room_bytes > PART_BYTES + 1 and len(frames) < PARTS_MAX - 1 and self.delegate.has_broadcasts():
            payloads = self.delegate.broadcasts(PART_BYTES, room_bytes)
            frames += [b"\x08" + payload for payload in payloads[: PARTS_MAX - 1 - len(frames)]]
        return frames

    def broadcast(self, claim: StateUpdate, on_done: Callable[[], None] | None = None) -> None:
        """Queue a state update, replacing any older one about the same member."""
        if not self._claims.put(claim.node, encode_message(claim), on_done):
            self.counts["claims_too_large"] += 1

    @property
    def queued_updates(self) -> int:
        """The number of queued state updates."""
        return len(self._claims)

    def ack_payload(self) -> bytes:
        """Return the delegate's payload for this ack, which is empty for most."""
        self._acks += 1
        return self.delegate.ack_payload() if self._acks % self.config.coordinate_every == 0 else b""

    def open_stream(
        self, to: Address, message: StreamMessage, *, timeout_s: float | None = None, wants_reply: bool = True
    ) -> int:
        """Start an exchange and return the ID that its response will carry."""
        exchange = self.next_exchange()
        wait_s = self.config.stream_timeout_s if timeout_s is None else timeout_s
        self.emit(OpenStream(exchange=exchange, to=to, message=message, timeout_s=wait_s, wants_reply=wants_reply))
        return exchange

    # The local member.

    def own_alive(self) -> Alive:
        """Return the `Alive` message for this node."""
        return Alive(incarnation=self.incarnation, node=self.node, address=self.address, meta=self.delegate.meta())

    def is_other(self, member: Member) -> bool:
        """Return whether `member` is not this node."""
        return member.node != self.node

    def is_probe_target(self, member: Member) -> bool:
        """Return whether `member` should be probed."""
        return member.node != self.node and member.is_up

    def is_alive_other(self, member: Member) -> bool:
        """Return whether `member` is another node and is alive, not suspect."""
        return member.node != self.node and member.state is MemberState.ALIVE

    def record_contact(self, node: str, source: Address, now: Instant) -> None:
        """Record a packet received directly from `node`."""
        member = self.members.get(node)
        if member is not None and member.address == source:
            member.heard_at = now
