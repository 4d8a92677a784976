"""A simulated network for any address and payload type. It delays, drops, duplicates, reorders, cuts and clogs.

Without faults, messages between two addresses arrive once and in order. Each fault is a field of `Conditions` or a call
(`cut`, `clog`). `NetworkCounts` records their actual effects, because a fault without effect tests nothing.
"""

from collections.abc import Callable, Hashable
from typing import NamedTuple

import msgspec

from simulations.world import World

type Address = Hashable


class Conditions(msgspec.Struct, kw_only=True):
    """The current network conditions.

    A message takes `delay_s_min` plus an exponential delay with mean `delay_s_mean`. `loss`, `duplication` and
    `reordering` are probabilities per message. A reordered message takes up to `reordering_s` longer, so later ones can
    overtake it.
    """

    delay_s_min: float = 0.0005
    delay_s_mean: float = 0.001
    loss: float = 0.0
    duplication: float = 0.0
    reordering: float = 0.0
    reordering_s: float = 0.2


class NetworkCounts(msgspec.Struct, kw_only=True):
    """Message counters. `overtaken` messages arrived after a later one on the same link.

    `slow` messages took over 50 ms. `unattended` messages arrived when nothing was listening.
    """

    sent: int = 0
    bytes_sent: int = 0
    delivered: int = 0
    lost: int = 0
    duplicated: int = 0
    overtaken: int = 0
    cut: int = 0
    cut_one_way: int = 0
    clogged: int = 0
    unattended: int = 0
    slow: int = 0


class _Link(NamedTuple):
    sender: Address
    to: Address


class _Traffic:
    """The state of one directed link."""

    __slots__ = ("clogged_until", "last_arrival", "last_delivered", "sent")

    def __init__(self) -> None:
        self.sent = 0
        self.last_delivered = 0
        self.last_arrival = 0.0
        self.clogged_until = 0.0


class Network[P]:
    """Delivers payloads between attached addresses."""

    def __init__(self, world: World, conditions: Conditions | None = None, name: str = "network") -> None:
        self.conditions = conditions or Conditions()
        self.counts = NetworkCounts()
        self._world = world
        self._rng = world.random_stream(name)
        self._receivers: dict[Address, Callable[[Address, P], None]] = {}
        self._traffic: dict[_Link, _Traffic] = {}
        self._cuts: dict[_Link, None] = {}

    def attach(self, address: Address, receive: Callable[[Address, P], None]) -> None:
        """Deliver messages for `address` to `receive(sender, payload)`."""
        self._receivers[address] = receive

    def detach(self, address: Address) -> None:
        """Stop listening at `address`. Messages in flight to it are dropped."""
        self._receivers.pop(address, None)

    def send(self, sender: Address, to: Address, payload: P, size: int = 0) -> bool:
        """Send a message. Return False if the sender learns that nothing listens; True does not imply delivery."""
        self.counts.sent += 1
        self.counts.bytes_sent += size
        if self._is_cut(sender, to):
            return True
        if self._rng.happens(self.conditions.loss):
            self.counts.lost += 1
            return True
        self._dispatch(sender, to, payload)
        if self._rng.happens(self.conditions.duplication):
            self.counts.duplicated += 1
            self._dispatch(sender, to, payload)
        return to in self._receivers

    def cut(self, sender: Address, to: Address) -> None:
        """Drop all messages from `sender` to `to`. The other direction is unaffected."""
        self._cuts[_Link(sender, to)] = None

    def restore(self, sender: Address, to: Address) -> None:
        """Undo `cut`."""
        self._cuts.pop(_Link(sender, to), None)

    def clog(self, sender: Address, to: Address, until: float) -> None:
        """Hold messages until `until`, then deliver them in a burst."""
        traffic = self._link_state(sender, to)
        traffic.clogged_until = max(traffic.clogged_until, until)

    def heal(self) -> None:
        """Restore all cut links and stop clogging new messages."""
        self._cuts.clear()
        for traffic in self._traffic.values():
            traffic.clogged_until = 0.0

    def is_cut(self, sender: Address, to: Address) -> bool:
        """Return whether messages from `sender` to `to` are dropped."""
        return _Link(sender, to) in self._cuts

    def _is_cut(self, sender: Address, to: Address) -> bool:
        if not self.is_cut(sender, to):
            return False
        self.counts.cut += 1
        self.counts.cut_one_way += not self.is_cut(to, sender)
        return True

    def _link_state(self, sender: Address, to: Address) -> _Traffic:
        way = _Link(sender, to)
        traffic = self._traffic.get(way)
        if traffic is None:
            traffic = self._traffic[way] = _Traffic()
        return traffic

    def _dispatch(self, sender: Address, to: Address, payload: P) -> None:
        traffic = self._link_state(sender, to)
        conditions, now = self.conditions, self._world.now
        pause_s = self._rng.pause_s(conditions.delay_s_mean)
        self.counts.slow += pause_s > 0.05
        arrival = now + conditions.delay_s_min + pause_s
        if arrival < traffic.clogged_until:
            self.counts.clogged += 1
            arrival = traffic.clogged_until
        if self._rng.happens(conditions.reordering):
            arrival += self._rng.random() * conditions.reordering_s
        else:
            arrival = traffic.last_arrival = max(arrival, traffic.last_arrival)
        traffic.sent += 1
        number = traffic.sent
        self._world.at(arrival, lambda: self._deliver(sender, to, payload, number))

    def _deliver(self, sender: Address, to: Address, payload: P, number: int) -> None:
        if self._is_cut(sender, to):
            return
        receive = self._receivers.get(to)
        if receive is None:
            self.counts.unattended += 1
            return
        traffic = self._link_state(sender, to)
        self.counts.overtaken += number < traffic.last_delivered
        traffic.last_delivered = max(traffic.last_delivered, number)
        self.counts.delivered += 1
        receive(sender, payload)
