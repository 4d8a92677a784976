"""The owner's rounds and offers."""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from msgspec.structs import replace

from node.app_data.replication import record_changes
from node.app_data.replication.lane import Lane, Round
from node.app_data.replication.messages import Increment, Inventory, Offer
from node.app_data.replication.shipping import Shipping
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs
from simulations.failover.ledger import Ledger
from simulations.failover.machine import Machine
from simulations.failover.pool import MemberDirectory, Volume, Writes, as_stream
from simulations.failover.receiver import Receiver

RESPONSE_TIMEOUT_S: Final = 10.0
SYNC_S: Final = 0.02
SYNCS_PER_SNAPSHOT: Final = 3
LARGE_SHARE: Final = 0.1
"""The part of the snapshots whose stream is too large for an increment."""
UNPATCHABLE_SHARE: Final = 0.2
"""The part of the changes that no patch describes."""
_NO_MEMBER: Final = "it has no copy of the project"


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
    parent: SnapshotId | None = None
    """What its stream builds on, once that has been sent."""


class Sender:
    """Runs while its host may send. `close` it when that ends."""

    def __init__(self, machine: Machine, directory: MemberDirectory, peers: Peers, ledger: Ledger) -> None:
        self._machine, self._directory, self._peers, self._ledger = machine, directory, peers, ledger
        self._world = machine.plane.world
        self.shipping = Shipping(directory.record, self._world.now)
        self._end_round: Callable[[], None] | None = None
        self._round_ends_at = 0.0
        self._latest_writes: Writes = 0
        self._attempts: dict[NodeId, _Attempt] = {}

    def close(self) -> None:
        """Ignore the responses that are on their way."""
        self._attempts.clear()

    def tick(self) -> None:
        """Take the next step of the round, and make the offers that are due."""
        shipping, now = self.shipping, self._world.now
        if self._machine.has_endless_leases:
            for lane in shipping.lanes.values():
                if lane.lease_until > -math.inf:
                    lane.lease_until = math.inf

        if shipping.next_milestone_at() <= now:
            shipping.make_milestone()
            self._directory.store(self._directory.record)
        if self._end_round is None:
            if shipping.next_round_at(now) <= now:
                self._end_round = self._begin_round()
        elif now >= self._round_ends_at:
            self._end_round()
            self._end_round = None

        for node, lane in shipping.lanes.items():
            attempt = self._attempts.get(node)
            if attempt is not None and attempt.lane is lane:
                if now >= attempt.deadline:
                    self._on_response(attempt, "it does not respond")
            elif shipping.next_offer_at(node) <= now:
                offer = shipping.begin_offer(node, self._directory.record, now)
                attempt = self._attempts[node] = _Attempt(node, lane, offer, now + RESPONSE_TIMEOUT_S)
                self._call(attempt, partial(Receiver.on_offer, sender=self._machine.node, offer=offer))

    def _begin_round(self) -> Callable[[], None]:
        """Make a patch or take a snapshot if one is needed, and return the round's last step."""
        shipping = self.shipping
        directory = self._directory
        shipping.may_patch = True
        tickets = shipping.begin_round(self._world.now)
        at_ms = self._machine.wall()
        live = directory.live
        assert live is not None, "only an owner sends"
        live.sync()

        previous = directory.record.newest
        latest = shipping.latest
        plan = shipping.plan
        patch = self._patch(live, at_ms) if plan.wants_patch or plan.wants_proof else None
        increment = None
        if latest is not None and plan.wants_increment and live.writes == self._latest_writes:
            position = latest.snapshot
        elif patch is not None and plan.wants_patch:
            increment = patch
            position = patch.snapshot
            self._round_ends_at = self._world.now + self._machine.write_delay_s()
        else:
            if plan.wants_proof and (patch is not None or live.writes == self._latest_writes):
                shipping.on_patches_equalled(patch, self._world.now)
            if shipping.needs_snapshot or shipping.has_patches or live.writes != directory.newest:
                increment = self._take_snapshot(live.writes, at_ms)
                self._round_ends_at = self._world.now + self._machine.write_delay_s(SYNCS_PER_SNAPSHOT)
            assert directory.record.newest is not None, "without a snapshot, the data counts as changed"
            position = directory.record.newest

        self._latest_writes = live.writes
        ended = Round(tickets, position, at_ms, None if position.is_patch else at_ms)
        keeps_previous = directory.record.history.entry_of(previous) is not None
        return lambda: shipping.end_round(ended, self._world.now, increment, keeps_previous=keeps_previous)

    def _patch(self, live: Volume, at_ms: WallMs) -> Increment | None:
        """Return the patch after the latest round; None if nothing has changed, or if it takes a snapshot."""
        latest = self.shipping.latest
        if latest is None or live.writes == self._latest_writes or self._machine.rng.happens(UNPATCHABLE_SHARE):
            return None
        snapshot = replace(latest.snapshot, patch=live.transaction)
        stream = as_stream(live.writes ^ self._latest_writes)
        return Increment(snapshot=snapshot, parent=latest.snapshot, stream=stream, data_at_ms=at_ms)

    def _take_snapshot(self, writes: Writes, at_ms: WallMs) -> Increment | None:
        shipping = self.shipping
        directory = self._directory
        parent = directory.record.newest
        snapshot = directory.record.next_snapshot()
        stream = as_stream(writes ^ directory.newest)
        directory.snapshots[snapshot] = writes
        record = directory.record
        record = record_changes.with_taken(record, snapshot, at_ms, shipping.holdings(), shipping.in_use(), at_ms)

        if not shipping.plan.wants_increment or parent is None or self._machine.rng.happens(LARGE_SHARE):
            directory.store(record)
            return None
        directory.store_later(record)
        return Increment(snapshot=snapshot, parent=parent, stream=stream, data_at_ms=at_ms, taken_at_ms=at_ms)

    def _call(self, attempt: _Attempt, handle: Callable[[Receiver], None]) -> None:
        """Let the standby `handle` a message, and respond once it has synced."""
        standby = self._peers.machines[attempt.node]
        find_receiver = partial(self._peers.receiver_of, attempt.node, attempt.offer.group)

        def send_back(response: Inventory | str) -> None:
            standby.send(self._machine, partial(self._on_response, attempt, response))

        def finish(receiver: Receiver) -> None:
            if receiver is find_receiver():  # otherwise its daemon has died
                receiver.sync()
                send_back(receiver.respond(self._machine.node, attempt.offer))

        def serve() -> None:
            if standby.suffers("hung_disk"):
                return
            receiver = find_receiver()
            if receiver is None:
                send_back(_NO_MEMBER)
                return
            handle(receiver)
            delay_s = standby.write_delay_s(2) if has_data else 0.0
            self._world.after(standby.rng.pause_s(SYNC_S) + delay_s, partial(finish, receiver))

        has_data = bool(attempt.offer.increments or attempt.lane.requested)
        self._machine.send(standby, serve, is_large=has_data)

    def _on_response(self, attempt: _Attempt, response: Inventory | str) -> None:
        node, shipping = attempt.node, self.shipping
        if self._attempts.get(node) is not attempt or shipping.lanes.get(node) is not attempt.lane:
            return
        if isinstance(response, str):
            shipping.on_failure(node, response, self._world.now)
        elif shipping.on_inventory(node, response, self._world.now):
            self._send(attempt)
            return
        elif attempt.parent is not None:
            attempt.lane.on_stream_answered(attempt.parent)
        del self._attempts[node]

    def _send(self, attempt: _Attempt) -> None:
        if self._machine.suffers("failing_send"):
            self._on_response(attempt, "btrfs send has failed")
            return

        directory, offer = self._directory, attempt.offer
        parent = record_changes.parent_for(directory.record, attempt.lane.holdings)
        changed = directory.snapshots[offer.snapshot] ^ (0 if parent is None else directory.snapshots[parent])
        self._world.note(f"{self._machine.node} sends {offer.snapshot} to {attempt.node} from {parent}")
        if parent is None:
            self._ledger.on_whole_copy(attempt.node)
        attempt.parent = parent
        attempt.lane.on_data_sent(len(as_stream(changed)))
        attempt.deadline = self._world.now + RESPONSE_TIMEOUT_S
        self._call(
            attempt, partial(Receiver.on_data, sender=self._machine.node, offer=offer, parent=parent, changed=changed)
        )
