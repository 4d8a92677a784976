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
from node.app_data.pool.member_record import CopyRecord
from node.app_data.replication.messages import Inventory, Offer
from orca._token_bucket import TokenBucket
from orca.model.failover import CopyFault, CopyReport, SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs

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
    """The owner's knowledge of one standby. `lacks_since_ms` is when the data was last known to equal its copy.

    It has asked for the data of `requested`, and may have stored that without its response arriving.
    """

    holdings: tuple[SnapshotId, ...] = ()
    requested: tuple[SnapshotId, ...] = ()
    acknowledged: Round | None = None
    sending: Round | None = None
    comparing: SnapshotId | None = None
    heard_at: float = -math.inf
    retry_at: float = -math.inf
    failures: int = 0
    failure: str = ""
    lacks_since_ms: WallMs | None = None
    verified_at_ms: WallMs | None = None


class Shipping:
    """Lasts while the owner may send. Pass it each version of the group, once that is stored."""

    def __init__(self, record: CopyRecord, now: float) -> None:
        self.group = record.group
        # Holdings are stored only with a new snapshot, so the record may not show that a standby has its first copy.
        assumed = record.snapshots[-1:]
        self.lanes = {node: Lane(holdings=record.holdings.get(node) or assumed) for node in record.group.standbys}
        self.latest: Round | None = None
        self.needs_snapshot = record.newest is None or record.newest.epoch != record.group.epoch
        """Whether the next round takes a snapshot even if nothing has changed."""
        self.is_outdated = False
        """Whether a standby has a later snapshot than this node, whose disk must have been restored."""
        self._tickets = self._version_ticket = 1
        self._began_at, self._created_at = -math.inf, now
        self._waiting_since: list[float] = []
        """When the first and the last ticket since the last round began were taken."""
        self._budget = TokenBucket(ROUNDS_PER_S, 2 * ROUNDS_PER_S, now)

    def adopt(self, group: FailoverGroup) -> None:
        """Count the standbys of `group` from now on, and find out when one has all that came before."""
        if group.version > self.group.version:
            self.group = group
            self.lanes = {node: self.lanes.get(node) or Lane() for node in group.standbys}
            self._version_ticket = self._tickets = self._tickets + 1

    def take_ticket(self, now: float) -> int:
        """Return a ticket for everything that has been written so far."""
        self._tickets += 1
        self._waiting_since[1:] = [now]
        return self._tickets

    def is_confirmed(self, ticket: int) -> bool:
        """Return whether the writes from before `ticket` are as safe as the group promises."""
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
            alone_s = HISTORY_CHECK_S if self.group.settings.history.keep_s else math.inf
            return self._began_at + (CHECK_S if self.lanes else alone_s)
        is_busy = self.latest is not None and not self.is_confirmed(self.latest.tickets)
        free_at = self._began_at + OVERLAP_AFTER_S if is_busy else -math.inf
        return max(now + self._budget.wait_s(now), free_at, self._gathered_at())

    def _gathered_at(self) -> float:
        match self._waiting_since:
            case [first, last]:
                return min(first + GATHER_S, last + GATHER_GAP_S)
            case _:
                return -math.inf

    def begin_round(self, now: float) -> int:
        """Return the last ticket that the round covers. Call it before looking at the data."""
        self._began_at, self._waiting_since = now, []
        self._budget.charge(now)
        return self._tickets

    def end_round(self, ended: Round) -> None:
        """Record a round whose snapshot is on disk."""
        previous, self.latest = self.latest, ended
        if previous is None or previous.snapshot != ended.snapshot:
            self.needs_snapshot = False
            for lane in self.lanes.values():
                lane.lacks_since_ms = lane.lacks_since_ms or (previous or ended).data_at_ms

    def is_latest(self, snapshot: SnapshotId) -> bool:
        """Return whether the latest round has ended with `snapshot`."""
        return self.latest is not None and self.latest.snapshot == snapshot

    def supersede(self, snapshot: SnapshotId) -> None:
        """Make sure that there will be a later snapshot than this one, even if nothing changes."""
        self.needs_snapshot = self.needs_snapshot or self.is_latest(snapshot)

    def next_offer_at(self, node: NodeId) -> float:
        """Return when the latest round should be offered to `node`."""
        lane, latest = self.lanes[node], self.latest
        if latest is None or self.is_outdated:
            return math.inf
        is_current = lane.acknowledged is not None and lane.acknowledged[:2] == latest[:2] and not lane.failures
        return lane.heard_at + HEARTBEAT_S if is_current else lane.retry_at

    def begin_offer(self, node: NodeId, record: CopyRecord) -> Offer:
        """Return the offer of the latest round."""
        assert self.latest is not None, "there is no round to offer"
        self.lanes[node].sending = self.latest
        return self.offer_of(self.latest, record)

    def offer_of(self, offered: Round, record: CopyRecord) -> Offer:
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
        lane.holdings, lane.heard_at, lane.verified_at_ms = inventory.snapshots, now, inventory.verified_at_ms
        lane.requested = ()
        if inventory.newest is None or inventory.newest < offered.snapshot:
            lane.requested = (offered.snapshot,)
            return True
        if inventory.newest > offered.snapshot:
            self.is_outdated = True
            self.on_failure(node, "it has later data than the owner", now)
        elif offered.snapshot not in inventory.snapshots:
            # The damaged snapshot stays until another is complete, and two must not have the same identity.
            self.supersede(offered.snapshot)
            self.on_failure(node, "its copy is damaged, and is being replaced", now)
        else:
            lane.acknowledged, lane.sending, lane.failures, lane.failure = offered, None, 0, ""
            lane.lacks_since_ms = None if self.is_latest(offered.snapshot) else offered.data_at_ms
        return False

    def on_failure(self, node: NodeId, reason: str, now: float) -> None:
        """Record that an offer has failed."""
        lane = self.lanes[node]
        lane.retry_at = now + min(RETRY_MAX_S, RETRY_MIN_S * 2 ** min(lane.failures, 10))
        lane.sending, lane.failures, lane.failure = None, lane.failures + 1, reason

    def holdings(self, *, only_following: bool = False) -> dict[NodeId, tuple[SnapshotId, ...]]:
        """Return the snapshots that each standby has, or may have."""
        lanes = ((node, lane) for node, lane in self.lanes.items() if not (only_following and lane.failures))
        return {node: (*lane.holdings, *lane.requested) for node, lane in lanes}

    def in_use(self) -> tuple[SnapshotId, ...]:
        """Return the snapshots that are being sent or compared, or are about to be."""
        rounds = (self.latest, *(lane.sending for lane in self.lanes.values()))
        compared = (lane.comparing for lane in self.lanes.values())
        return tuple(sorted({*(one.snapshot for one in rounds if one is not None), *filter(None, compared)}))

    def silence_s(self, now: float) -> float:
        """Return for how long no standby has accepted anything."""
        return now - max((self._created_at, *(lane.heard_at for lane in self.lanes.values())))

    def report(self, own: CopyReport, now_ms: WallMs) -> CopyReport:
        """Add what only the owner knows to its report."""
        if self.is_outdated:
            return replace(own, fault=CopyFault.MISSING, problem="a standby has later data than its pool")
        lanes = self.lanes.items()
        return replace(
            own,
            following=tuple(node for node, lane in lanes if lane.acknowledged is not None and not lane.failures),
            failures={node: lane.failure for node, lane in lanes if lane.failure},
            behind_since_ms={
                node: lane.lacks_since_ms
                for node, lane in lanes
                if lane.lacks_since_ms is not None and now_ms - lane.lacks_since_ms > BEHIND_MS
            },
            is_confirmed=own.version == self.group.version
            and any(self.has_reached(self._version_ticket, node) for node in self.group.synchronous),
        )
