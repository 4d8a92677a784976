"""The facts state machine: publishes local facts, accepts remote ones and reconciles differences."""

from typing import Final, assert_never

import msgspec

from gossip.effects import LogMessage, MessageLevel
from gossip.events import Tick
from gossip.facts.config import KEY_BYTES_MAX, VALUE_BYTES_MAX, VERSION_MAX, FactsConfig
from gossip.facts.effects import Fact, FactLearned, FactsEffect, IncarnationRaised
from gossip.facts.events import (
    FactRemoved,
    FactsEvent,
    FactWritten,
    FrameReceived,
    Paused,
    PeerAppeared,
    PeerDeparted,
    Resumed,
)
from gossip.facts.expiry import DepartedWriters
from gossip.facts.frame_packing import FramePacker
from gossip.facts.frames import Delta, Digest, FactMessage, FrameError, Item, Summary, WriterVersion, decode_frame
from gossip.facts.frames import encode_message as encoded
from gossip.facts.input_limits import InputLimiter
from gossip.facts.push_queue import PushQueue
from gossip.facts.store import FactStore
from gossip.facts.writer_state import DeltaFit, WriterState, item_bytes
from gossip.swim_and_serf_messages import Address
from gossip.transmit_queue import transmit_limit
from orca.errors import InvalidRequestError, NotAvailableError, PayloadTooLargeError
from orca.model.units import Instant
from orca.timing.backoff import Backoff
from orca.timing.clock_rng_ids import Rng

SWEEP_S: Final = 1.0
SWEEP_LATE_S: Final = 10.0
SWEEP_WRITERS: Final = 128
"""Writers checked per sweep, which keeps each sweep short."""
URGENT_GAP_S: Final = 0.02
"""The minimum time between a push and an urgent one, which batches a burst of urgent facts."""
_NEVER: Final = Instant(float("inf"))


class Facts:
    """One node's facts machine; see the package docstring for the rules.

    `incarnation` should exceed that of every earlier run of this node; the start time in Unix milliseconds works.
    Otherwise it is raised when peers report a later one.
    """

    def __init__(self, config: FactsConfig, node: str, incarnation: int, rng: Rng, now: Instant) -> None:
        assert 0 < incarnation <= VERSION_MAX, f"incarnation must be 1 to 2**62, not {incarnation}"
        self._config = config
        self._node = node
        self._rng = rng
        self._store = FactStore()
        self._store.appear(node)
        self._store.put(_new_incarnation(node, incarnation), 0)
        self._peers: dict[str, Address] = {}
        self._packer = FramePacker(node, config)
        self._limiter = InputLimiter(config, now)
        self._push_queue = PushQueue()
        self._presence = DepartedWriters(config.departed_keep_s)
        self._is_paused = False
        self._push_at = now
        self._urgent_push_at = now
        self._summary_at = now
        self._quiet_summaries = 0
        self._sweep_at = Instant(now + SWEEP_S)
        self._swept = 0
        self._effects: list[FactsEffect] = []
        self._spread(node, 0, now)

    def step(self, event: FactsEvent, now: Instant) -> list[FactsEffect]:
        """Handle one event. An invalid local fact raises an error from `orca.errors` and changes nothing."""
        match event:
            case Tick():
                self._tick(now)
            case FrameReceived(payload=payload):
                self._on_frame(payload, now)
            case FactWritten():
                self._write(event, now)
            case FactRemoved():
                self._remove(event, now)
            case PeerAppeared(node=node, address=address):
                self._appear(node, address, now)
            case PeerDeparted(node=node):
                self._depart(node, now)
            case Paused():
                self._is_paused = True
            case Resumed():
                self._is_paused = False
                self._quiet_summaries = 0
                self._summary_at = now
            case _:
                assert_never(event)
        effects, self._effects = self._effects, []
        return effects

    def deadline(self) -> Instant:
        """Return when the next Tick is due."""
        # Sweeps piggyback on other ticks, and request their own only when well overdue.
        upkeep = min(Instant(self._sweep_at + SWEEP_LATE_S), self._presence.deadline())
        if self._is_paused or not self._peers:
            return upkeep
        return min(upkeep, self._summary_at, self._push_at if self._push_queue else _NEVER)

    # Read access.

    @property
    def is_paused(self) -> bool:
        """Whether the kill switch is on."""
        return self._is_paused

    @property
    def drops(self) -> dict[str, int]:
        """The number of dropped inputs, by cause."""
        return dict(sorted(self._limiter.drops.items()))

    @property
    def held_bytes(self) -> int:
        """The accounted size of all facts."""
        return self._store.bytes

    @property
    def incarnation(self) -> int:
        """The local node's current incarnation."""
        return self._own.incarnation

    def get(self, writer: str, key: str) -> Fact | None:
        """Return the fact `key` of `writer`, if it is visible."""
        held = self._store.get(writer).items.get(key)
        if held is None or self._presence.is_hidden(writer, key):
            return None
        return _fact(held.item)

    def facts_of(self, writer: str) -> list[Fact]:
        """Return the visible facts of `writer`, sorted by key."""
        found = (self.get(writer, key) for key in sorted(self._store.get(writer).items))
        return [fact for fact in found if fact is not None]

    def writers(self) -> list[str]:
        """Return all stored writers, including this node."""
        return self._store.writers()

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        self._store.check_invariants()
        self._presence.check_invariants()
        assert self._store.bytes <= self._config.total_bytes_max + self._config.writer_bytes_max, (
            "store exceeds its limit"
        )
        assert len(self._store) <= self._config.writers_max + 1, "too many writers"
        for node in self._peers:
            assert self._store.is_present(node), f"peer {node} is not marked present"
        assert not self._own.is_partial, "local state is partial"

    @property
    def _own(self) -> WriterState:
        return self._store.get(self._node)

    # Local facts.

    def _write(self, event: FactWritten, now: Instant) -> None:
        if not _is_key(event.key):
            raise InvalidRequestError(f"a fact's key must be 1 to {KEY_BYTES_MAX} bytes of UTF-8, not {event.key!r}")
        if len(event.value) > VALUE_BYTES_MAX:
            raise PayloadTooLargeError(
                f"fact {event.key!r} has a value of {len(event.value)} bytes; the limit is {VALUE_BYTES_MAX}"
            )
        if event.ttl_s is not None and not 0 <= event.ttl_s < float("inf"):
            raise InvalidRequestError(f"fact {event.key!r} has a TTL of {event.ttl_s} s; must be 0 or more")
        known = self._own.items.get(event.key)
        if known is not None and (known.item.value, known.item.ttl_s) == (event.value, event.ttl_s):
            return  # unchanged
        self._make_room(Item(event.key, 0, event.value, event.ttl_s))
        self._publish(Item(event.key, self._own.version + 1, event.value, event.ttl_s), now)
        if event.is_urgent:
            self._push_soon(now)

    def _remove(self, event: FactRemoved, now: Instant) -> None:
        known = self._own.items.get(event.key)
        if known is None or known.item.value is None:
            return
        self._publish(Item(event.key, self._own.version + 1, None), now)
        if event.is_urgent:
            self._push_soon(now)

    def _push_soon(self, now: Instant) -> None:
        self._push_at = min(self._push_at, max(now, self._urgent_push_at))

    def _make_room(self, item: Item) -> None:
        """Collect local tombstones if `item` does not fit; raise NotAvailableError if it still does not."""
        own = self._own
        facts_max = self._config.writer_facts_max
        bytes_max = self._config.writer_bytes_max

        def is_full() -> bool:
            known = own.items.get(item.key)
            count = len(own.items) + (known is None)
            size = own.bytes + item_bytes(item) - (0 if known is None else item_bytes(known.item))
            return count > facts_max or size > bytes_max

        if is_full():
            before = own.bytes
            own.collect_tombstones(own.version)
            self._store.put(own, before)
        if is_full():
            raise NotAvailableError(
                f"cannot store fact {item.key!r}: this node has {len(own.items)} facts of {own.bytes} bytes (at "
                f"most {facts_max} and {bytes_max} bytes)"
            )

    def _publish(self, item: Item, now: Instant) -> None:
        own = self._own
        before, since = own.bytes, own.version
        own.put(item, now)
        self._store.put(own, before)
        self._spread(self._node, since, now)
        self._effects.append(FactLearned(writer=self._node, key=item.key, version=item.version, value=item.value))

    def _raise_incarnation(self, claimed: int, now: Instant) -> None:
        """Move past an incarnation that peers have for this node, and republish the current facts."""
        if claimed >= VERSION_MAX or not self._limiter.may_raise(now):
            self._limiter.drop("own_incarnation")
            return
        old = self._own
        fresh = _new_incarnation(self._node, claimed + 1)
        for held in old.items.values():
            if held.item.value is not None:
                fresh.put(msgspec.structs.replace(held.item, version=fresh.version + 1), now)
        self._store.put(fresh, old.bytes)
        self._spread(self._node, 0, now)
        self._effects.append(IncarnationRaised(incarnation=fresh.incarnation))
        self._effects.append(
            LogMessage(
                message=f"peers have incarnation {claimed} of this node's facts; raised it to {fresh.incarnation}",
                level=MessageLevel.WARNING,
            )
        )

    # Peer arrivals and departures.

    def _appear(self, node: str, address: Address, now: Instant) -> None:
        if node == self._node:
            return
        if not _is_text(node):
            self._limiter.drop("bad_name")
            return
        is_new = node not in self._peers
        if is_new and len(self._peers) >= self._config.writers_max:
            self._limiter.drop("too_many_writers")
            return
        self._peers[node] = address
        self._store.appear(node)
        if is_new:
            self._push_at = max(self._push_at, now)
            self._quiet_summaries = 0
            self._summary_at = min(self._summary_at, Instant(now + self._config.push_interval_s))
        for key in self._presence.appear(node):
            held = self._store.get(node).items.get(key)
            if held is not None and held.item.value is not None:
                self._learned(node, held.item)

    def _depart(self, node: str, now: Instant) -> None:
        if self._peers.pop(node, None) is None:
            return
        self._store.depart(node)
        self._push_queue.forget(node)
        self._packer.forget(node)
        self._limiter.forget_peer(node)
        if node in self._store:
            self._presence.depart(node, self._store.get(node), now)
        self._expire(now)

    def _expire(self, now: Instant) -> None:
        for node, key in self._presence.hide_due(now):
            held = self._store.get(node).items[key]
            self._learned(node, msgspec.structs.replace(held.item, value=None))
        for node in self._presence.forget_due(now):
            self._forget(node)

    def _forget(self, node: str) -> None:
        """Delete a departed writer's facts."""
        state = self._store.erase(node)
        self._limiter.forget_writer(node)
        for item in [] if state is None else [held.item for held in state.items.values()]:
            if item.value is not None and not self._presence.is_hidden(node, item.key):
                self._learned(node, msgspec.structs.replace(item, value=None))
        self._presence.forgotten(node)

    def _evict_departed(self) -> None:
        """Evict the longest-departed writers while the store is nearly full."""
        config = self._config
        bytes_max = config.total_bytes_max - config.writer_bytes_max
        while len(self._store) > config.writers_max or self._store.bytes > bytes_max:
            node = self._presence.longest_gone()
            if node is None:
                return
            self._forget(node)

    # Frames.

    def _on_frame(self, payload: bytes, now: Instant) -> None:
        if self._is_paused:
            self._limiter.drop("paused")
            return
        try:
            frame = decode_frame(payload)
        except FrameError as error:
            self._limiter.drop(error.cause)
            return
        if frame.sender not in self._peers:  # respond only to members, at their known address
            self._limiter.drop("stranger")
            return
        if not self._limiter.may_read(frame.sender, now):
            self._limiter.drop("peer_rate")
            return
        answer: list[FactMessage] = []
        for message in frame.messages:
            match message:
                case Summary():
                    answer += self._on_summary(message, now)
                case Digest():
                    budget = self._packer.budget_bytes(frame.sender, now) if not answer else 0
                    answer += self._on_digest(message, budget, now)
                case Delta():
                    answer += self._on_delta(message, now)
                case _:
                    assert_never(message)
        if answer:
            self._effects += self._packer.pack_response(frame.sender, self._peers[frame.sender], answer, now)

    def _on_summary(self, summary: Summary, now: Instant) -> list[FactMessage]:
        """Respond with digests for the writers in mismatching buckets."""
        differing = self._store.differing(summary)
        if differing:
            self._reset_summary_interval(now)
        reaches = [self._store.get(writer).reach for writer in differing if not self._limiter.is_blocked(writer, now)]
        return [*self._packer.digests(reaches, is_answer=False)]

    def _on_digest(self, digest: Digest, budget_bytes: int, now: Instant) -> list[FactMessage]:
        """Send what the peer lacks, up to `budget_bytes`, and request what this node lacks."""
        deltas: list[FactMessage] = []
        missing: list[WriterVersion] = []
        for known in digest.reaches:
            if known.writer == self._node:
                self._compare_own(known.incarnation, known.version, now)
            if not self._store.is_present(known.writer):
                continue
            state = self._store.get(known.writer)
            before = state.bytes
            base = state.base_for(known)
            if state.bytes != before:
                self._store.put(state, before)
            if base is not None:
                if budget_bytes > 0:
                    deltas += self._packer.deltas(state, base)
                    budget_bytes -= state.bytes
            elif self._is_ahead(known, state) and not self._limiter.is_blocked(known.writer, now):
                missing.append(state.reach)
        if digest.is_answer:
            return deltas
        return [*deltas, *self._packer.digests(missing, is_answer=True)]

    def _is_ahead(self, known: WriterVersion, state: WriterState) -> bool:
        is_later = (known.incarnation, known.version) > (state.incarnation, state.version)
        return known.writer != self._node and known.version > 0 and is_later

    def _on_delta(self, delta: Delta, now: Instant) -> list[FactMessage]:
        writer = delta.writer
        if writer == self._node:
            self._compare_own(delta.incarnation, delta.to_version, now)
            return []
        if writer not in self._peers:
            self._limiter.drop("absent_writer")
            return []
        state = self._store.get(writer)
        match state.fit(delta):
            case DeltaFit.STALE:
                return []
            case DeltaFit.GAP:
                if self._limiter.may_request(writer, now):
                    return [Digest((state.reach,), is_answer=True)]
                return []
            case DeltaFit.EXTENDS | DeltaFit.RESETS:
                self._apply(state, delta, now)
                return []

    def _apply(self, state: WriterState, delta: Delta, now: Instant) -> None:
        self._evict_departed()
        others = self._store.bytes - state.bytes - self._own.bytes
        following = self._limiter.admit(state, delta, others, len(self._store), now)
        if following is None:
            return
        is_reset = state.fit(delta) is DeltaFit.RESETS
        self._store.put(following, state.bytes)
        self._reset_summary_interval(now)
        if is_reset:
            self._push_queue.rebase(state.writer)
        if delta.is_push and not following.is_partial:
            self._spread(state.writer, 0 if is_reset else state.version, now)
        if is_reset:
            for key, held in state.items.items():
                if held.item.value is not None and key not in following.items:
                    self._learned(state.writer, msgspec.structs.replace(held.item, value=None))
        for item in delta.items:
            known = state.items.get(item.key)
            if not is_reset and item.version <= state.version:
                continue
            was_there = known is not None and known.item.value is not None
            if item.value is not None or was_there:
                self._learned(state.writer, item)

    def _compare_own(self, incarnation: int, version: int, now: Instant) -> None:
        """Raise the incarnation if a peer is ahead of this node's own facts, which implies an earlier run."""
        own = self._own
        if (incarnation, version) > (own.incarnation, own.version) and version > 0:
            self._raise_incarnation(incarnation, now)

    def _learned(self, writer: str, item: Item) -> None:
        self._effects.append(FactLearned(writer=writer, key=item.key, version=item.version, value=item.value))

    # Timers.

    def _reset_summary_interval(self, now: Instant) -> None:
        """Reset the summary interval after a change or mismatch (Trickle, RFC 6206 §4.2)."""
        self._quiet_summaries = 0
        self._summary_at = min(self._summary_at, Instant(now + self._summary_wait_s()))

    def _summary_wait_s(self) -> float:
        interval_s = self._config.summary_interval_s
        backoff = Backoff(first_s=interval_s, max_s=interval_s * self._config.summary_stretch_max, jitter=(0.75, 1.25))
        return backoff.delay_s(self._quiet_summaries, self._rng.random())

    def _spread(self, writer: str, since: int, now: Instant) -> None:
        if not self._push_queue:
            self._push_at = max(self._push_at, now)
        self._reset_summary_interval(now)
        self._push_queue.start(writer, since)

    def _tick(self, now: Instant) -> None:
        self._expire(now)
        if now >= self._sweep_at:
            self._sweep_at = Instant(now + SWEEP_S)
            self._sweep(now)
        if self._is_paused or not self._peers:
            return
        if self._push_queue and now >= self._push_at:
            self._push_at = Instant(now + self._config.push_interval_s)
            self._urgent_push_at = Instant(now + URGENT_GAP_S)
            self._push()
        if now >= self._summary_at:
            self._summary_at = Instant(now + self._summary_wait_s())
            self._quiet_summaries += 1
            node = self._random_peers(1)[0]
            packet = [encoded(self._store.summary())]
            self._effects.append(self._packer.push(node, self._peers[node], packet))

    def _push(self) -> None:
        limit = transmit_limit(self._config.push_multiplier, len(self._peers) + 1)
        for node in self._random_peers(self._config.push_fanout):
            packet = self._push_queue.packet(self._store, self._packer, limit, receiver=node)
            if packet:
                self._effects.append(self._packer.push(node, self._peers[node], packet))

    def _random_peers(self, count: int) -> list[str]:
        """Return up to `count` distinct random peers."""
        nodes = list(self._peers)
        chosen: list[str] = []
        while nodes and len(chosen) < count:
            place = int(self._rng.random() * len(nodes))
            nodes[place], nodes[-1] = nodes[-1], nodes[place]
            chosen.append(nodes.pop())
        return chosen

    def _sweep(self, now: Instant) -> None:
        """Collect old tombstones and expired blocks."""
        self._limiter.sweep(now)
        since = Instant(now - self._config.tombstone_keep_s)
        states = self._store.page(self._swept, SWEEP_WRITERS)
        self._swept = self._swept + SWEEP_WRITERS if len(states) == SWEEP_WRITERS else 0
        for state in states:
            before = state.bytes
            state.expire_tombstones(since)
            if state.bytes != before:
                self._store.put(state, before)


def _new_incarnation(node: str, incarnation: int) -> WriterState:
    """Return a new incarnation at version 1, so that it supersedes the old one even without any facts."""
    state = WriterState(node, incarnation)
    state.version = 1
    return state


def _is_text(text: str) -> bool:
    """Return whether `text` can be encoded as UTF-8; names from the network may contain surrogates."""
    return not any("\ud800" <= char <= "\udfff" for char in text)


def _is_key(key: str) -> bool:
    return _is_text(key) and 0 < len(key.encode()) <= KEY_BYTES_MAX


def _fact(item: Item) -> Fact | None:
    if item.value is None:
        return None
    return Fact(key=item.key, version=item.version, value=item.value, ttl_s=item.ttl_s)
