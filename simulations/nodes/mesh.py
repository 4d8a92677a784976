"""Simulated mesh connections between nodes. Each delivers in order and without loss until it breaks."""

from collections.abc import Callable
from typing import Final

from node.mesh.stream_purpose import Purpose
from orca.model.ids import NodeId
from simulations.network import Network
from simulations.world import World

HANDSHAKE: Final = 3
"""One-way trips before the first payload can be sent."""
RETRANSMIT_S: Final = 0.2
"""Linux's minimum retransmission timeout. It doubles with each retry."""
SILENCE_S: Final = 5.0
"""Silence after which an endpoint considers the connection broken."""

PayloadHandler = Callable[[bytes], None]
Accept = Callable[["Connection", NodeId, Purpose], None]


class Connection:
    """One connection. Each end sets its own `on_payload` and `on_broken` callbacks."""

    def __init__(self, wires: SimulatedMesh, opener: NodeId, to: NodeId) -> None:
        self.is_open = True
        self.on_payload: dict[NodeId, PayloadHandler] = {}
        self.on_broken: dict[NodeId, Callable[[], None]] = {}
        self.opener = opener
        self.to = to
        self._mesh = wires
        self._last_arrival: dict[NodeId, float] = {}

    def other(self, node: NodeId) -> NodeId:
        """Return the peer of `node`."""
        return self.to if node == self.opener else self.opener

    def send(self, sender: NodeId, payload: bytes) -> None:
        """Send a payload. It is dropped if the connection is broken."""
        if self.is_open:
            self._mesh.carry(self, sender, payload)

    def close(self) -> None:
        """Close the connection and notify the other end."""
        self._mesh.end(self)

    def arrival(self, sender: NodeId, at: float) -> float:
        """Return the arrival time of a payload, never earlier than the previous one from `sender`."""
        self._last_arrival[sender] = at = max(at, self._last_arrival.get(sender, 0.0))
        return at


class SimulatedMesh:
    """All connections. They share Raft's `network`: partitions break them and packet loss delays them."""

    def __init__(self, world: World, network: Network[bytes]) -> None:
        self._world = world
        self._network = network
        self._rng = world.random_stream("wires")
        self._listeners: dict[NodeId, Accept] = {}
        self._open: dict[NodeId, dict[Connection, None]] = {}

    def attach(self, node: NodeId, accept: Accept) -> None:
        """Pass incoming connections for `node` to `accept`."""
        self._listeners[node] = accept

    def detach(self, node: NodeId) -> None:
        """Reset the connections of a node whose process has exited."""
        self._listeners.pop(node, None)
        for wire in list(self._open.pop(node, ())):
            wire.on_broken.pop(node, None)
            self.end(wire)

    def open(self, opener: NodeId, to: NodeId, purpose: Purpose) -> Connection:
        """Open a connection. Payloads arrive after the handshake. It breaks if nothing is listening."""
        wire = Connection(self, opener, to)
        self._open.setdefault(opener, {})[wire] = None
        at = wire.arrival(opener, self._world.now + self._travel_s(HANDSHAKE))
        self._world.at(at, lambda: self._accept(wire, purpose))
        return wire

    def _accept(self, wire: Connection, purpose: Purpose) -> None:
        if not wire.is_open or self._is_cut(wire):
            return
        accept = self._listeners.get(wire.to)
        if accept is None:
            self.end(wire)
            return
        self._open.setdefault(wire.to, {})[wire] = None
        accept(wire, wire.opener, purpose)

    def carry(self, wire: Connection, sender: NodeId, payload: bytes) -> None:
        """Deliver `payload` to the other end."""
        to = wire.other(sender)
        at = wire.arrival(sender, self._world.now + self._travel_s(1))

        def arrive() -> None:
            if wire.is_open and not self._is_cut(wire):
                self._world.note(f"{sender} says to {to}", payload)
                hear = wire.on_payload.get(to)
                if hear is not None:
                    hear(payload)

        self._world.at(at, arrive)

    def end(self, wire: Connection, after_s: float | None = None) -> None:
        """Close the connection. Live ends are notified after one trip, or after `after_s`."""
        if not wire.is_open:
            return
        wire.is_open = False
        for node in (wire.opener, wire.to):
            self._open.get(node, {}).pop(wire, None)
        self._world.after(self._travel_s(1) if after_s is None else after_s, lambda: _notify_broken(wire))

    def _is_cut(self, wire: Connection) -> bool:
        """Return whether either direction is cut. If so, break the connection; the ends only notice by timeout."""
        is_cut = self._network.is_cut(wire.opener, wire.to) or self._network.is_cut(wire.to, wire.opener)
        if is_cut:
            self.end(wire, SILENCE_S)
        return is_cut

    def _travel_s(self, trips: int) -> float:
        conditions = self._network.conditions
        total_s = 0.0
        for _ in range(trips):
            total_s += conditions.delay_s_min + self._rng.pause_s(conditions.delay_s_mean)
            again_s = RETRANSMIT_S
            while self._rng.happens(conditions.loss):
                total_s += again_s
                again_s *= 2
        return total_s


def _notify_broken(wire: Connection) -> None:
    for node in (wire.opener, wire.to):
        broken = wire.on_broken.pop(node, None)
        if broken is not None:
            broken()
