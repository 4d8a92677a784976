"""A sampled model of one change in a cluster too large to simulate fully. Only the relevant packets are modeled.

In an idle cluster, packets without updates change nothing. So the model keeps, per member, only its claim about the
subject, how often it has sent it, and its gossip and probe times. Dissemination and crash detection depend on nothing
else; `scale` validates the model against complete members.

Simplifications: probe targets are random instead of round-robin; push/pull, which is rare in large clusters, only
reaches members that the epidemic missed; all members are healthy.
"""

import heapq
import math
from typing import Final, NamedTuple

from gossip.swim import SwimConfig
from gossip.swim.push_pull import SCALE_FROM
from gossip.swim.suspicion import suspicion_min_s, suspicion_timeout_s
from gossip.transmit_queue import transmit_limit
from simulations.world import RandomStream

DELAY_S: Final = 0.001
PROBED_FOR_S: Final = 150.0


class _Gossip(NamedTuple):
    """The gossip timer of `member` fires."""

    member: int


class _Probe(NamedTuple):
    """The probe timer of `member` fires. Its ping, and its ack to another prober, carry its claim."""

    member: int


class _Suspicion(NamedTuple):
    """The suspicion timer of `member` may have expired."""

    member: int


class _Accusation(NamedTuple):
    """A probe of the crashed node by `member` times out."""

    member: int


class _Arrival(NamedTuple):
    """A packet with `claim` arrives at `member`."""

    member: int
    claim: int


class Spread:
    """The spread of a claim from member 0 to all `members`. `learned_s` holds when each received it."""

    def __init__(self, members: int, swim: SwimConfig, chance: RandomStream, loss: float = 0.0) -> None:
        self.members = members
        self.learned_s: dict[int, float] = {}
        self.packets = 0
        self._swim = swim
        self._rng = chance
        self._loss = loss
        self._limit = transmit_limit(swim.retransmit_multiplier, members)
        self._left: dict[int, int] = {}
        self._running: dict[int, None] = {}
        self._queue: list[tuple[float, int, NamedTuple]] = []
        self._serial = 0
        self._now = 0.0

    def run(self) -> float:
        """Return the seconds until the last member has the claim."""
        self.receive(0, 0)
        return self._finish()

    def receive(self, member: int, claim: int) -> None:
        """Deliver `claim` to `member`."""
        if member not in self.learned_s:
            self.learned_s[member] = self._now
            self._broadcast(member)

    def claim_of(self, member: int) -> int:
        """Return the claim that `member` currently sends."""
        return 0

    def _finish(self) -> float:
        self._run()
        interval_s = self._swim.push_pull_interval_s
        if self.members > SCALE_FROM:
            interval_s *= math.ceil(math.log2(self.members / SCALE_FROM)) + 1
        for member in range(self.members):
            if member not in self.learned_s:  # it starts one push/pull per interval and receives about as many
                self.learned_s[member] = self._now + self._rng.random() * interval_s / 2
        return max(self.learned_s.values())

    def _run(self) -> None:
        while self._queue and len(self.learned_s) < self.members:
            self._now, _, turn = heapq.heappop(self._queue)
            match turn:
                case _Gossip(member):
                    self._gossip(member)
                case _Probe(member):
                    self._probe(member)
                case _Suspicion(member):
                    self.suspicion_over(member)
                case _Accusation(member):
                    self.receive(member, member)
                case _Arrival(member, claim):
                    self.receive(member, claim)

    def suspicion_over(self, member: int) -> None:
        """Do nothing: this model has no suspicions."""

    def _at(self, when: float, turn: NamedTuple) -> None:
        self._serial += 1
        heapq.heappush(self._queue, (when, self._serial, turn))

    def _broadcast(self, member: int) -> None:
        """Queue a new broadcast. The member's timers have a random phase relative to it."""
        self._left[member] = self._limit
        if member not in self._running:
            self._running[member] = None
            self._at(self._now + self._rng.random() * self._swim.gossip_interval_s, _Gossip(member))
            self._at(self._now + self._rng.random() * self._swim.probe_interval_s, _Probe(member))

    def _gossip(self, member: int) -> None:
        for _ in range(self._swim.gossip_nodes):
            self._send(member)
        if self._left[member] > 0:
            self._at(self._now + self._swim.gossip_interval_s, _Gossip(member))
        else:
            del self._running[member]

    def _probe(self, member: int) -> None:
        if self._left[member] > 0 and member in self._running:
            self._send(member)
            self._send(member)
            self._at(self._now + self._swim.probe_interval_s, _Probe(member))

    def _send(self, member: int) -> None:
        if self._left[member] <= 0:
            return
        self._left[member] -= 1
        self.packets += 1
        to = int(self._rng.random() * self.members)
        if to != member and not self._rng.happens(self._loss):
            self._at(self._now + DELAY_S, _Arrival(to, self.claim_of(member)))


class Detection(Spread):
    """The detection of one additional member's crash. `learned_s` holds when each of the others declared it dead.

    A claim is either the number of the suspecting member or `DEAD`.
    """

    DEAD: Final = -1

    def __init__(self, members: int, swim: SwimConfig, chance: RandomStream, loss: float = 0.0) -> None:
        super().__init__(members, swim, chance, loss)
        self.first_s = math.inf
        self._claims: dict[int, int] = {}
        self._accusers: dict[int, list[int]] = {}
        self._suspected_at: dict[int, float] = {}
        self._minimum_s = suspicion_min_s(swim.suspicion_multiplier, members + 1, swim.probe_interval_s)
        self._expected = swim.confirmations_max if members - 1 >= swim.confirmations_max else 0

    def run(self) -> float:
        """Return the seconds from the crash until the last member declares it dead."""
        wait_s = 0.0
        while wait_s < PROBED_FOR_S:
            # Every member probes one peer per interval, so the crashed one is probed once per interval on average.
            wait_s += self._rng.pause_s(self._swim.probe_interval_s)
            self._at(wait_s + self._swim.probe_interval_s, _Accusation(int(self._rng.random() * self.members)))
        return self._finish()

    def receive(self, member: int, claim: int) -> None:
        """Deliver a claim about the crashed node to `member`."""
        if member in self.learned_s:
            return
        if claim == self.DEAD:
            self._mark_dead(member)
            return
        accusers = self._accusers.get(member)
        if accusers is None:
            self._accusers[member] = [claim]
            self._suspected_at[member] = self._now
        elif claim in accusers or len(accusers) > self._expected:
            return
        else:
            accusers.append(claim)
        self._claims[member] = claim
        self._broadcast(member)
        self._at(max(self._now, self._ends_at(member)), _Suspicion(member))

    def _ends_at(self, member: int) -> float:
        confirmations = len(self._accusers[member]) - 1
        longest_s = self._swim.suspicion_max_multiplier * self._minimum_s
        wait_s = suspicion_timeout_s(confirmations, self._expected, self._minimum_s, longest_s)
        return self._suspected_at[member] + wait_s

    def suspicion_over(self, member: int) -> None:
        """Declare the node dead, unless this timer is stale: confirmations do not cancel earlier timers."""
        if member not in self.learned_s and self._now >= self._ends_at(member) - 1e-9:
            self._mark_dead(member)

    def claim_of(self, member: int) -> int:
        """Return the latest claim that `member` accepted."""
        return self.DEAD if member in self.learned_s else self._claims[member]

    def _mark_dead(self, member: int) -> None:
        self.learned_s[member] = self._now
        self.first_s = min(self.first_s, self._now)
        self._broadcast(member)
