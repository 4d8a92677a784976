"""The SWIM state machine: dispatches events and timers, gossips and leaves."""

from collections.abc import Iterator
from typing import assert_never

from gossip.codec.packets import PACKET_BYTES_MAX
from gossip.events import StallDetected, StreamFailed, StreamReceived, StreamReplied, Tick
from gossip.swim.config import SwimConfig
from gossip.swim.delegate_interface import Delegate
from gossip.swim.effects import LeaveEnded, SwimEffect
from gossip.swim.events import JoinRequested, LeaveRequested, MetaChanged, PacketReceived, SwimEvent, UserSent
from gossip.swim.machine_context import Core
from gossip.swim.members import Member, MemberState, MemberView
from gossip.swim.probing import Probing
from gossip.swim.push_pull import PushPuller
from gossip.swim.state_transitions import StateTransitions
from gossip.swim_and_serf_messages import Ack, Address, Alive, Dead, IndirectPing, Nack, Ping, Suspect, User
from orca.model.units import Instant
from orca.timing.clock_rng_ids import Rng


class Swim:
    """One SWIM member; see the package docstring for the rules.

    `incarnation` should exceed that of the previous run, if it is known. `codec_overhead_bytes` is what the label and
    encryption add to a packet. Nothing is sent before the first step.
    """

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        config: SwimConfig,
        node: str,
        address: Address,
        rng: Rng,
        delegate: Delegate,
        now: Instant,
        *,
        incarnation: int = 1,
        codec_overhead_bytes: int = 0,
    ) -> None:
        assert incarnation >= 1, "incarnation 0 is reserved for unknown members"
        assert codec_overhead_bytes < PACKET_BYTES_MAX // 2, "codec overhead leaves no room in a packet"
        self._core = Core(
            config,
            node,
            address,
            rng,
            delegate,
            incarnation=incarnation,
            codec_overhead_bytes=codec_overhead_bytes,
        )
        self._transitions = StateTransitions(self._core)
        self._probing = Probing(self._core, self._transitions)
        self._exchanges = PushPuller(self._core, self._transitions)
        self._has_left = False
        self._transitions.begin(now)
        self._probing.begin(now)
        self._exchanges.begin(now)
        self._gossip_at = now

    # Read access.

    @property
    def node(self) -> str:
        """The local member's name."""
        return self._core.node

    @property
    def incarnation(self) -> int:
        """The local incarnation; the next run should start above it."""
        return self._core.incarnation

    @property
    def awareness_score(self) -> int:
        """The local health score; 0 is healthy."""
        return self._core.awareness.score

    @property
    def counts(self) -> dict[str, int]:
        """Counters since startup, plus the current incarnation and queue sizes, by name."""
        core = self._core
        sizes = {
            "incarnation": core.incarnation,
            "members": len(core.members),
            "claims_queued": core.queued_updates,
            "suspects": self._transitions.suspicions,
        }
        return {**core.counts, **sizes}

    def __len__(self) -> int:
        return len(self._core.members)

    def members(self) -> Iterator[MemberView]:
        """Yield all known members, including this node, in no particular order."""
        return (member.view() for member in self._core.members)

    def member(self, node: str) -> MemberView | None:
        """Return the member named `node`, if any."""
        found = self._core.members.get(node)
        return None if found is None else found.view()

    def deadline(self) -> Instant:
        """Return when the next Tick is due."""
        due = self._core.timers.deadline()
        return min(due, self._gossip_at) if self._wants_gossip() else due

    # Steps.

    def step(self, event: SwimEvent, now: Instant) -> list[SwimEffect]:
        """Handle `event` and return the effects to perform, in order."""
        match event:
            case Tick():
                self._on_tick(now)
            case PacketReceived(source=source, messages=messages):
                for message in messages:
                    self._on_message(message, source, now)
                if self._core.config.has_corrections:
                    self._transitions.correct(messages, source)
            case StreamReceived(stream=stream, source=source, message=message):
                self._exchanges.on_stream(stream, source, message, now)
            case StreamReplied(exchange=exchange, message=message):
                if not self._probing.on_stream_reply(exchange, message):
                    self._exchanges.on_reply(exchange, message, now)
            case StreamFailed(exchange=exchange, reason=reason):
                self._exchanges.on_failure(exchange, reason, now)
            case JoinRequested(handle=handle, addresses=addresses):
                self._exchanges.join(handle, addresses)
            case _:
                self._on_local_event(event, now)
        self._probing.resume(now)
        return self._core.drain()

    def _on_local_event(self, event: LeaveRequested | MetaChanged | UserSent | StallDetected, now: Instant) -> None:
        match event:
            case LeaveRequested():
                self._leave(now)
            case MetaChanged(address=address):
                self._core.address = address or self._core.address
                self._transitions.announce(now)
            case UserSent(to=to, payload=payload):
                self._send_user(to, payload)
            case StallDetected(stall_s=stall_s):
                self._on_stall(stall_s, now)
            case _:
                assert_never(event)

    def _on_message(
        self, message: Ping | IndirectPing | Ack | Nack | Alive | Suspect | Dead | User, source: Address, now: Instant
    ) -> None:
        match message:
            case Ping() | IndirectPing() | Ack() | Nack():
                self._probing.on_message(message, source, now)
            case Alive():
                self._transitions.on_alive(message, now)
            case Suspect():
                self._transitions.on_suspect(message, now)
            case Dead():
                self._transitions.on_dead(message, now)
            case User():
                self._core.delegate.user_message(message.payload, source, now)
            case _:
                assert_never(message)

    def _on_tick(self, now: Instant) -> None:
        timers = self._core.timers
        while (key := timers.pop(now)) is not None:
            match key:
                case "probe":
                    self._probing.on_probe_timer(now)
                case "probe_timeout":
                    self._probing.on_timeout(now)
                case "probe_end":
                    self._probing.on_end(now)
                case "push_pull":
                    self._exchanges.on_push_pull_timer(now)
                case "extra_push_pull":
                    self._exchanges.on_extra_timer(now)
                case "leave":
                    self._end_leave()
                case ("suspicion", str(node)):
                    self._transitions.on_suspicion_timeout(node, now)
                case ("relay", int(sequence)):
                    self._probing.on_relay_timeout(sequence)
                case _:
                    raise AssertionError(f"unknown timer {key!r}")
        if now >= self._gossip_at and self._wants_gossip():
            self._gossip(now)

    # Gossip.

    def _wants_gossip(self) -> bool:
        """Return whether there are both broadcasts and peers."""
        return len(self._core.members) > 1 and self._core.has_broadcasts()

    def _gossip(self, now: Instant) -> None:
        """Send broadcasts to a few random members, including recently dead ones that may want to refute.

        Runs at most once per interval, and only while broadcasts are queued. The first one after an idle period is sent
        immediately, so an update crosses an idle cluster at network speed and idling costs nothing.
        """
        core, config = self._core, self._core.config
        self._gossip_at = Instant(now + config.gossip_interval_s)

        def is_listening(member: Member) -> bool:
            if member.node == core.node:
                return False
            if member.is_up:
                return True
            return member.state is MemberState.DEAD and now - member.changed_at <= config.gossip_to_dead_s

        for member in core.members.sample(config.gossip_nodes, is_listening):
            if not core.send_broadcasts(member):
                return

    def _send_user(self, to: Address, payload: bytes) -> None:
        core = self._core
        message = User(payload=payload)
        if core.fits_packet(1 + len(payload)):
            core.send(to, (message,), with_news=False)
        else:
            core.open_stream(to, message, wants_reply=False)

    # The local member.

    def _on_stall(self, stall_s: float, now: Instant) -> None:
        """Handle an event loop stall: this node is the slow one, and acks may be waiting unread."""
        core = self._core
        core.counts["stalls"] += 1
        core.awareness.add(1)
        until = Instant(now + min(stall_s, core.config.probe_interval_s))
        self._probing.extend_probe(until, now)
        self._transitions.allow_refutations(until)

    def _leave(self, now: Instant) -> None:
        core = self._core
        if core.is_leaving:
            return
        core.is_leaving = True
        claim = Dead(incarnation=core.incarnation, node=core.node, accuser=core.node)
        self._transitions.on_dead(claim, now)
        others = any(core.is_probe_target(member) for member in core.members)
        if not others:
            self._end_leave()
            return
        core.timers.set("leave", Instant(now + core.config.leave_timeout_s))
        core.broadcast(claim, self._end_leave)

    def _end_leave(self) -> None:
        """Finish leaving when the broadcast completes or times out, whichever is first."""
        if not self._has_left:
            self._has_left = True
            self._core.timers.cancel("leave")
            self._core.emit(LeaveEnded())

    def check_invariants(self) -> None:
        """Assert the invariants that hold between steps."""
        self._transitions.check_invariants()
        self._probing.check_invariants()
        self._exchanges.check_invariants()
        assert not self._core.effects, "effects were not drained"
