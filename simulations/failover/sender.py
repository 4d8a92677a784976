"""The owner's rounds and offers, and the standby's side of an offer."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from node.app_data.replication import record_changes
from node.app_data.replication.messages import Inventory, Offer
from node.app_data.replication.shipping import Lane, Round, Shipping
from orca.model.failover import SnapshotId
from orca.model.ids import NodeId
from simulations.failover.ledger import Ledger
from simulations.failover.machine import Machine
from simulations.failover.pool import MemberDirectory, Writes

RESPONSE_TIMEOUT_S: Final = 10.0
_NO_MEMBER: Final = "it has no copy of the project"


class Receiver:
    """Stores the snapshots that arrive for `directory`. Only the latest offer may be followed by its data."""

    def __init__(self, directory: MemberDirectory) -> None:
        self._directory = directory
        self._current: Offer | None = None

    def interrupt(self) -> None:
        """Abandon the snapshot that is arriving."""
        self._current = None

    def on_offer(self, sender: NodeId, offer: Offer) -> Inventory | str:
        """Return the response to an offer."""
        if rejection := record_changes.rejection_of(self._directory.record, sender, offer):
            return rejection
        self._current = offer
        return record_changes.inventory_of(self._directory.record)

    def on_data(self, sender: NodeId, offer: Offer, parent: SnapshotId | None, changed: Writes) -> Inventory | str:
        """Store the snapshot that differs from `parent` in `changed`, and return the response."""
        directory = self._directory
        if offer is not self._current or (parent is not None and parent not in directory.snapshots):
            return "the stream was interrupted"
        if rejection := record_changes.rejection_of(directory.record, sender, offer):
            return rejection
        directory.snapshots[offer.snapshot] = changed ^ (0 if parent is None else directory.snapshots[parent])
        directory.store(record_changes.with_received(directory.record, offer, seal=1))
        return record_changes.inventory_of(directory.record)


@dataclass(frozen=True)
class Peers:
    """How a sender finds the other hosts, and the receiver that one of them runs for a group."""

    machines: Mapping[NodeId, Machine]
    receiver_of: Callable[[NodeId, str], Receiver | None]


@dataclass
class _Attempt:
    node: NodeId
    lane: Lane
    offer: Offer
    deadline: float


class Sender:
    """Runs while its host may send. `close` it when that ends."""

    def __init__(self, machine: Machine, directory: MemberDirectory, peers: Peers, ledger: Ledger) -> None:
        self._machine, self._directory, self._peers, self._ledger = machine, directory, peers, ledger
        self._world = machine.plane.world
        self.shipping = Shipping(directory.record, self._world.now)
        self._round: Round | None = None
        self._attempts: dict[NodeId, _Attempt] = {}

    def close(self) -> None:
        """Ignore the responses that are on their way."""
        self._attempts.clear()

    def tick(self) -> None:
        """Take the next step of the round, and make the offers that are due."""
        shipping, now = self.shipping, self._world.now
        if self._round is not None:
            shipping.end_round(self._round)
            self._round = None
        elif shipping.next_round_at(now) <= now:
            self._round = self._begin_round()
        for node, lane in shipping.lanes.items():
            attempt = self._attempts.get(node)
            if attempt is not None and attempt.lane is lane:
                if now >= attempt.deadline:
                    self._on_response(attempt, "it does not respond")
            elif shipping.next_offer_at(node) <= now:
                offer = shipping.begin_offer(node, self._directory.record)
                attempt = self._attempts[node] = _Attempt(node, lane, offer, now + RESPONSE_TIMEOUT_S)
                self._call(attempt, partial(Receiver.on_offer, sender=self._machine.node, offer=offer))

    def _begin_round(self) -> Round:
        shipping, directory = self.shipping, self._directory
        tickets, at_ms = shipping.begin_round(self._world.now), self._machine.plane.wall()
        assert directory.live is not None, "only an owner sends"
        directory.live.sync()
        if shipping.needs_snapshot or directory.live.writes != directory.newest:
            snapshot = directory.record.next_snapshot()
            directory.snapshots[snapshot] = directory.live.writes
            directory.store(
                record_changes.with_taken(
                    directory.record, snapshot, at_ms, shipping.holdings(), shipping.in_use(), at_ms
                )
            )
        assert directory.record.newest is not None, "without a snapshot, the data counts as changed"
        return Round(tickets, directory.record.newest, at_ms)

    def _call(self, attempt: _Attempt, handle: Callable[[Receiver], Inventory | str]) -> None:
        standby = self._peers.machines[attempt.node]

        def serve() -> None:
            if not standby.suffers("hung_disk"):
                receiver = self._peers.receiver_of(attempt.node, attempt.offer.group)
                response = _NO_MEMBER if receiver is None else handle(receiver)
                standby.send(self._machine, partial(self._on_response, attempt, response))

        self._machine.send(standby, serve)

    def _on_response(self, attempt: _Attempt, response: Inventory | str) -> None:
        node, shipping = attempt.node, self.shipping
        if self._attempts.get(node) is not attempt or shipping.lanes.get(node) is not attempt.lane:
            return
        if isinstance(response, str):
            shipping.on_failure(node, response, self._world.now)
        elif shipping.on_inventory(node, response, self._world.now):
            self._send(attempt)
            return
        del self._attempts[node]

    def _send(self, attempt: _Attempt) -> None:
        directory, offer = self._directory, attempt.offer
        parent = record_changes.parent_for(directory.record, attempt.lane.holdings)
        changed = directory.snapshots[offer.snapshot] ^ (0 if parent is None else directory.snapshots[parent])
        self._world.note(f"{self._machine.node} sends {offer.snapshot} to {attempt.node} from {parent}")
        if parent is None:
            self._ledger.on_whole_copy(attempt.node)
        attempt.deadline = self._world.now + RESPONSE_TIMEOUT_S
        self._call(
            attempt, partial(Receiver.on_data, sender=self._machine.node, offer=offer, parent=parent, changed=changed)
        )
