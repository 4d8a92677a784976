"""Serf queries, acks, responses and relays.

A query is broadcast. Acks and responses go directly to its sender in one packet, and with a relay factor also through
other members in case that packet is lost. Queries whose names start with `_serf_` are internal and never reach the
application.
"""

import math
from collections.abc import Callable
from typing import Final, Protocol

import msgspec

from gossip.codec.serf_frames import encode_serf
from gossip.serf.config import SerfConfig
from gossip.serf.deduplication import DedupResult, DedupRing
from gossip.serf.effects import QueryAcked, QueryKey, QueryReceived, QueryResponseReceived, QueryStarted, SendUser
from gossip.serf.filter_regex import PatternError, compile_pattern
from gossip.serf.lamport_clock import LamportClock
from gossip.serf.member_table import Members, MemberStatus, SerfMember
from gossip.serf.outbox import Outbox
from gossip.serf.pending_queries import TIMEOUT_MAX_S, QueryTracker
from gossip.swim_and_serf_messages import Address, Filter, NodeFilter, Query, QueryResponse, Relay, TagFilter
from orca.errors import InvalidRequestError, NotAvailableError
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng

INTERNAL_PREFIX: Final = "_serf_"
PING_QUERY: Final = "_serf_ping"
RELAY_FACTOR_MAX: Final = 255
_RELAY_PROTOCOL: Final = 5
_NS: Final = 1_000_000_000


class Identity(msgspec.Struct):
    """The local member's identity. Its tags are mutable."""

    node: str
    address: Address
    version: bytes
    tags: dict[str, str]


class ResponseSink(Protocol):
    """Receives the responses to an internal query."""

    def answered(self, node: str, payload: bytes, now: Instant) -> bool:
        """Record a response and return whether to end the query."""
        ...

    def ended(self, now: Instant) -> None:
        """Handle the end of the query."""
        ...


class Queries:
    """Sends queries and responds to them."""

    def __init__(self, own: Identity, config: SerfConfig, rng: Rng, members: Members, outbox: Outbox) -> None:
        self.clock = LamportClock()
        self.ring = DedupRing(self.clock)
        self._own = own
        self._config = config
        self._rng = rng
        self._members = members
        self._outbox = outbox
        self._tracker = QueryTracker()
        self._sinks: dict[int, ResponseSink] = {}
        self._internal: Callable[[Query, Instant], bytes | None] = lambda query, now: None
        self._sink_handle = 0

    def set_internal_handler(self, answer: Callable[[Query, Instant], bytes | None]) -> None:
        """Register the handler for internal queries. It returns the response, or None for no response."""
        self._internal = answer

    def request(self, query: Query, handle: int, timeout_s: float, now: Instant) -> None:
        """Send an application query. `query` needs only its name, payload, filters, ack and relay settings.

        Raises InvalidRequestError if it is invalid, and NotAvailableError if too many queries are running.
        """
        if handle < 0:
            raise InvalidRequestError(f"query handle {handle} is negative, which is reserved for internal queries")
        if self._tracker.is_open(handle):
            raise InvalidRequestError(f"query handle {handle} is in use until its QueryEnded")
        is_ping = query.name == PING_QUERY and not query.payload
        if query.name.startswith(INTERNAL_PREFIX) and not is_ping:
            raise InvalidRequestError(f"query name {query.name!r} starts with the reserved prefix {INTERNAL_PREFIX!r}")
        if not 0 <= query.relay_factor <= RELAY_FACTOR_MAX:
            raise InvalidRequestError(f"relay factor {query.relay_factor} is outside 0 to {RELAY_FACTOR_MAX}")
        if not 0 <= timeout_s <= TIMEOUT_MAX_S:
            raise InvalidRequestError(f"a query timeout of {timeout_s} s is outside 0 to {TIMEOUT_MAX_S:.0f} s")
        self._send_query(query, handle, timeout_s, now)

    def send_internal(self, name: str, payload: bytes, sink: ResponseSink, now: Instant, relay_factor: int = 0) -> int:
        """Send an internal query whose responses go to `sink`, and return its handle. Raises like `request`."""
        self._sink_handle -= 1
        handle = self._sink_handle
        self._sinks[handle] = sink
        query = draft_query(name, payload, relay_factor=relay_factor)
        try:
            self._send_query(query, handle, 0.0, now)
        except InvalidRequestError, NotAvailableError:
            del self._sinks[handle]
            raise
        return handle

    def close(self, handle: int, now: Instant) -> None:
        """End an outgoing query."""
        ended = self._tracker.close(handle)
        if ended is None:
            return
        sink = self._sinks.pop(handle, None)
        if sink is None:
            self._outbox.emit(ended)
        else:
            sink.ended(now)

    def receive(self, query: Query, encoded: bytes, now: Instant) -> None:
        """Handle an incoming query: rebroadcast `encoded` if it is new, and deliver it if the filters match."""
        if not self.clock.is_credible(query.ltime):
            self._outbox.drop("query_ltime")
            return
        self.clock.witness(query.ltime)
        sight = self.ring.record(query.ltime, query.query_id)
        if sight is not DedupResult.NEW:
            self._outbox.drop(f"query_{sight.value}")
            return
        if not query.is_local_only:
            self._outbox.queries.put(None, encoded)
        if not self._matches_filters(query.filters):
            return
        if query.wants_ack:
            ack = QueryResponse(ltime=query.ltime, query_id=query.query_id, node=self._own.node, is_ack=True)
            self._send(query, ack, encode_serf(ack), now)
        deadline = Instant(now + min(query.timeout_ns / _NS, TIMEOUT_MAX_S))
        self._tracker.receive(query, deadline)
        key = QueryKey(query.ltime, query.query_id)
        if query.name.startswith(INTERNAL_PREFIX):
            self._handle_internal(query, now)
            return
        self._outbox.emit(
            QueryReceived(
                key=key,
                name=query.name,
                payload=query.payload,
                source_node=query.source_node,
                deadline=deadline,
            )
        )

    def send_response(self, key: QueryKey, payload: bytes, now: Instant) -> None:
        """Respond to a query; raise NotAvailableError if it is not pending, InvalidRequestError if too large."""
        pending = self._tracker.pending(key)
        if pending is None or now > pending.deadline:
            raise NotAvailableError(f"query {key.query_id} at time {key.ltime} has expired or already has a response")
        response = QueryResponse(ltime=key.ltime, query_id=key.query_id, node=self._own.node, payload=payload)
        encoded = encode_serf(response)
        if len(encoded) > self._config.response_bytes_max:
            raise InvalidRequestError(
                f"the encoded response takes {len(encoded)} bytes; the limit is {self._config.response_bytes_max}"
            )
        self._tracker.mark_responded(key)
        self._send(pending.query, response, encoded, now)

    def response_bytes(self, query: Query, payload: bytes) -> int:
        """Return the encoded size of a response with `payload`."""
        response = QueryResponse(ltime=query.ltime, query_id=query.query_id, node=self._own.node, payload=payload)
        return len(encode_serf(response))

    def on_response(self, response: QueryResponse, now: Instant) -> None:
        """Handle an ack or response to an outgoing query."""
        handle = self._tracker.response(response, now)
        if isinstance(handle, str):
            self._outbox.drop(handle)
            return
        sink = self._sinks.get(handle)
        if sink is not None:
            if not response.is_ack and sink.answered(response.node, response.payload, now):
                self.close(handle, now)
        elif response.is_ack:
            self._outbox.emit(QueryAcked(handle=handle, node=response.node))
        else:
            self._outbox.emit(QueryResponseReceived(handle=handle, node=response.node, payload=response.payload))

    def relay(self, relay: Relay) -> None:
        """Relay a response, only to members, so that this node cannot be used to attack other hosts."""
        if relay.target != self._own.address and not any(member.address == relay.target for member in self._members):
            self._outbox.drop("relay_to_stranger")
            return
        self._outbox.emit(SendUser(to=relay.target, payload=relay.message))

    def tick(self, now: Instant) -> None:
        """End expired queries."""
        for handle in self._tracker.overdue(now):
            self.close(handle, now)

    def deadline(self) -> Instant:
        """Return when `tick` is next due."""
        return self._tracker.deadline()

    def default_timeout_s(self) -> float:
        """Return the default query timeout, which grows with the cluster."""
        rounds = max(1, math.ceil(math.log10(len(self._members) + 1)))
        return self._config.gossip_interval_s * self._config.query_timeout_multiplier * rounds

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        self._tracker.check_invariants()
        self.ring.check_invariants()
        assert all(self._tracker.is_open(handle) for handle in self._sinks), "a sink is registered for an ended query"

    def _send_query(self, draft: Query, handle: int, timeout_s: float, now: Instant) -> None:
        if self._tracker.is_full:
            raise NotAvailableError("too many concurrent queries; wait until one ends")
        timeout_s = timeout_s or self.default_timeout_s()
        query = msgspec.structs.replace(
            draft,
            ltime=self.clock.time,
            query_id=int(self._rng.random() * 2**31),
            source=self._own.address,
            source_node=self._own.node,
            timeout_ns=int(timeout_s * _NS),
        )
        try:
            encoded = encode_serf(query)
        except UnicodeEncodeError as error:
            raise InvalidRequestError(f"query {query.name!r} or a filter cannot be encoded as UTF-8") from error
        if len(encoded) > self._config.query_bytes_max:
            raise InvalidRequestError(
                f"the encoded query {query.name!r} takes {len(encoded)} bytes; the limit is "
                f"{self._config.query_bytes_max}: shorten the payload or the filters"
            )
        self.clock.stamp()
        key = QueryKey(query.ltime, query.query_id)
        deadline = Instant(now + timeout_s)
        expected = self._members.count(MemberStatus.ALIVE)
        self._tracker.open(handle, key, deadline, expected, wants_ack=query.wants_ack)
        if handle >= 0:
            self._outbox.emit(QueryStarted(handle=handle, key=key, expected=expected, deadline=deadline))
        self.receive(query, encoded, now)

    def _handle_internal(self, query: Query, now: Instant) -> None:
        payload = self._internal(query, now)
        if payload is None:
            return
        try:
            self.send_response(QueryKey(query.ltime, query.query_id), payload, now)
        except InvalidRequestError, NotAvailableError:  # a zero timeout, or a member with long tags
            self._outbox.drop("internal_answer")

    def _matches_filters(self, filters: tuple[Filter, ...]) -> bool:
        return all(self._passes(condition) for condition in filters)

    def _passes(self, condition: Filter) -> bool:
        match condition:
            case NodeFilter(nodes=nodes):
                return self._own.node in nodes
            case TagFilter(tag=tag, expression=expression):
                try:
                    matches = compile_pattern(expression)
                except PatternError:
                    self._outbox.drop("filter_pattern")
                    return False
                return matches(self._own.tags.get(tag, ""))

    def _send(self, query: Query, response: QueryResponse, encoded: bytes, now: Instant) -> None:
        """Send a response directly to the query's sender, and through the requested number of relays."""
        if query.source == self._own.address:
            self.on_response(response, now)
            return
        self._outbox.emit(SendUser(to=query.source, payload=encoded))
        if query.relay_factor == 0 or len(self._members) < query.relay_factor + 1:
            return
        relayed = encode_serf(Relay(target=query.source, target_node=query.source_node, message=encoded))
        if len(relayed) > self._config.response_bytes_max:
            self._outbox.drop("relay_too_large")
            return
        for member in self._relays(query.relay_factor):
            self._outbox.emit(SendUser(to=member.address, payload=relayed))

    def _relays(self, count: int) -> list[SerfMember]:
        """Return up to `count` random live members that support relaying."""
        able = [
            member
            for member in self._members.in_status(MemberStatus.ALIVE)
            if member.node != self._own.node and len(member.version) > 1 and member.version[1] >= _RELAY_PROTOCOL
        ]
        chosen: list[SerfMember] = []
        while able and len(chosen) < count:
            chosen.append(able.pop(int(self._rng.random() * len(able))))
        return chosen


def draft_query(
    name: str, payload: bytes, filters: tuple[Filter, ...] = (), *, wants_ack: bool = False, relay_factor: int = 0
) -> Query:
    """Return a query without its time, ID and source, which are set when it is sent."""
    return Query(
        ltime=0,
        query_id=0,
        source=Address("", 0),
        source_node="",
        filters=filters,
        wants_ack=wants_ack,
        relay_factor=relay_factor,
        name=name,
        payload=payload,
    )
