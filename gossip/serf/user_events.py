"""Serf user events: small broadcasts that are delivered once."""

from gossip.codec.serf_frames import encode_serf
from gossip.serf.coalesce import EventCoalescer
from gossip.serf.config import SerfConfig
from gossip.serf.deduplication import DedupResult, DedupRing
from gossip.serf.effects import UserEventReceived
from gossip.serf.lamport_clock import LamportClock
from gossip.serf.outbox import Outbox
from gossip.swim_and_serf_messages import PastEvent, PastEvents, UserEvent
from orca.errors import InvalidRequestError
from orca.model.units import Instant

_NEVER = Instant(float("inf"))
HELD_MAX = 64
"""Events buffered while a join is in progress; further ones are processed immediately."""


class UserEvents:
    """The event clock and its deduplication ring."""

    def __init__(self, config: SerfConfig, outbox: Outbox) -> None:
        self.clock = LamportClock()
        self.ring = DedupRing(self.clock)
        self._config = config
        self._outbox = outbox
        self._is_holding = False
        self._held: list[tuple[UserEvent, bytes]] = []
        self._coalescer: EventCoalescer | None = None
        if config.event_coalesce_s > 0:
            self._coalescer = EventCoalescer(config.event_coalesce_s, config.event_quiet_s)

    def request(self, name: str, payload: bytes, now: Instant, *, is_coalescable: bool) -> None:
        """Broadcast an event and deliver it locally; raise InvalidRequestError if it is too large."""
        limit = self._config.user_event_bytes_max
        event = UserEvent(ltime=self.clock.time, name=name, payload=payload, is_coalescable=is_coalescable)
        try:
            encoded = encode_serf(event)
        except UnicodeEncodeError as error:
            raise InvalidRequestError(f"event name {name!r} cannot be encoded as UTF-8") from error
        if len(encoded) > limit:
            raise InvalidRequestError(
                f"the encoded event {name!r} takes {len(encoded)} bytes, {len(payload)} of them payload; the "
                f"limit is {limit}"
            )
        self.clock.stamp()
        self._take(event, encoded, now)

    def receive(self, event: UserEvent, encoded: bytes, now: Instant) -> None:
        """Deliver an incoming event and rebroadcast `encoded`, unless it is a duplicate."""
        if self._is_holding and len(self._held) < HELD_MAX:
            self._held.append((event, encoded))
        else:
            self._take(event, encoded, now)

    def hold(self) -> None:
        """Buffer events until the join response says which are old, since a packet may arrive before it."""
        self._is_holding = True

    def release(self, now: Instant) -> None:
        """Process the buffered events in arrival order."""
        self._is_holding = False
        held, self._held = self._held, []
        for event, encoded in held:
            self._take(event, encoded, now)

    def _take(self, event: UserEvent, encoded: bytes, now: Instant) -> None:
        if self._deliver(event, now):
            self._outbox.events.put(None, encoded)

    def replay(self, past: tuple[PastEvents, ...], now: Instant) -> None:
        """Deliver unseen events from a push/pull, without rebroadcasting: every member gets them this way."""
        for events in past:
            for event in events.events:
                self._deliver(UserEvent(ltime=events.ltime, name=event.name, payload=event.payload), now)

    def tick(self, now: Instant) -> None:
        """Flush coalesced events."""
        if self._coalescer is not None and self._coalescer.deadline() <= now:
            for event in self._coalescer.flush():
                self._outbox.emit(event)

    def deadline(self) -> Instant:
        """Return when `tick` is next due."""
        return _NEVER if self._coalescer is None else self._coalescer.deadline()

    def _deliver(self, event: UserEvent, now: Instant) -> bool:
        if not self.clock.is_credible(event.ltime):
            self._outbox.drop("event_ltime")
            return False
        self.clock.witness(event.ltime)
        sight = self.ring.record(event.ltime, PastEvent(name=event.name, payload=event.payload))
        if sight is not DedupResult.NEW:
            self._outbox.drop(f"event_{sight.value}")
            return False
        received = UserEventReceived(
            ltime=event.ltime, name=event.name, payload=event.payload, is_coalescable=event.is_coalescable
        )
        if self._coalescer is not None and event.is_coalescable:
            self._coalescer.add(received, now)
        else:
            self._outbox.emit(received)
        return True
