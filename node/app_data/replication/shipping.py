"""Decide when the owner takes and sends snapshots, and which writes they confirm. No I/O; shared with the simulator.

A caller that needs its writes confirmed takes a *ticket*. A *round* begins later, and ends with a snapshot that has all
writes from before it: a new one, or the last if nothing has changed. The round's tickets are confirmed when a
synchronous standby responds to an offer of that snapshot. Even an unchanged one is offered again, because the response
also proves that no other owner has been elected.
"""

import math
from dataclasses import dataclass
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.failover_records import FailoverGroup
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.messages import Inventory, Offer
from orca.model.failover import CopyFault, CopyReport, SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.token_bucket import TokenBucket

CHECK_S: Final = 2.0
"""The time between looks for writes that no response waits for."""
HISTORY_CHECK_S: Final = 10.0
"""The same without a standby, when snapshots only serve the history."""
HEARTBEAT_S: Final = 15.0
"""The time between offers while nothing changes."""
ROUNDS_PER_S: Final = 10.0
"""The sustained limit, so that a flood of requests cannot saturate the disk. They share the rounds instead."""
OVERLAP_AFTER_S: Final = 1.0
"""How long new tickets wait for the previous round to be confirmed."""
GATHER_GAP_S: Final = 0.04
GATHER_S: Final = 0.3
"""While several tickets wait, a round waits for more until there is such a gap between them, or for this long.

A snapshot delays the app's own syncs, so an app that has a queue of requests finishes it sooner with fewer rounds.
"""
RETRY_MIN_S: Final = 0.1
RETRY_MAX_S: Final = 2.0
BEHIND_MS: Final = 5_000


class Round(NamedTuple):
    """`snapshot` has everything that was written before `data_at_ms`, and before ticket number `tickets` was taken."""

    tickets: int
    snapshot: SnapshotId
    data_at_ms: WallMs


@dataclass(kw_only=True)
class Lane:
    """The owner's knowledge of one standby."""

    holdings: tuple[SnapshotId, ...] = ()
    requested: tuple[SnapshotId, ...] = ()
    """The snapshot whose data it has asked for. It may have stored that without its response arriving."""
    acknowledged: Round | None = None
    sending: Round | None = None
    comparing: SnapshotId | None = None
    heard_at: float = -math.inf
    retry_at: float = -math.inf
    failures: int = 0
    failure: str = ""
    lacks_since_ms: WallMs | None = None
    """When the live data was last known to equal the standby's; None while it has the latest snapshot."""
    verified_at_ms: WallMs | None = None


class Shipping:
    """The owner's tickets, rounds and lanes, for as long as it may send. Pass it each stored version of the group."""

    def __init__(self, record: MemberRecord, now: float) -> None:
        self.group = record.group
        # Holdings are stored only with a new snapshot, so the record may not show that a standby has its first one.
        assumed = record.snapshots[-1:]
        self.lanes = {node: Lane(holdings=record.holdings.get(node) or assumed) for node in record.group.standbys}
        self.latest: Round | None = None
        self.needs_snapshot = record.newest is None or record.newest.epoch != record.group.epoch
        """Whether the next round takes a snapshot even if nothing has changed."""
        self.is_outdated = False
        """Whether a standby has a later snapshot than this node, whose disk must have been restored."""
        self._tickets = 1
        self._version_ticket = 1
        """The ticket for all that was written before the present version of the group."""
        self._began_at = -math.inf
        self._created_at = now
        self._waiting_since: list[float] = []
        """When the first and the last ticket since the last round began were taken."""
        self._budget = TokenBucket(ROUNDS_PER_S, 2 * ROUNDS_PER_S, now)

    def adopt(self, group: FailoverGroup) -> None:
        """Count the standbys of `group` from now on, and find out when one has all that came before."""
        if group.version > self.group.version:
            self.group = group
            self.lanes = {node: self.lanes.get(node) or Lane() for node in group.standbys}
            self._tickets += 1
            self._version_ticket = self._tickets

    def take_ticket(self, now: float) -> int:
        """Return a ticket for everything that has been written so far."""
        self._tickets += 1
        self._waiting_since = [*self._waiting_since[:1], now]
        return self._tickets

    def is_confirmed(self, ticket: int) -> bool:
        """Return whether the writes from before `ticket` are as safe as the group promises.

        That takes a standby's response to a round that began after the ticket. An earlier response, even for the same
        snapshot, would let an owner go on confirming after it was replaced. An asynchronous owner confirms alone, so
        its group is not protected, and no standby takes over by itself.
        """
        if self.group.is_asynchronous:
            return self.latest is not None and self.latest.tickets >= ticket and not self.is_outdated
        return any(self.has_reached(ticket, node) for node in self.group.synchronous)

    def has_reached(self, ticket: int, node: NodeId) -> bool:
        """Return whether the standby on `node` has the writes from before `ticket`."""
        lane = self.lanes.get(node)
        return lane is not None and lane.acknowledged is not None and lane.acknowledged.tickets >= ticket

    @property
    def has_new_tickets(self) -> bool:
        """Whether someone waits for the next round."""
        return self.latest is None or self.latest.tickets < self._tickets

    def next_round_at(self, now: float) -> float:
        """Return when the next round should begin."""
        if self.is_outdated:
            return math.inf
        if not (self.has_new_tickets or self.needs_snapshot):
            return self._began_at + self._check_interval_s()

        free_at = -math.inf
        if self.latest is not None and not self.is_confirmed(self.latest.tickets):
            free_at = self._began_at + OVERLAP_AFTER_S
        return max(now + self._budget.wait_s(now), free_at, self._gathered_at())

    def _check_interval_s(self) -> float:
        if self.lanes:
            return CHECK_S
        return HISTORY_CHECK_S if self.group.settings.history.keep_s else math.inf

    def _gathered_at(self) -> float:
        match self._waiting_since:
            case [first, last]:
                return min(first + GATHER_S, last + GATHER_GAP_S)
            case _:
                return -math.inf

    def begin_round(self, now: float) -> int:
        """Return the last ticket that the round covers.

        Call it before looking at the data. A ticket that is taken later may be for a write that the snapshot misses.
        """
        self._began_at = now
        self._waiting_since = []
        self._budget.charge(now)
        return self._tickets

    def end_round(self, ended: Round) -> None:
        """Record a round whose snapshot is on disk."""
        previous = self.latest
        self.latest = ended
        if previous is None or previous.snapshot != ended.snapshot:
            self.needs_snapshot = False
            for lane in self.lanes.values():
                lane.lacks_since_ms = lane.lacks_since_ms or (previous or ended).data_at_ms

    def is_latest(self, snapshot: SnapshotId) -> bool:
        """Return whether the latest round has ended with `snapshot`."""
        return self.latest is not None and self.latest.snapshot == snapshot

    def supersede(self, snapshot: SnapshotId) -> None:
        """Make sure that there will be a later snapshot than this one, even if nothing changes."""
        if self.is_latest(snapshot):
            self.needs_snapshot = True

    def next_offer_at(self, node: NodeId) -> float:
        """Return when the latest round should be offered to `node`."""
        lane = self.lanes[node]
        latest = self.latest
        if latest is None or self.is_outdated:
            return math.inf
        if lane.acknowledged is None or lane.failures:
            return lane.retry_at
        is_current = lane.acknowledged.tickets == latest.tickets and lane.acknowledged.snapshot == latest.snapshot
        return lane.heard_at + HEARTBEAT_S if is_current else lane.retry_at

    def begin_offer(self, node: NodeId, record: MemberRecord) -> Offer:
        """Return the offer of the latest round."""
        assert self.latest is not None, "there is no round to offer"
        self.lanes[node].sending = self.latest
        return self.offer_of(self.latest, record)

    def offer_of(self, offered: Round, record: MemberRecord) -> Offer:
        """Return the message that describes a round."""
        entry = record.history.entry_of(offered.snapshot)
        return Offer(
            project=self.group.project,
            group=self.group.id,
            epoch=self.group.epoch,
            snapshot=offered.snapshot,
            data_at_ms=offered.data_at_ms,
            holdings={**self.holdings(), record.node: record.snapshots},
            in_use=self.in_use(),
            taken_at_ms=None if entry is None else entry.at_ms,
            pins=record.history.pins,
        )

    def on_inventory(self, node: NodeId, inventory: Inventory, now: float) -> bool:
        """Record a standby's response to the offer; return whether it waits for the snapshot's data."""
        lane = self.lanes[node]
        offered = lane.sending
        assert offered is not None, "a response without an offer"
        lane.holdings = inventory.snapshots
        lane.heard_at = now
        lane.verified_at_ms = inventory.verified_at_ms
        lane.requested = ()

        if inventory.newest is None or inventory.newest < offered.snapshot:
            lane.requested = (offered.snapshot,)
            return True

        if inventory.newest > offered.snapshot:
            # If this node went on, its snapshots would soon pass the standby's and replace confirmed writes.
            self.is_outdated = True
            self.on_failure(node, "it has later data than the owner", now)
        elif offered.snapshot not in inventory.snapshots:
            # The damaged snapshot stays until another is complete, and two must not have the same identity.
            self.supersede(offered.snapshot)
            self.on_failure(node, "its copy is damaged, and is being replaced", now)
        else:
            lane.acknowledged = offered
            lane.sending = None
            lane.failures = 0
            lane.failure = ""
            lane.lacks_since_ms = None if self.is_latest(offered.snapshot) else offered.data_at_ms
        return False

    def on_failure(self, node: NodeId, reason: str, now: float) -> None:
        """Record that an offer has failed."""
        lane = self.lanes[node]
        lane.retry_at = now + min(RETRY_MAX_S, RETRY_MIN_S * 2 ** min(lane.failures, 10))
        lane.sending = None
        lane.failures += 1
        lane.failure = reason

    def holdings(self, *, only_following: bool = False) -> dict[NodeId, tuple[SnapshotId, ...]]:
        """Return the snapshots that each standby has, or may have."""
        holdings = {}
        for node, lane in self.lanes.items():
            if not (only_following and lane.failures):
                holdings[node] = (*lane.holdings, *lane.requested)
        return holdings

    def in_use(self) -> tuple[SnapshotId, ...]:
        """Return the snapshots that are being sent or compared, or are about to be."""
        snapshots = set() if self.latest is None else {self.latest.snapshot}
        for lane in self.lanes.values():
            if lane.sending is not None:
                snapshots.add(lane.sending.snapshot)
            if lane.comparing is not None:
                snapshots.add(lane.comparing)
        return tuple(sorted(snapshots))

    def silence_s(self, now: float) -> float:
        """Return for how long no standby has accepted anything."""
        heard_at = [lane.heard_at for lane in self.lanes.values()]
        return now - max([self._created_at, *heard_at])

    def report(self, own: CopyReport, now_ms: WallMs) -> CopyReport:
        """Add what only the owner knows to its report."""
        if self.is_outdated:
            return replace(own, fault=CopyFault.MISSING, problem="a standby has later data than its pool")

        lanes = self.lanes.items()
        has_version_arrived = any(self.has_reached(self._version_ticket, node) for node in self.group.synchronous)
        return replace(
            own,
            following=tuple(node for node, lane in lanes if lane.acknowledged is not None and not lane.failures),
            failures={node: lane.failure for node, lane in lanes if lane.failure},
            behind_since_ms={
                node: lane.lacks_since_ms
                for node, lane in lanes
                if lane.lacks_since_ms is not None and now_ms - lane.lacks_since_ms > BEHIND_MS
            },
            is_confirmed=own.version == self.group.version and has_version_arrived,
        )
