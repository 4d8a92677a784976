"""One gossip member: the SWIM, Serf and facts machines behind one codec. No I/O.

This is the only class that the driver and the simulator run. Its SWIM delegate passes user messages to Serf, except
those that start with the facts type byte. Messages from Serf and facts are sent through SWIM, so that every packet can
piggyback broadcasts. Effects keep their order; those that are not I/O are passed to the node unchanged from
`gossip.swim`, `gossip.serf` and `gossip.facts`.
"""

from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from gossip import effects as io
from gossip.codec.packets import PacketCodec
from gossip.codec.streams import StreamReader, encode_stream
from gossip.events import (
    DatagramReceived,
    DropCounted,
    StallDetected,
    StreamFailed,
    StreamReceived,
    StreamReplied,
    Tick,
)
from gossip.facts import (
    FRAME_TYPE,
    FactRemoved,
    Facts,
    FactsConfig,
    FactsEvent,
    FactWritten,
    FrameReceived,
    Paused,
    PeerAppeared,
    PeerDeparted,
    Resumed,
    SendBulk,
    SendFacts,
)
from gossip.serf import (
    ChangeMeta,
    LeaveSwim,
    MemberStatus,
    PersistPeers,
    Rejoin,
    SendUser,
    Serf,
    SerfConfig,
    SerfEffect,
    SerfMember,
    StatusChanged,
    SwimLeft,
)
from gossip.serf import JoinEnded as SerfJoinEnded
from gossip.serf.events import JoinStarted, SerfEvent
from gossip.serf.queries import Identity
from gossip.swim import (
    LAN,
    JoinEnded,
    JoinRequested,
    LeaveEnded,
    LeaveRequested,
    MetaChanged,
    OpenStream,
    PacketReceived,
    ReplyStream,
    SendPacket,
    Swim,
    SwimConfig,
    SwimEffect,
    SwimEvent,
    UserSent,
)
from gossip.swim.state_transitions import INCARNATION_MAX
from gossip.swim_and_serf_messages import MEMBERLIST_VERSION, Address
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

ORCA_TAG: Final = "orca"
"""Members with this tag exchange facts. Its value is their release."""
_SWIM_EVENTS: Final = (MetaChanged, StreamReceived, StreamReplied, StreamFailed, StallDetected)
SIDECAR_TAG: Final = "id"
"""Marks a Serf agent that runs alongside a node, and holds that node's ID.

The agent cannot handle facts, so they reach the node by another route.
"""
_FACTS_EVENTS: Final = (FactWritten, FactRemoved, FrameReceived, PeerAppeared, PeerDeparted, Paused, Resumed)


class GossipConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The configuration of the three layers."""

    swim: SwimConfig = LAN
    serf: SerfConfig = SerfConfig()
    facts: FactsConfig = FactsConfig()


def config_of(swim: SwimConfig) -> GossipConfig:
    """Return the configuration of all layers for a SWIM profile."""
    serf = SerfConfig(retransmit_multiplier=swim.retransmit_multiplier, gossip_interval_s=swim.gossip_interval_s)
    return GossipConfig(swim=swim, serf=serf)


class Gossip:
    """A member of the cluster.

    It exchanges facts if `tags` includes `ORCA_TAG`. `life` must exceed its value in every earlier run of this node,
    such as the start time in milliseconds. `saved` is the last `PersistPeers` before a restart.
    """

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        config: GossipConfig,
        node: str,
        address: Address,
        tags: Mapping[str, str],
        codec: PacketCodec,
        rng: Rng,
        now: Instant,
        *,
        life: int = 1,
        saved: PersistPeers | None = None,
    ) -> None:
        self._codec = codec
        self._drops: Counter[str] = Counter()
        own = Identity(node=node, address=address, version=MEMBERLIST_VERSION, tags=dict(tags))
        self.serf = Serf(config.serf, own, rng, now, keyring=codec.keyring, saved=saved)
        self.facts = Facts(config.facts, node, life, rng, now)
        self._delegate = _Delegate(self.serf)
        self._persisted = saved if saved is not None else PersistPeers(peers=(), ltime=0, event_ltime=0, query_ltime=0)
        self.swim = Swim(
            config.swim,
            node,
            address,
            rng,
            self._delegate,
            now,
            # Above the previous run's, so that rumors about that run need no refutation.
            incarnation=min(self._persisted.incarnation, INCARNATION_MAX - 1) + 1,
            codec_overhead_bytes=codec.overhead_bytes,
        )
        self._rejoins = 0
        self._has_ticked = False
        self._facts_peers: dict[str, tuple[str, Address]] = {}
        self._sidecar_nodes: dict[str, None] = {}

    # Read access.

    def stream_input(self) -> StreamReader:
        """Return a parser for one incoming stream or response."""
        return StreamReader(self._codec)

    def deadline(self) -> Instant:
        """Return when the next Tick is due."""
        return min(self.swim.deadline(), self.serf.deadline(), self.facts.deadline())

    @property
    def drops(self) -> dict[str, int]:
        """The number of dropped inputs, by layer and cause."""
        found = {f"codec_{cause}": count for cause, count in self._drops.items()}
        found |= {f"serf_{cause}": count for cause, count in self.serf.drops.items()}
        found |= {f"facts_{cause}": count for cause, count in self.facts.drops.items()}
        return dict(sorted(found.items()))

    # Steps.

    def step(self, event: Any, now: Instant) -> list[Any]:
        """Handle `event` and return I/O effects and notifications, in order.

        Accepts the events of `gossip.events`, the requests of `gossip.serf`, `JoinRequested`, and the events of
        `gossip.facts` (for frames and peers learned outside gossip). An invalid request raises an error from
        `orca.errors` and changes nothing.
        """
        out: list[Any] = []
        match event:
            case DatagramReceived(source=source, data=data):
                messages, drops = self._codec.unpack(data)
                self._drops.update(drops)
                if messages:
                    self._swim(PacketReceived(source=source, messages=tuple(messages)), now, out)
            case DropCounted(cause=cause):
                self._drops[cause] += 1
            case Tick():
                self._on_tick(event, now, out)
            case JoinRequested():
                self._serf(JoinStarted(), now, out)
                self._swim(event, now, out)
            case _ if isinstance(event, _SWIM_EVENTS):
                self._swim(event, now, out)
            case _ if isinstance(event, _FACTS_EVENTS):
                self._facts(event, now, out)
            case _:
                self._serf(event, now, out)
        if self.swim.incarnation > self._persisted.incarnation:
            self._persist(self._persisted, out)
        return out

    def _on_tick(self, event: Tick, now: Instant, out: list[Any]) -> None:
        """Tick only the layers that are due; most of an idle node's work is ticks for SWIM alone.

        The first tick also emits the startup notifications.
        """
        if self.swim.deadline() <= now or not self._has_ticked:
            self._has_ticked = True
            self._swim(event, now, out)
        if self.serf.deadline() <= now:
            self._serf(event, now, out)
        if self.facts.deadline() <= now:
            self._facts(event, now, out)

    def _persist(self, peers: PersistPeers, out: list[Any]) -> None:
        """Add SWIM's incarnation to the state to persist; only this class sees both layers."""
        self._persisted = msgspec.structs.replace(peers, incarnation=self.swim.incarnation)
        out.append(self._persisted)

    def _swim(self, event: SwimEvent, now: Instant, out: list[Any]) -> None:
        effects = self.swim.step(event, now)
        # Delegate effects go first, so that a member's status change precedes packets to it.
        self._handle_serf_effects(self.serf.drain(), now, out)
        for effect in effects:
            self._translate(effect, now, out)
        for payload in self._delegate.take_frames():
            self._facts(FrameReceived(payload=payload), now, out)

    def _serf(self, event: SerfEvent, now: Instant, out: list[Any]) -> None:
        self._handle_serf_effects(self.serf.step(event, now), now, out)

    def _facts(self, event: FactsEvent, now: Instant, out: list[Any]) -> None:
        for effect in self.facts.step(event, now):
            match effect:
                case SendFacts(node=node) | SendBulk(node=node) if node in self._sidecar_nodes:
                    out.append(effect)
                case SendFacts(to=to, payload=payload) | SendBulk(to=to, payload=payload):
                    self._swim(UserSent(to=to, payload=payload), now, out)
                case _:
                    out.append(effect)

    def _handle_serf_effects(self, effects: list[SerfEffect], now: Instant, out: list[Any]) -> None:
        for effect in effects:
            match effect:
                case SendUser(to=to, payload=payload):
                    self._swim(UserSent(to=to, payload=payload), now, out)
                case Rejoin(address=address):
                    self._rejoins += 1
                    self._swim(JoinRequested(handle=-self._rejoins, addresses=(address,)), now, out)
                case ChangeMeta():
                    self._swim(MetaChanged(), now, out)
                case LeaveSwim():
                    self._swim(LeaveRequested(), now, out)
                case PersistPeers():
                    self._persist(effect, out)
                case StatusChanged(members=members):
                    out.append(effect)
                    for member in members:
                        self._update_facts_peer(member, now, out)
                case _:
                    out.append(effect)

    def _translate(self, effect: SwimEffect, now: Instant, out: list[Any]) -> None:
        match effect:
            case SendPacket(to=to, frames=frames, has_crc=has_crc):
                out.append(io.SendDatagram(to=to, data=self._codec.pack(frames, has_crc=has_crc)))
            case OpenStream():
                out.append(
                    io.OpenStream(
                        exchange=effect.exchange,
                        to=effect.to,
                        data=encode_stream(effect.message, self._codec),
                        timeout_s=effect.timeout_s,
                        wants_reply=effect.wants_reply,
                    )
                )
            case ReplyStream(stream=stream, message=message):
                data = b"" if message is None else encode_stream(message, self._codec)
                out.append(io.ReplyStream(stream=stream, data=data))
            case LeaveEnded():
                self._serf(SwimLeft(), now, out)
            case JoinEnded(handle=handle, joined=joined):
                if handle >= 0:
                    out.append(effect)
                    self._serf(SerfJoinEnded(joined=joined), now, out)
            case _:
                out.append(effect)

    def _update_facts_peer(self, member: SerfMember, now: Instant, out: list[Any]) -> None:
        """Update the facts peers, which are the live members with the Orca tag."""
        is_here = member.status is MemberStatus.ALIVE or member.status is MemberStatus.LEAVING
        node = member.tags.get(SIDECAR_TAG, member.node)
        speaks = is_here and ORCA_TAG in member.tags and self.swim.node not in {member.node, node}
        speaker = (node, member.address) if speaks else None
        known = self._facts_peers.pop(member.node, None)
        if speaker is not None:
            self._facts_peers[member.node] = speaker
        if speaker == known:
            return
        if known is not None and (speaker is None or speaker[0] != known[0]) and not self._is_facts_peer(known[0]):
            self._sidecar_nodes.pop(known[0], None)
            self._facts(PeerDeparted(node=known[0]), now, out)
        if speaker is None:
            return
        if node == member.node:
            self._sidecar_nodes.pop(node, None)
        else:
            self._sidecar_nodes[node] = None
        self._facts(PeerAppeared(node=node, address=member.address), now, out)

    def _is_facts_peer(self, node: str) -> bool:
        """Return whether the node is still a facts peer, possibly under another member name."""
        return any(speaker == node for speaker, _ in self._facts_peers.values())

    def check_invariants(self) -> None:
        """Assert the invariants that hold between steps."""
        self.swim.check_invariants()
        self.serf.check_invariants()
        self.facts.check_invariants()


class _Delegate:
    """SWIM's delegate: forwards to Serf, and buffers facts frames until SWIM's step ends."""

    def __init__(self, serf: Serf) -> None:
        self._serf = serf
        self._frames: list[bytes] = []
        self.meta = serf.meta
        self.ack_payload = serf.ack_payload
        self.has_broadcasts = serf.has_broadcasts
        self.broadcasts = serf.broadcasts
        self.has_broadcasts = serf.has_broadcasts
        self.local_state = serf.local_state
        self.merge_state = serf.merge_state
        self.acked = serf.acked
        self.member_joined = serf.member_joined
        self.member_updated = serf.member_updated
        self.member_left = serf.member_left
        self.name_conflict = serf.name_conflict

    def user_message(self, payload: bytes, source: Address, now: Instant) -> None:
        """Buffer a facts frame, or pass any other message to Serf."""
        if payload[:1] == bytes((FRAME_TYPE,)):
            self._frames.append(payload)
        else:
            self._serf.user_message(payload, source, now)

    def take_frames(self) -> list[bytes]:
        """Remove and return the buffered frames."""
        frames, self._frames = self._frames, []
        return frames
