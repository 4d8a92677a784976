"""Send direct and indirect probes, and respond to those of other members."""

import math
from typing import Final

import msgspec

from gossip.effects import MessageLevel
from gossip.swim.machine_context import Core
from gossip.swim.members import Member, MemberState
from gossip.swim.state_transitions import StateTransitions
from gossip.swim.timers import NEVER
from gossip.swim_and_serf_messages import Ack, Address, IndirectPing, Nack, PacketMessage, Ping, Suspect
from orca.model.units import Instant

NACK_PROTOCOL: Final = 4
RELAYS_MAX: Final = 1024
RTT_WEIGHT: Final = 0.2


class _Probe(msgspec.Struct):
    """The running probe. `incarnation` is the target's when pinged; a timeout says nothing about a later one."""

    sequence: int
    node: str
    incarnation: int
    started_at: Instant
    ends_at: Instant
    nacks_expected: int = 0
    nacks: int = 0
    exchange: int | None = None
    is_reached_by_stream: bool = False
    asks_others: bool = False


class _Relay(msgspec.Struct, frozen=True):
    """A ping sent on behalf of another member."""

    requester: Address
    sequence: int
    wants_nack: bool


class Probing:
    """Runs one probe at a time, and relays the indirect probes of other members."""

    def __init__(self, core: Core, claims: StateTransitions) -> None:
        self._core = core
        self._claims = claims
        self._probe: _Probe | None = None
        self._turn_at = Instant(0.0)
        self._relays: dict[int, _Relay] = {}

    def begin(self, now: Instant) -> None:
        """Schedule the first probe at random within one interval, to stagger members that start together."""
        interval_s = self._core.config.probe_interval_s
        self._core.timers.set("probe", Instant(now + self._core.rng.random() * interval_s))

    # Outgoing probes.

    def on_probe_timer(self, now: Instant) -> None:
        """Probe the next member, or as soon as the running probe ends.

        A node without peers stops the timer; see `resume`.
        """
        core = self._core
        self._turn_at = now
        if len(core.members) < 2:
            return
        core.timers.set("probe", Instant(now + core.config.probe_interval_s))
        if self._probe is not None or core.is_leaving:
            return
        member, has_wrapped = core.members.next_to_probe(core.is_probe_target)
        if has_wrapped:
            self._forget_dead(now)
        if member is not None:
            self._start(member, now)

    def resume(self, now: Instant) -> None:
        """Restart the probe timer on its previous schedule once there are peers again."""
        core = self._core
        if len(core.members) > 1 and core.timers.at("probe") == NEVER:
            interval_s = core.config.probe_interval_s
            missed = math.floor((now - self._turn_at) / interval_s)
            core.timers.set("probe", Instant(self._turn_at + (missed + 1) * interval_s))

    def _start(self, member: Member, now: Instant) -> None:
        core, config = self._core, self._core.config
        ends_at = Instant(now + core.awareness.stretch(config.probe_interval_s))
        probe = _Probe(
            sequence=core.next_sequence(),
            node=member.node,
            incarnation=member.incarnation,
            started_at=now,
            ends_at=ends_at,
        )
        self._probe = probe
        core.counts["probes"] += 1
        ping = self._ping(probe.sequence, member.node)
        if config.has_buddy_system and member.state is MemberState.SUSPECT:
            # Buddy system: send the suspicion with the ping, and nothing else.
            suspect = Suspect(incarnation=member.incarnation, node=member.node, accuser=core.node)
            core.send_to(member, (ping, suspect), with_news=False)
        else:
            core.send(member.address, (ping,))
        core.timers.set("probe_timeout", Instant(now + config.probe_timeout_s))
        core.timers.set("probe_end", ends_at)

    def _ping(self, sequence: int, node: str) -> Ping:
        """Return a ping without a source address, so that the ack goes to the packet's source.

        That is equivalent when the bound and advertised addresses match, is the only correct choice behind NAT, and
        makes the packet a third smaller.
        """
        return Ping(sequence=sequence, node=node, source_node=self._core.node)

    def on_timeout(self, now: Instant) -> None:
        """Fall back to indirect probes and TCP, because no direct ack arrived in time."""
        core, probe = self._core, self._probe
        member = None if probe is None else core.members.get(probe.node)
        if probe is None or member is None:
            return
        core.counts["probes_indirect"] += 1
        probe.asks_others = True

        def may_help(other: Member) -> bool:
            return core.is_alive_other(other) and other.node != probe.node

        for helper in core.members.sample(core.config.indirect_checks, may_help):
            wants_nack = helper.protocol_max >= NACK_PROTOCOL
            probe.nacks_expected += wants_nack
            message = IndirectPing(
                sequence=probe.sequence,
                target=member.address,
                node=member.node,
                wants_nack=wants_nack,
                source=core.address,
                source_node=core.node,
            )
            core.send(helper.address, (message,))
        ping = self._ping(probe.sequence, member.node)
        probe.exchange = core.open_stream(member.address, ping, timeout_s=max(0.001, probe.ends_at - now))

    def on_end(self, now: Instant) -> None:
        """End the probe, and suspect the member if it never responded."""
        core, probe = self._core, self._probe
        if probe is None:
            return
        self._clear()
        member = core.members.get(probe.node)
        if member is None or not member.is_up:
            return
        if probe.is_reached_by_stream:
            core.counts["reached_by_stream_only"] += 1
            core.log(
                f"{member.node} responds over TCP but not UDP; is UDP port {member.address.port} open?",
                MessageLevel.WARNING,
            )
        else:
            self._accuse(member, probe, now)
        self._catch_up(probe, now)

    def _accuse(self, member: Member, probe: _Probe, now: Instant) -> None:
        core = self._core
        missing = probe.nacks_expected - probe.nacks
        core.awareness.add(missing if probe.nacks_expected else 1)
        core.counts["probes_failed"] += 1
        self._claims.on_suspect(Suspect(incarnation=probe.incarnation, node=member.node, accuser=core.node), now)

    def _catch_up(self, probe: _Probe, now: Instant) -> None:
        """Start the next probe immediately if this one overran its interval."""
        core = self._core
        due = Instant(probe.started_at + core.config.probe_interval_s)
        if core.timers.at("probe") > max(now, due):
            core.timers.set("probe", max(now, due))

    def _clear(self) -> None:
        self._probe = None
        self._core.timers.cancel("probe_timeout")
        self._core.timers.cancel("probe_end")

    def _forget_dead(self, now: Instant) -> None:
        core = self._core
        keep_s = core.config.gossip_to_dead_s
        gone = [
            member.node
            for member in core.members
            if not member.is_up and core.is_other(member) and now - member.changed_at > keep_s
        ]
        for node in gone:
            core.members.remove(node)
        core.counts["forgotten"] += len(gone)

    def extend_probe(self, until: Instant, now: Instant) -> None:
        """Extend the running probe after an event loop stall, so that its ack can still be read."""
        probe, timers = self._probe, self._core.timers
        if probe is None:
            return
        probe.ends_at = max(probe.ends_at, until)
        timers.set("probe_end", probe.ends_at)
        if timers.at("probe_timeout") <= now:
            timers.set("probe_timeout", Instant(now + self._core.config.probe_timeout_s))

    # Incoming messages.

    def on_message(self, message: PacketMessage, source: Address, now: Instant) -> None:
        """Handle a ping, indirect ping, ack or nack."""
        match message:
            case Ping():
                self._on_ping(message, source, now)
            case IndirectPing():
                self._on_indirect_ping(message, source, now)
            case Ack():
                self._on_ack(message, source, now)
            case Nack():
                self._core.counts["nacks_received"] += 1
                if self._probe is not None and self._probe.sequence == message.sequence:
                    self._probe.nacks = min(self._probe.nacks + 1, self._probe.nacks_expected)
            case _:
                raise AssertionError(f"{message} is not a probe message")

    def _on_ping(self, ping: Ping, source: Address, now: Instant) -> None:
        core = self._core
        if ping.node and ping.node != core.node:
            core.counts["pings_misdirected"] += 1
            return
        if ping.source_node:
            core.record_contact(ping.source_node, source, now)
        core.counts["pings_answered"] += 1
        core.send(ping.source or source, (Ack(sequence=ping.sequence, payload=core.ack_payload()),))

    def _on_indirect_ping(self, request: IndirectPing, source: Address, now: Instant) -> None:
        core = self._core
        if len(self._relays) >= RELAYS_MAX or request.target.port == 0:
            core.counts["relays_refused"] += 1
            return
        sequence = core.next_sequence()
        relay = _Relay(request.source or source, request.sequence, request.wants_nack)
        self._relays[sequence] = relay
        core.timers.set(("relay", sequence), Instant(now + core.config.probe_timeout_s))
        ping = self._ping(sequence, request.node)
        core.send(request.target, (ping,))

    def on_relay_timeout(self, sequence: int) -> None:
        """Send a nack, if requested, because a relayed ping timed out."""
        relay = self._relays.pop(sequence, None)
        if relay is not None and relay.wants_nack:
            self._core.send(relay.requester, (Nack(sequence=relay.sequence),))

    def _on_ack(self, ack: Ack, source: Address, now: Instant) -> None:
        core = self._core
        relay = self._relays.pop(ack.sequence, None)
        if relay is not None:
            core.timers.cancel(("relay", ack.sequence))
            core.send(relay.requester, (Ack(sequence=relay.sequence),))
            return
        probe = self._probe
        if probe is None or probe.sequence != ack.sequence:
            core.counts["acks_unexpected"] += 1
            return
        core.counts["acks"] += 1
        core.awareness.add(-1)
        self._clear()
        member = core.members.get(probe.node)
        # A multihomed host may ack from another address; a relay acks only after an indirect probe.
        if member is not None and (member.address == source or not probe.asks_others):
            rtt_s = max(0.0, now - probe.started_at)
            member.heard_at = now
            member.rtt_s = rtt_s if member.rtt_s is None else member.rtt_s + RTT_WEIGHT * (rtt_s - member.rtt_s)
            core.delegate.acked(member.node, rtt_s, ack.payload, now)
        self._catch_up(probe, now)

    def on_stream_reply(self, exchange: int, message: object) -> bool:
        """Handle the response to a TCP probe; return False if `exchange` is not one."""
        probe = self._probe
        if probe is None or probe.exchange != exchange:
            return False
        if isinstance(message, Ack) and message.sequence == probe.sequence:
            probe.is_reached_by_stream = True
        return True

    def check_invariants(self) -> None:
        """Raise AssertionError if the state is inconsistent."""
        timers = self._core.timers
        assert len(self._relays) <= RELAYS_MAX, "too many relays"
        for sequence in self._relays:
            assert timers.at(("relay", sequence)) < NEVER, f"relay {sequence} has no timer"
        assert (self._probe is None) or timers.at("probe_end") < NEVER, "probe has no end timer"
        assert len(self._core.members) < 2 or timers.at("probe") < NEVER, "has peers but no probe timer"
