"""The Serf state machine: handles SWIM callbacks, peer messages and local requests."""

import enum
from typing import Final, assert_never

from gossip.codec import CodecError
from gossip.codec.serf_frames import decode_coordinate, decode_serf, encode_coordinate, encode_serf, encode_tags
from gossip.effects import LogMessage
from gossip.events import Tick
from gossip.serf.config import META_BYTES_MAX, SerfConfig
from gossip.serf.coordinates import Coordinates, distance_s
from gossip.serf.effects import ChangeMeta, LeaveSwim, Left, PersistPeers, SerfEffect
from gossip.serf.events import (
    EventRequested,
    ForceLeaveRequested,
    JoinEnded,
    JoinStarted,
    KeyCommandRequested,
    LeaveRequested,
    LifecycleEvent,
    QueryClosed,
    QueryRequested,
    Request,
    RespondRequested,
    RotationRequested,
    SerfEvent,
    SwimLeft,
    TagsChanged,
)
from gossip.serf.internal_queries import InternalQueries
from gossip.serf.join_leave_handling import Membership
from gossip.serf.key_management import KeyringLike
from gossip.serf.lamport_clock import LamportClock
from gossip.serf.member_table import SerfMember
from gossip.serf.outbox import Outbox
from gossip.serf.queries import Identity, Queries, draft_query
from gossip.serf.swim_member_interface import MemberView
from gossip.serf.user_events import UserEvents
from gossip.swim_and_serf_messages import (
    Address,
    Alive,
    CoordinatePayload,
    JoinIntent,
    LeaveIntent,
    Query,
    QueryResponse,
    Relay,
    SerfMessage,
    SerfState,
    UserEvent,
)
from gossip.transmit_queue import TransmitQueue, transmit_limit
from orca.errors import InvalidRequestError
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

CONFLICTS_NOTED_MAX: Final = 256
SWIM_LEAVE_TIMEOUTS: Final = 3
"""SWIM's leave takes at most one broadcast timeout; after three, continue without its confirmation."""
_NEVER: Final = Instant(float("inf"))


class Stage(enum.Enum):
    """The local node's progress through a graceful leave."""

    MEMBER = "member"
    INTENDING = "intending"
    """The leave intent is being broadcast."""
    LEAVING = "leaving"
    """SWIM is broadcasting its leave message."""
    LINGERING = "lingering"
    """The node has left, but still acknowledges probes from members that do not know yet."""
    LEFT = "left"


class Serf:
    """One member's Serf layer; see the package docstring for the rules.

    The SWIM delegate methods never block, and buffer their effects for `drain`. Local requests go through `step`, which
    also drains. `keyring` is None if gossip is unencrypted, and `saved` is the last `PersistPeers` before a restart.
    """

    def __init__(
        self,
        config: SerfConfig,
        own: Identity,
        rng: Rng,
        now: Instant,
        *,
        keyring: KeyringLike | None = None,
        saved: PersistPeers | None = None,
    ) -> None:
        self._config = config
        self._own = own
        self._meta = self._encoded_tags(own.tags)
        self._outbox = Outbox()
        self._coordinates = Coordinates(rng)
        self._ack_payload = encode_coordinate(self._coordinates.own)
        self._membership = Membership(own, config, rng, self._outbox, self._coordinates, now)
        self._events = UserEvents(config, self._outbox)
        self._queries = Queries(own, config, rng, self._membership.members, self._outbox)
        self._internal = InternalQueries(own, config, self._queries, self._membership.members, self._outbox, keyring)
        self._stage = Stage.MEMBER
        self._stage_ends_at = _NEVER
        self._ignores_old = False
        self._conflicts: dict[str, None] = {}
        self._persist_at = _NEVER
        self._persisted: PersistPeers | None = None
        if saved is not None:
            self._resume(saved, now)

    # Local requests.

    def step(self, event: SerfEvent, now: Instant) -> list[SerfEffect]:
        """Handle a request or tick, and return its effects along with any buffered ones.

        An invalid request raises an error from `orca.errors` and changes nothing.
        """
        match event:
            case Tick():
                self._tick(now)
            case JoinStarted() | JoinEnded() | LeaveRequested() | SwimLeft():
                self._on_lifecycle_event(event, now)
            case _:
                self._on_request(event, now)
        # Do not schedule a write after every tick, or an idle member would keep waking itself up.
        if not isinstance(event, Tick) or self._to_persist() != self._persisted:
            self._schedule_persist(now)
        return self._outbox.drain()

    def drain(self) -> list[SerfEffect]:
        """Return the effects of delegate calls since the last drain or step."""
        return self._outbox.drain()

    def deadline(self) -> Instant:
        """Return when the next Tick is due."""
        due = min(self._membership.deadline(), self._stage_ends_at, self._persist_at)
        return min(due, self._events.deadline(), self._queries.deadline())

    # SWIM delegate methods.

    def meta(self) -> bytes:
        """Return the encoded local tags."""
        return self._meta

    def ack_payload(self) -> bytes:
        """Return the local coordinate, to be sent in acks."""
        return self._ack_payload

    def has_broadcasts(self) -> bool:
        """Return whether any broadcasts are queued."""
        return self._outbox.has_broadcasts()

    def broadcasts(self, overhead_bytes: int, room_bytes: int) -> list[bytes]:
        """Return user payloads that fit in `room_bytes`; each also costs `overhead_bytes` and a type byte."""
        if not self._outbox.has_broadcasts():
            return []
        limit = transmit_limit(self._config.retransmit_multiplier, self._membership.group_size)
        return self._outbox.broadcasts(overhead_bytes + 1, room_bytes, limit)

    def local_state(self, is_join: bool) -> bytes:
        """Return the Serf state for a push/pull, which is the same for a join."""
        return encode_serf(
            SerfState(
                ltime=self._membership.clock.time,
                status_ltimes=self._membership.status_times(),
                left_members=tuple(member.node for member in self._membership.departed()),
                event_ltime=self._events.clock.time,
                events=self._events.ring.past_events(),
                query_ltime=self._queries.clock.time,
            )
        )

    def merge_state(self, state: bytes, is_join: bool, now: Instant) -> None:
        """Merge a peer's Serf state from a push/pull."""
        if not state:
            self._outbox.drop("state_empty")
            return
        try:
            decoded = decode_serf(state)
        except CodecError as error:
            self._outbox.drop(f"state_{error.cause}")
            return
        if not isinstance(decoded, SerfState):
            self._outbox.drop("state_unexpected_type")
            return
        # These are the next times to be used, so the last ones seen are one lower.
        self._witness(self._membership.clock, decoded.ltime - 1)
        self._witness(self._events.clock, decoded.event_ltime - 1)
        self._witness(self._queries.clock, decoded.query_ltime - 1)
        self._membership.merge(decoded, now)
        if is_join and self._ignores_old and self._events.clock.is_credible(decoded.event_ltime):
            self._events.ring.minimum = max(self._events.ring.minimum, decoded.event_ltime)
            self._events.release(now)
        self._events.replay(decoded.events, now)
        self._schedule_persist(now)

    def user_message(self, payload: bytes, source: Address, now: Instant) -> None:
        """Handle a Serf message, without memberlist's type byte."""
        try:
            message = decode_serf(payload)
        except CodecError as error:
            self._outbox.drop(f"serf_{error.cause}")
            return
        self._on_message(message, payload, now)
        self._schedule_persist(now)

    def acked(self, node: str, rtt_s: float, payload: bytes, now: Instant) -> None:
        """Update the coordinates from a probe that `node` acknowledged."""
        if not payload or self._membership.members.get(node) is None:
            return
        try:
            coordinate = decode_coordinate(payload)
        except CodecError as error:
            self._outbox.drop(f"coordinate_{error.cause}")
            return
        if not self._coordinates.update(node, coordinate, rtt_s):
            self._outbox.drop("coordinate_not_usable")
            return
        self._ack_payload = encode_coordinate(self._coordinates.own)

    def member_joined(self, member: MemberView, now: Instant) -> None:
        """Handle a member that is newly or again alive."""
        self._membership.joined(member, now)
        self._schedule_persist(now)

    def member_updated(self, member: MemberView, now: Instant) -> None:
        """Handle a change to a member's tags or address."""
        self._membership.updated(member, now)
        self._schedule_persist(now)

    def member_left(self, member: MemberView, is_graceful: bool, now: Instant) -> None:
        """Handle a member that died or left."""
        self._membership.left(member, now, is_graceful=is_graceful)
        self._schedule_persist(now)

    def name_conflict(self, existing: MemberView, other: Alive, now: Instant) -> None:
        """Handle two nodes that use the same name."""
        if existing.node == self._own.node:
            self._internal.conflict(other.address, now)
        elif existing.node not in self._conflicts and len(self._conflicts) < CONFLICTS_NOTED_MAX:
            self._conflicts[existing.node] = None  # log once; it recurs in every gossip round
            claim = f"{existing.address} and {other.address} both use the name {existing.node!r}"
            self._outbox.emit(LogMessage(message=f"{claim}; names must be unique"))

    # Read access.

    @property
    def stage(self) -> Stage:
        """The local node's progress through a graceful leave."""
        return self._stage

    @property
    def event_ltime_min(self) -> int:
        """The earliest event time delivered; earlier events may predate a restart or join."""
        return self._events.ring.minimum

    @property
    def drops(self) -> dict[str, int]:
        """The number of dropped inputs, by cause."""
        dropped = dict(self._outbox.drops)
        dropped["coordinate_reset"] = self._coordinates.reset_count
        for name, queue in self._queues().items():
            dropped[f"{name}_too_large"] = queue.rejected_count
            dropped[f"{name}_overflow"] = queue.dropped_count
        return {cause: count for cause, count in sorted(dropped.items()) if count}

    @property
    def queue_depths(self) -> dict[str, int]:
        """The number of queued broadcasts, by kind."""
        return {name: len(queue) for name, queue in self._queues().items()}

    def members(self) -> list[SerfMember]:
        """Return all members sorted by name, including left and failed ones."""
        return sorted(self._membership.members, key=lambda member: member.node)

    def member(self, node: str) -> SerfMember | None:
        """Return the member named `node`, if any."""
        return self._membership.members.get(node)

    def coordinate(self, node: str) -> CoordinatePayload | None:
        """Return a member's coordinate, or None for a peer before its first ack."""
        return self._coordinates.own if node == self._own.node else self._coordinates.peer(node)

    def estimated_rtt_s(self, one: str, other: str) -> float | None:
        """Return the estimated round-trip time between two members, or None if a coordinate is missing."""
        first, second = self.coordinate(one), self.coordinate(other)
        return None if first is None or second is None else distance_s(first, second)

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        self._outbox.check_invariants()
        self._membership.check_invariants()
        self._events.ring.check_invariants()
        self._queries.check_invariants()
        assert (self._stage is Stage.MEMBER) != self._membership.is_leaving, "stage contradicts is_leaving"
        assert self._own.node not in self._conflicts, "own name is in the conflict log"

    def _on_lifecycle_event(self, event: LifecycleEvent, now: Instant) -> None:
        match event:
            case JoinStarted(ignores_old=ignores_old):
                self._ignores_old = ignores_old
                if ignores_old and self._membership.group_size <= 1:
                    self._events.hold()
            case JoinEnded(joined=joined):
                self._ignores_old = False
                self._events.release(now)
                if joined and self._stage is Stage.MEMBER:
                    self._membership.announce_join(now)
            case LeaveRequested():
                self._leave(now)
            case SwimLeft():
                self._linger(now)
            case _:
                assert_never(event)

    def _on_request(self, event: Request, now: Instant) -> None:
        match event:
            case EventRequested(name=name, payload=payload):
                self._events.request(name, payload, now, is_coalescable=event.is_coalescable)
            case QueryRequested():
                self._request_query(event, now)
            case QueryClosed(handle=handle):
                self._queries.close(handle, now)
            case RespondRequested(key=query, payload=payload):
                self._queries.send_response(query, payload, now)
            case TagsChanged(tags=tags):
                self._retag(tags, now)
            case ForceLeaveRequested(node=node, is_prune=is_prune):
                self._membership.force_leave(node, now, is_prune=is_prune)
            case KeyCommandRequested(handle=handle, operation=operation, key=key):
                self._internal.command(handle, operation, key, event.relay_factor, now)
            case RotationRequested(key=key, allows_absent=allows_absent):
                self._internal.rotate(key, now, allows_absent=allows_absent)
            case _:
                assert_never(event)

    def _on_message(self, message: SerfMessage, encoded: bytes, now: Instant) -> None:
        match message:
            case LeaveIntent():
                if self._membership.leave_intent(message, now):
                    self._membership.rebroadcast(message.node, encoded)
            case JoinIntent():
                if self._membership.join_intent(message, now):
                    self._membership.rebroadcast(message.node, encoded)
            case UserEvent():
                self._events.receive(message, encoded, now)
            case Query():
                self._queries.receive(message, encoded, now)
            case QueryResponse():
                self._queries.on_response(message, now)
            case Relay():
                self._queries.relay(message)
            case SerfState():
                self._outbox.drop("serf_state_in_packet")
            case _:
                assert_never(message)

    def _request_query(self, event: QueryRequested, now: Instant) -> None:
        draft = draft_query(
            event.name,
            event.payload,
            event.filters,
            wants_ack=event.wants_ack,
            relay_factor=event.relay_factor,
        )
        self._queries.request(draft, event.handle, event.timeout_s, now)

    def _encoded_tags(self, tags: dict[str, str]) -> bytes:
        try:
            meta = encode_tags(tags)
        except UnicodeEncodeError as error:
            raise InvalidRequestError(f"a tag of {tags!r} cannot be encoded as UTF-8") from error
        if len(meta) > META_BYTES_MAX:
            raise InvalidRequestError(f"the encoded tags take {len(meta)} bytes; the limit is {META_BYTES_MAX}")
        return meta

    def _retag(self, tags: dict[str, str], now: Instant) -> None:
        self._meta = self._encoded_tags(tags)
        self._own.tags = dict(tags)
        self._membership.retagged(now)
        self._outbox.emit(ChangeMeta())

    # Leaving.

    def _leave(self, now: Instant) -> None:
        if self._stage is not Stage.MEMBER:
            return
        self._stage = Stage.INTENDING
        self._stage_ends_at = Instant(now + self._config.broadcast_timeout_s)
        self._membership.announce_leave(now, self._on_intent_broadcast)

    def _on_intent_broadcast(self) -> None:
        """Advance on an immediate Tick, because the leave intent has finished broadcasting."""
        if self._stage is Stage.INTENDING:
            self._stage_ends_at = Instant(float("-inf"))

    def _linger(self, now: Instant) -> None:
        if self._stage in {Stage.INTENDING, Stage.LEAVING}:
            self._stage = Stage.LINGERING
            self._stage_ends_at = Instant(now + self._config.leave_propagate_s)

    def _advance_stage(self, now: Instant) -> None:
        match self._stage:
            case Stage.INTENDING:
                self._stage = Stage.LEAVING
                self._stage_ends_at = Instant(now + SWIM_LEAVE_TIMEOUTS * self._config.broadcast_timeout_s)
                self._outbox.emit(LeaveSwim())
            case Stage.LEAVING:
                self._linger(now)
            case Stage.LINGERING:
                self._stage = Stage.LEFT
                self._stage_ends_at = _NEVER
                self._persist()
                self._outbox.emit(Left())
            case Stage.MEMBER | Stage.LEFT:
                raise AssertionError(f"stage {self._stage} has no timeout")

    # Timers and persistence.

    def _tick(self, now: Instant) -> None:
        self._membership.tick(now)
        self._events.tick(now)
        self._queries.tick(now)
        if self._stage_ends_at <= now:
            self._advance_stage(now)
        if self._persist_at <= now:
            self._persist()

    def _resume(self, saved: PersistPeers, now: Instant) -> None:
        """Restore the previous run's clocks and reconnect to its peers."""
        self._witness(self._membership.clock, saved.ltime - 1)
        self._witness(self._events.clock, saved.event_ltime - 1)
        self._witness(self._queries.clock, saved.query_ltime - 1)
        self._events.ring.minimum = self._events.clock.time
        self._queries.ring.minimum = self._queries.clock.time
        self._membership.reconnect_to(saved.peers, now)
        self._persisted = saved

    def _witness(self, clock: LamportClock, ltime: int) -> None:
        if ltime < 0:
            return
        if clock.is_credible(ltime):
            clock.witness(ltime)
        else:
            self._outbox.drop("state_ltime")

    def _to_persist(self) -> PersistPeers:
        has_left = self._stage is Stage.LEFT
        return PersistPeers(
            peers=() if has_left else self._membership.peers_to_save(),
            ltime=self._membership.clock.time,
            event_ltime=self._events.clock.time,
            query_ltime=self._queries.clock.time,
        )

    def _schedule_persist(self, now: Instant) -> None:
        """Schedule a check for changes to persist, rather than checking on every packet."""
        if self._persist_at == _NEVER and self._stage is not Stage.LEFT:
            self._persist_at = Instant(now + self._config.persist_interval_s)

    def _persist(self) -> None:
        self._persist_at = _NEVER
        to_persist = self._to_persist()
        if to_persist != self._persisted:
            self._persisted = to_persist
            self._outbox.emit(to_persist)

    def _queues(self) -> dict[str, TransmitQueue]:
        return {"intents": self._outbox.intents, "queries": self._outbox.queries, "events": self._outbox.events}
