"""Lifeguard, step by step: one member probes unresponsive peers that the test simulates."""

import random
from typing import Any

import msgspec
import pytest

from gossip.codec.frames import decode_message
from gossip.events import StreamReplied, Tick
from gossip.swim import (
    LAN,
    JoinRequested,
    LeaveRequested,
    MemberState,
    MetaChanged,
    OpenStream,
    PacketReceived,
    SendPacket,
    Swim,
)
from gossip.swim.suspicion import Suspicion, suspicion_min_s, suspicion_timeout_s
from gossip.swim_and_serf_messages import Ack, Address, Alive, Dead, IndirectPing, Nack, Ping, Suspect
from orca.model.units import Instant
from tests.unit.gossip.swim.world import Upper, World

VERSION = bytes((1, 5, 2, 2, 5, 5))


class One:
    """A member called `me`, which knows `count` others; `sent` is what it said last, and to whom."""

    def __init__(self, count: int = 12, **changes: Any) -> None:
        config = msgspec.structs.replace(LAN, push_pull_interval_s=3600.0, **changes)
        self.addresses = {f"m{number}": Address("10.0.0.1", 1000 + number) for number in range(count)}
        self.now = Instant(0.0)
        self.streams: list[OpenStream] = []
        self.sent: list[tuple[str, Any]] = []
        self.swim = Swim(config, "me", Address("10.0.0.1", 1), random.Random(1), Upper(), self.now)
        for name in self.addresses:
            self.hear(name, self.claim_of(name, 1))

    def claim_of(self, name: str, incarnation: int) -> Alive:
        return Alive(incarnation=incarnation, node=name, address=self.addresses[name], meta=b"", version=VERSION)

    def _step(self, event: Any) -> None:
        names = {address: name for name, address in self.addresses.items()}
        self.sent = []
        for effect in self.swim.step(event, self.now):
            if isinstance(effect, SendPacket):
                self.sent += [(names.get(effect.to, "?"), decode_message(frame)) for frame in effect.frames]
            elif isinstance(effect, OpenStream):
                self.streams.append(effect)
        self.swim.check_invariants()

    def hear(self, name: str, *messages: Any) -> None:
        self._step(PacketReceived(source=self.addresses[name], messages=messages))

    def tick(self) -> None:
        self.now = max(self.now, self.swim.deadline())
        self._step(Tick())

    def until(self, kind: type, to: str = "") -> tuple[str, Any]:
        """Let time go by until it says such a thing; who does not answer meanwhile is dead to it."""
        for _ in range(1000):
            self.tick()
            for name, message in self.sent:
                if isinstance(message, kind) and to in ("", name):
                    return name, message
        raise AssertionError(f"it never said {kind.__name__}")

    def until_asks_others(self) -> tuple[str, int, list[str]]:
        """Whom it probes in vain, under which number, and whom it asks for help."""
        _, first = self.until(IndirectPing)
        helpers = [name for name, message in self.sent if isinstance(message, IndirectPing)]
        return first.node, first.sequence, helpers

    def until_suspects(self, name: str) -> float:
        """How long that takes."""
        began = self.now
        while self.state(name) is not MemberState.SUSPECT:
            assert self.now - began < 60, f"{name} is never suspected"
            self.tick()
        return self.now - began

    def state(self, name: str) -> MemberState:
        member = self.swim.member(name)
        assert member is not None
        return member.state


@pytest.mark.parametrize(("nacks", "score"), [(3, 0), (2, 1), (0, 3)])
def test_nacks_from_helpers_do_not_penalize_the_prober(nacks: int, score: int) -> None:
    """A helper that does not even say that counts against the one who asks: it may be deaf itself."""
    one = One()
    target, sequence, helpers = one.until_asks_others()
    assert len(helpers) == 3
    assert target not in helpers
    for helper in helpers[:nacks]:
        one.hear(helper, Nack(sequence=sequence))
    one.until_suspects(target)
    assert one.swim.awareness_score == score


def test_slow_member_extends_timeouts_and_recovers_through_acks() -> None:
    one = One()
    target, _, _ = one.until_asks_others()
    assert one.until_suspects(target) == pytest.approx(0.5), "the rest of a probe interval"
    assert one.swim.awareness_score == 3
    other, _, _ = one.until_asks_others()
    assert one.until_suspects(other) == pytest.approx(3.5), "of an interval four times as long"
    assert one.swim.awareness_score == 6
    (late,) = [(name, message) for name, message in one.sent if isinstance(message, Ping)]  # its turn was long ago
    for score in (5, 4, 3):
        name, ping = late if score == 5 else one.until(Ping)
        one.hear(name, Ack(sequence=ping.sequence, payload=b""))
        assert one.swim.awareness_score == score


def test_member_that_returns_during_a_probe_is_not_suspected() -> None:
    """A slow member's probe outlasted a restart, and real agents buried the new life on its word."""
    one = One()
    target, _, helpers = one.until_asks_others()
    one.hear(helpers[0], Dead(incarnation=1, node=target, accuser=helpers[0]))
    one.hear(target, one.claim_of(target, 2))
    one.until(Ping)
    assert one.swim.counts["probes_failed"] == 1
    assert one.state(target) is MemberState.ALIVE


@pytest.mark.parametrize("accusation", [Suspect, Dead])
def test_sender_of_a_refuted_claim_gets_the_refutation(accusation: type[Dead | Suspect]) -> None:
    one = One()
    one.hear("m1", one.claim_of("m1", 2), one.claim_of("m2", 2))
    one.hear("m0", *(accusation(incarnation=1, node=name, accuser="m5") for name in ("m1", "m2")))
    assert one.sent == [("m0", one.claim_of("m1", 2))], "one answer to a packet, whose source may be forged"
    for incarnation in (2, 1):
        one.hear("m0", accusation(incarnation=incarnation, node="m1", accuser="m5"))
        assert one.sent == [], "we do not vouch for whom we doubt"


def test_accuser_gets_the_refutation_immediately() -> None:
    """The first, since we may stand still before the next gossip; the second, since it has missed that."""
    one = One()
    for name in ("m1", "m0"):
        one.hear(name, Suspect(incarnation=1, node="me", accuser=name))
        assert [(to, type(said), said.node, said.incarnation) for to, said in one.sent] == [(name, Alive, "me", 2)]


@pytest.mark.parametrize("is_confirmed_late", [False, True])
def test_member_is_probed_once_more_before_being_declared_dead(is_confirmed_late: bool) -> None:
    one = One(probe_interval_s=100.0, suspicion_multiplier=0.01)  # 1.1 to 6.7 s, in which it probes nobody
    accusation = Suspect(incarnation=1, node="m1", accuser="m5")
    one.hear("m0", accusation)
    while one.swim.counts["claims_queued"]:
        one.tick()
    if is_confirmed_late:
        one.now = Instant(5.0)
        one.hear("m0", *(Suspect(incarnation=1, node="m1", accuser=name) for name in ("m6", "m7")))
    one.tick()
    asked, asked_at = {name for name, said in one.sent if said == accusation}, one.now
    assert len(asked) == 3
    assert "m1" in asked
    while one.state("m1") is MemberState.SUSPECT:
        one.tick()
    assert one.now - asked_at == pytest.approx(LAN.probe_timeout_s)


def test_health_score_is_bounded() -> None:
    one = One()
    for _ in range(4):
        target, _, _ = one.until_asks_others()
        one.until_suspects(target)
    assert one.swim.awareness_score == LAN.awareness_max - 1


@pytest.mark.parametrize("wants_nack", [True, False])
def test_helper_sends_a_nack_only_on_request(wants_nack: bool) -> None:
    one = One()
    request = IndirectPing(sequence=77, target=one.addresses["m1"], node="m1", wants_nack=wants_nack, source_node="m0")
    one.hear("m0", request)
    ((to, ping),) = [(name, message) for name, message in one.sent if isinstance(message, Ping)]
    assert to == "m1"
    assert ping.sequence != 77, "a number of its own"
    asked_at, said = one.now, []
    while one.now - asked_at < 2 * LAN.probe_timeout_s:
        one.tick()
        said += [(name, message.sequence, one.now) for name, message in one.sent if isinstance(message, Nack)]
    assert said == ([("m0", 77, asked_at + LAN.probe_timeout_s)] if wants_nack else [])


def test_helper_forwards_an_ack_and_sends_no_nack() -> None:
    one = One()
    one.hear("m0", IndirectPing(sequence=77, target=one.addresses["m1"], node="m1", wants_nack=True, source_node="m0"))
    (ping,) = [message for _, message in one.sent if isinstance(message, Ping)]
    one.hear("m1", Ack(sequence=ping.sequence, payload=b"here"))
    assert ("m0", Ack(sequence=77, payload=b"")) in one.sent
    asked_at = one.now
    while one.now - asked_at < 2 * LAN.probe_timeout_s:
        one.tick()
        assert not [message for _, message in one.sent if isinstance(message, Nack)]


def test_member_that_acks_only_over_tcp_is_alive_and_counted() -> None:
    one = One()
    target, sequence, _ = one.until_asks_others()
    (stream,) = one.streams
    assert stream.to == one.addresses[target]
    assert stream.message == Ping(sequence=sequence, node=target, source_node="me")
    one._step(StreamReplied(exchange=stream.exchange, message=Ack(sequence=sequence, payload=b"")))
    before = one.now
    while one.now - before < LAN.probe_interval_s:
        one.tick()
    assert one.state(target) is MemberState.ALIVE
    assert one.swim.counts["reached_by_stream_only"] == 1


def test_stream_ack_for_another_probe_is_ignored() -> None:
    one = One()
    target, sequence, _ = one.until_asks_others()
    (stream,) = one.streams
    one._step(StreamReplied(exchange=stream.exchange, message=Ack(sequence=sequence + 1, payload=b"")))
    assert one.until_suspects(target) <= LAN.probe_interval_s


@pytest.mark.parametrize("has_buddy_system", [True, False])
def test_suspicion_is_piggybacked_on_the_ping_to_the_suspect(has_buddy_system: bool) -> None:
    """The buddy system: nothing else is in that packet, so that nothing crowds it out."""
    one = One(count=1, has_buddy_system=has_buddy_system, retransmit_multiplier=1)
    one.hear("m0", Suspect(incarnation=1, node="m0", accuser="other"))
    for _ in range(3):  # until that news has been said often enough
        one.until(Ping, to="m0")
    heard = [message for name, message in one.sent if name == "m0"]
    assert isinstance(heard[0], Ping)
    assert heard[1:] == ([Suspect(incarnation=1, node="m0", accuser="me")] if has_buddy_system else [])


@pytest.mark.parametrize(
    ("members", "least_s"), [(1, 4.0), (3, 4.0), (10, 4.0), (64, 7.224), (100, 8.0), (1000, 12.0), (10_000, 16.0)]
)
def test_minimum_suspicion_timeout_grows_with_log_of_group_size(members: int, least_s: float) -> None:
    """memberlist on `lan`; news takes longer to reach more."""
    assert suspicion_min_s(LAN.suspicion_multiplier, members, LAN.probe_interval_s) == least_s


@pytest.mark.parametrize(("confirmations", "wait_s"), [(0, 30.0), (1, 16.0), (2, 7.81), (3, 2.0), (4, 2.0)])
def test_suspicion_timeout_shrinks_with_each_confirmation(confirmations: int, wait_s: float) -> None:
    """Lifeguard, LHA-Suspicion: logarithmically, so that the first counts most."""
    assert suspicion_timeout_s(confirmations, 3, 2.0, 30.0) == pytest.approx(wait_s, abs=0.001)


def test_confirmations_count_once_per_other_member_up_to_the_limit() -> None:
    suspicion = Suspicion(
        incarnation=1, started_at=Instant(100.0), expected=2, minimum_s=4.0, maximum_s=24.0, accusers=["a"]
    )
    assert suspicion.ends_at == 124.0
    assert [suspicion.confirm(name) for name in ("a", "b", "b", "c", "d")] == [False, True, False, True, False]
    assert suspicion.ends_at == 104.0


@pytest.mark.parametrize(("accusation", "wait_s"), [(Dead, 4.0), (Suspect, 24.0)])
def test_suspects_count_as_possible_confirmers_but_dead_members_do_not(
    accusation: type[Dead | Suspect], wait_s: float
) -> None:
    """Who is deaf suspects everybody, and must not get quicker by that."""
    one = One(count=4)
    one.hear("m0", *(accusation(incarnation=1, node=name, accuser="me") for name in ("m1", "m2", "m3")))
    one.hear("m0", Suspect(incarnation=1, node="m0", accuser="me"))
    while one.state("m0") is MemberState.SUSPECT:
        one.tick()
    assert one.now == wait_s


def test_group_too_small_to_confirm_uses_the_minimum_timeout() -> None:
    assert suspicion_timeout_s(0, 0, 4.0, 24.0) == 4.0


@pytest.mark.parametrize(("reclaim_s", "is_taken"), [(0.0, False), (5.0, True), (60.0, False)])
def test_name_of_a_dead_member_is_reclaimable_only_after_the_delay(reclaim_s: float, is_taken: bool) -> None:
    """memberlist's DeadNodeReclaimTime; 0, its default, is never."""
    world = World(seed=9, config=msgspec.structs.replace(LAN, dead_reclaim_s=reclaim_s))
    peers = world.group(3)
    world.kill(peers[2])
    world.run(15.0)
    assert peers[0].state_of("m2") is MemberState.DEAD
    other = world.add("m2", port=9999)
    world.tell(other, JoinRequested(handle=1, addresses=(peers[0].address,)))
    world.run(3.0)
    member = peers[0].swim.member("m2")
    assert member is not None
    assert (member.address == other.address) is is_taken
    assert bool(peers[0].upper.conflicts) is not is_taken
    world.tell(other, LeaveRequested())


def test_running_member_announces_its_new_address() -> None:
    world = World(seed=9, config=msgspec.structs.replace(LAN, follows_moves=True))
    peers = world.group(3)
    address = Address("10.9.9.9", 7946)
    world.tell(peers[2], MetaChanged(address=address))
    world.run(0.5)
    assert [peer.swim.member("m2").address for peer in peers] == [address] * 3


@pytest.mark.parametrize("down_s", [0.0, 3.0, 15.0])
def test_member_that_restarts_at_another_address_is_followed(down_s: float) -> None:
    world = World(seed=9, config=msgspec.structs.replace(LAN, follows_moves=True))
    peers = world.group(3)
    world.kill(peers[2])
    world.run(down_s)
    moved = world.add("m2", port=9999)
    world.tell(moved, JoinRequested(handle=1, addresses=(peers[0].address,)))
    world.run(2.0)
    for peer in peers[:2]:
        member = peer.swim.member("m2")
        assert member is not None
        assert (member.address, member.state) == (moved.address, MemberState.ALIVE)
