"""TCP exchanges: joins, push/pull anti-entropy, and messages too large for a packet."""

import math
from typing import Final

import msgspec

from gossip.effects import MessageLevel
from gossip.swim.effects import JoinEnded, ReplyStream
from gossip.swim.machine_context import Core
from gossip.swim.members import Member, MemberState
from gossip.swim.state_transitions import StateTransitions
from gossip.swim_and_serf_messages import (
    Ack,
    Address,
    Alive,
    Dead,
    Ping,
    PushPull,
    PushPullNode,
    StreamError,
    StreamMessage,
    Suspect,
    User,
    WireState,
)
from orca.model.units import Instant

JOINS_MAX: Final = 64
SCALE_FROM: Final = 32
_EXTRA_FIRST_S: Final = 0.05
_EXTRA_SPREAD_S: Final = 0.5
_VERSIONS: Final = 6
_WIRE_STATES: Final = {
    MemberState.ALIVE: WireState.ALIVE,
    MemberState.SUSPECT: WireState.SUSPECT,
    MemberState.DEAD: WireState.DEAD,
    MemberState.LEFT: WireState.LEFT,
}


class _Join(msgspec.Struct):
    """A running join: its pending exchanges and the results so far."""

    handle: int
    pending: dict[int, Address]
    joined: int = 0
    failures: list[tuple[Address, str]] = []


class PushPuller:
    """Handles outgoing and incoming push/pulls."""

    def __init__(self, core: Core, claims: StateTransitions) -> None:
        self._core = core
        self._claims = claims
        self._joins: dict[int, _Join] = {}
        self._by_exchange: dict[int, _Join | None] = {}
        self._extras_left = 0

    def begin(self, now: Instant) -> None:
        """Schedule the first push/pull at random within one interval."""
        wait_s = self._core.rng.random() * self._core.config.push_pull_interval_s
        self._core.timers.set("push_pull", Instant(now + wait_s))

    # Joining.

    def join(self, handle: int, addresses: tuple[Address, ...]) -> None:
        """Start a join push/pull with each address."""
        core = self._core
        others = [address for address in dict.fromkeys(addresses) if address != core.address]
        if not others or len(self._joins) >= JOINS_MAX:
            why = "too many joins in progress" if others else "the only address is this node's own"
            core.emit(JoinEnded(handle=handle, joined=0, failures=tuple((one, why) for one in addresses)))
            return
        join = _Join(handle=handle, pending={})
        self._joins[handle] = join
        for address in others:
            exchange = core.open_stream(address, self._state(is_join=True))
            join.pending[exchange] = address
            self._by_exchange[exchange] = join

    def on_push_pull_timer(self, now: Instant) -> None:
        """Run anti-entropy with one random member."""
        core = self._core
        core.timers.set("push_pull", Instant(now + self._interval_s()))
        self._push_pull_random(is_compressed=True)

    def on_extra_timer(self, now: Instant) -> None:
        """Run one of the extra push/pulls that follow a join."""
        self._extras_left -= 1
        if self._extras_left > 0:
            self._plan_extra(now)
        self._push_pull_random(is_compressed=False)

    def _push_pull_random(self, *, is_compressed: bool) -> None:
        """Push/pull with a random member. Compression saves 75%, but joins skip it to save time in a burst."""
        core = self._core
        if core.is_leaving:
            return
        for member in core.members.sample(1, core.is_alive_other):
            core.counts["push_pulls"] += 1
            self._by_exchange[core.open_stream(member.address, self._state(is_compressed=is_compressed))] = None

    def _interval_s(self) -> float:
        interval_s = self._core.config.push_pull_interval_s
        members = len(self._core.members)
        return interval_s if members <= SCALE_FROM else interval_s * (math.ceil(math.log2(members / SCALE_FROM)) + 1)

    def _plan_extra(self, now: Instant) -> None:
        wait_s = _EXTRA_FIRST_S + self._core.rng.random() * _EXTRA_SPREAD_S
        self._core.timers.set("extra_push_pull", Instant(now + wait_s))

    # Responses.

    def on_reply(self, exchange: int, message: StreamMessage, now: Instant) -> None:
        """Handle the response to an outgoing stream."""
        if exchange not in self._by_exchange:
            self._core.counts["replies_unexpected"] += 1
            return
        if not isinstance(message, PushPull):
            words = message.message if isinstance(message, StreamError) else type(message).__name__
            self.on_failure(exchange, f"unexpected response {words!r}", now)
            return
        join = self._by_exchange.pop(exchange)
        refusal = self._merge(message, now)
        if join is not None:
            self._end_one(join, exchange, refusal, now)

    def on_failure(self, exchange: int, reason: str, now: Instant) -> None:
        """Handle the failure of an outgoing stream."""
        if exchange not in self._by_exchange:
            return
        join = self._by_exchange.pop(exchange)
        self._core.counts["exchanges_failed"] += 1
        if join is not None:
            self._end_one(join, exchange, reason, now)

    def _end_one(self, join: _Join, exchange: int, failure: str, now: Instant) -> None:
        core = self._core
        address = join.pending.pop(exchange)
        if failure:
            join.failures.append((address, failure))
        else:
            join.joined += 1
        if join.pending:
            return
        del self._joins[join.handle]
        core.emit(JoinEnded(handle=join.handle, joined=join.joined, failures=tuple(join.failures)))
        if join.joined and core.config.extra_push_pulls:
            self._extras_left = core.config.extra_push_pulls
            self._plan_extra(now)

    def on_stream(self, stream: int, source: Address, message: StreamMessage, now: Instant) -> None:
        """Handle an incoming stream."""
        core = self._core
        match message:
            case PushPull():
                core.counts["push_pulls_served"] += 1
                # Respond before merging: the peer is waiting and does not need its own state back.
                core.emit(ReplyStream(stream=stream, message=self._state_for(message)))
                self._merge(message, now)
            case Ping():
                is_for_us = not message.node or message.node == core.node
                answer = Ack(sequence=message.sequence) if is_for_us else None
                core.emit(ReplyStream(stream=stream, message=answer))
            case User():
                core.emit(ReplyStream(stream=stream))
                core.delegate.user_message(message.payload, source, now)
            case _:
                core.counts["streams_unexpected"] += 1
                core.emit(ReplyStream(stream=stream))

    # State.

    def _state_for(self, question: PushPull) -> PushPull:
        """Return the local state, with the same join and compression flags as the request."""
        is_compressed = question.is_compressed and not question.is_join
        return self._state(is_join=question.is_join, is_compressed=is_compressed)

    def _state(self, *, is_join: bool = False, is_compressed: bool = False) -> PushPull:
        core = self._core
        nodes = tuple(
            PushPullNode(
                node=member.node,
                address=member.address,
                meta=member.meta,
                incarnation=member.incarnation,
                state=_WIRE_STATES[member.state],
                version=member.version,
            )
            for member in core.members
        )
        user_state = core.delegate.local_state(is_join)
        return PushPull(nodes=nodes, user_state=user_state, is_join=is_join, is_compressed=is_compressed)

    def _merge(self, theirs: PushPull, now: Instant) -> str:
        """Merge a peer's state; return the reason if it is rejected, or an empty string."""
        core = self._core
        refusal = self._version_conflict(theirs.nodes)
        if refusal:
            core.counts["merges_refused"] += 1
            core.log(f"rejected a peer's state: {refusal}", MessageLevel.WARNING)
            return refusal
        for node in theirs.nodes:
            match node.state:
                case WireState.ALIVE:
                    claim = Alive(
                        incarnation=node.incarnation,
                        node=node.node,
                        address=node.address,
                        meta=node.meta,
                        version=node.version,
                    )
                    self._claims.on_alive(claim, now)
                case WireState.LEFT:
                    self._claims.on_dead(Dead(incarnation=node.incarnation, node=node.node, accuser=node.node), now)
                case WireState.SUSPECT | WireState.DEAD:
                    # A third-party report: give the member a chance to refute it.
                    self._claims.on_suspect(
                        Suspect(incarnation=node.incarnation, node=node.node, accuser=core.node), now
                    )
        core.delegate.merge_state(theirs.user_state, theirs.is_join, now)
        return ""

    def _version_conflict(self, nodes: tuple[PushPullNode, ...]) -> str:
        """Return why the peer's members are incompatible with the local ones, or an empty string.

        For both the memberlist and the delegate protocol, each live member's current version must lie between the
        highest minimum and the lowest maximum of all live members.
        """
        alive = [(node.node, node.version) for node in nodes if node.state is WireState.ALIVE]
        alive += [(member.node, member.version) for member in self._core.members if _is_alive(member)]
        for node, version in alive:
            if len(version) != _VERSIONS:
                return f"{node} reports {len(version)} of its {_VERSIONS} protocol versions"
        for name, low, high, current in (("memberlist", 0, 1, 2), ("Serf", 3, 4, 5)):
            least = max((version[low] for _, version in alive), default=0)
            most = min((version[high] for _, version in alive), default=255)
            for node, version in alive:
                if not least <= version[current] <= most:
                    return f"{node} uses version {version[current]} of {name}, but only {least} to {most} are supported"
        return ""

    def check_invariants(self) -> None:
        """Raise AssertionError if the tables are inconsistent."""
        assert len(self._joins) <= JOINS_MAX, "too many joins"
        for join in self._joins.values():
            assert join.pending, f"join {join.handle} has no pending exchange"
            assert all(self._by_exchange.get(exchange) is join for exchange in join.pending), (
                "an exchange maps to the wrong join"
            )


def _is_alive(member: Member) -> bool:
    return member.state is MemberState.ALIVE
