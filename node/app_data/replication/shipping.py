"""Decide when the owner takes and sends snapshots, and which writes they confirm. No I/O; shared with the simulator.

A caller that needs its writes confirmed takes a *ticket*. A *round* begins later, and ends with a snapshot that has all
writes from before it: a new one, or the last if nothing has changed. The round's tickets are confirmed when a
synchronous standby responds to an offer of that snapshot. Even an unchanged one is offered again, because the response
also proves that no other owner has been elected. One response is enough for that, so the standby that last responded
first is asked at once, and the others only if it is late. None is asked if one's `lease` proves the same.

A standby need not store every snapshot: most reach only its `journal`, as increments. The others are *milestones*. A
standby stores the last milestone before it gets later increments. So the members that keep up have the same snapshots,
as parents and in their history. A snapshot is a milestone if it is large, if no response waits for it, if a caller
needs it stored, if the owner's history keeps it, or if the journals have become old or long.
"""

import math
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.failover_records import FailoverGroup, FailoverPhase
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.messages import Increment, Inventory, Offer, Standing, standing_of
from node.app_data.replication.pace import Pace
from orca.backoff import Backoff
from orca.model.failover import CopyFault, CopyReport, SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.token_bucket import TokenBucket

HISTORY_CHECK_S: Final = 10.0
"""The least time between looks for writes without a standby, when snapshots only serve the history."""
HEARTBEAT_S: Final = 15.0
"""The time between offers while nothing changes."""
SNAPSHOTS_PER_S: Final = 25.0
"""The sustained limit, so that a flood of requests cannot saturate the disk. They share the rounds instead."""
JOURNAL_S: Final = 1.5
JOURNAL_BYTES: Final = 4 * 2**20
"""The age and the size of the increments at which the latest snapshot becomes a milestone.

Nobody has applied an increment yet, so this limits what a takeover has to replay, and what depends on that working.
"""
OVERLAP_AFTER_S: Final = 1.0
"""How long new tickets wait for the previous round to be confirmed."""
ASK_OTHERS_AFTER_S: Final = 0.05
"""How long one standby has to confirm an unchanged snapshot, before the others are asked too."""
RENEW_AFTER_S: Final = 0.5
"""The age at which a lease that is in use is renewed, so that no response has to wait for that."""
GATHER_GAP_S: Final = 0.04
GATHER_S: Final = 0.3
"""While several tickets wait, a round waits for more until there is such a gap between them, or for this long.

A snapshot delays the app's own syncs, so an app that has a queue of requests finishes it sooner with fewer rounds.
"""
RETRY: Final = Backoff(first_s=0.1, max_s=2.0)
HOPELESS_AFTER_FAILURES: Final = 3
"""After so many failures in a row, data that reaches a standby no longer counts as progress."""
BEHIND_MS: Final = 5_000
STILL_S: Final = 5.0
"""An offer stands still after this time without progress."""
ROUND_LATE_S: Final = 2.0
OFFER_LATE_S: Final = 3.0
"""With little data, a round and an offer are late after these times (`pace`). Clients wait for both."""
DISK_BYTES_PER_S: Final = 512 * 2**10
"""A round may take longer while the disk moves this much. Then it is busy with the project's own data.

That may be gigabytes, as for a dump or a backup. A takeover would not help, because the work would move too.
"""
STREAM_BYTES_PER_S: Final = 64 * 2**10
"""The same for an offer. A stream is small for what it costs a standby if it creates or deletes many files."""
SLOW: Final = "it takes seconds to confirm each write"


class Round(NamedTuple):
    """`snapshot` has everything that was written before `data_at_ms`, and before ticket number `tickets` was taken.

    It has nothing from after `taken_at_ms`, which is None unless it belongs in a history.
    """

    tickets: int
    snapshot: SnapshotId
    data_at_ms: WallMs
    taken_at_ms: WallMs | None = None


@dataclass(kw_only=True)
class Lane:
    """The owner's knowledge of one standby."""

    holdings: tuple[SnapshotId, ...] = ()
    requested: tuple[SnapshotId, ...] = ()
    """The snapshot whose data it has asked for. It may have stored that without its response arriving."""
    acknowledged: Round | None = None
    stored: Round | None = None
    """The last acknowledged round whose snapshot it has stored, and not only in its journal."""
    sending: Round | None = None
    may_journal: bool = False
    """Whether the journal is enough for the round that is being sent."""
    is_journal_open: bool = False
    has_applied_increment: bool = False
    """Whether it has stored this owner's last stream on top of a parent, which shows that a replay would work."""
    comparing: SnapshotId | None = None
    offered_at: float = -math.inf
    lease_until: float = -math.inf
    needs_renewal: bool = False
    heard_at: float = -math.inf
    progress_at: float = -math.inf
    """When it last took a part of a stream."""
    is_delivered: bool = False
    """Whether it has taken the whole stream of the last offer. Its own node notices if storing that hangs."""
    retry_at: float = -math.inf
    failures: int = 0
    failure: str = ""
    lacks_since_ms: WallMs | None = None
    """When the live data was last known to equal the standby's; None while it has the latest snapshot."""
    verified_at_ms: WallMs | None = None
    pace: Pace = field(default_factory=lambda: Pace(OFFER_LATE_S, STREAM_BYTES_PER_S))
    has_sent_data: bool = False
    """Whether the last offer had increments or a stream."""

    @property
    def has_journal(self) -> bool:
        """Whether it may confirm writes from its journal."""
        return self.is_journal_open and self.has_applied_increment

    def is_stuck(self, now: float) -> bool:
        """Return whether its offers fail, stand still or are slow. A retry proves itself by succeeding or going on."""
        if self.pace.is_slow(now):
            return True
        if self.sending is None or now - self.offered_at < STILL_S:
            return self.failures > 0
        return not self.is_delivered and now - self.progress_at >= STILL_S

    def on_data_sent(self, size_bytes: int) -> None:
        """Record that the present offer has taken some data to it."""
        self.has_sent_data = True
        self.pace.on_data(size_bytes)

    def acknowledge(self, offered: Round, lease_s: float) -> None:
        """Record that it has the snapshot of the last offer, and the lease that it has granted with its response."""
        # The previous lease may have covered later rounds while the offer was on its way.
        known = self.acknowledged
        if known is None or known.snapshot != offered.snapshot or known.tickets <= offered.tickets:
            self.acknowledged = offered
        self.lease_until = self.offered_at + lease_s  # the response may have been delayed for any time

    def on_stream_answered(self, parent: SnapshotId | None) -> None:
        """Record that `Shipping.on_inventory` has had the response to a stream, which built on `parent`."""
        self.has_applied_increment = parent is not None and not self.failures

    def has_stored(self, wanted: Round) -> bool:
        """Return whether it has stored the snapshot of a round, or a later one."""
        return self.stored is not None and self.stored.snapshot >= wanted.snapshot


class Shipping:
    """The owner's tickets, rounds and lanes, for as long as it may send. Pass it each stored version of the group."""

    def __init__(self, record: MemberRecord, now: float) -> None:
        self.group = record.group
        # Holdings are stored only with a new snapshot, so the record may not show that a standby has its first one.
        assumed = record.snapshots[-1:]
        self.lanes = {node: Lane(holdings=record.holdings.get(node) or assumed) for node in record.group.standbys}
        self.latest: Round | None = None
        self.milestone: Round | None = None
        self._increments: list[Increment] = []
        """The increments from the milestone to the latest snapshot."""
        self._increments_since = math.inf
        # The history lacks a snapshot that was found after a crash.
        is_in_history = not record.history.entries or record.history.entry_of(record.newest) is not None
        self.needs_snapshot = record.newest is None or record.newest.epoch != record.group.epoch or not is_in_history
        """Whether the next round takes a snapshot even if nothing has changed."""
        self.wants_increment = False
        """Whether the round that has begun should end with an increment."""
        self.is_outdated = False
        """Whether a standby has a later snapshot than this node, whose disk must have been restored."""
        self._tickets = 1
        self._version_ticket = 1
        """The ticket for all that was written before the present version of the group."""
        self._storing_ticket = 1
        """The last ticket whose snapshot must be stored."""
        self._asking_ticket = 1
        """The last ticket for which a lease is not enough."""
        self._has_changed = True
        """Whether the last round took a snapshot."""
        self._fastest: NodeId | None = None
        """The standby whose response last confirmed tickets."""
        self._began_at = -math.inf
        self._pace = Pace(ROUND_LATE_S, DISK_BYTES_PER_S)
        """That of the rounds."""
        self._moved_bytes: int | None = None
        self._created_at = now
        self._waiting_since: list[float] = []
        """When the first and the last ticket since the last round began were taken."""
        self._budget = TokenBucket(SNAPSHOTS_PER_S, 2 * SNAPSHOTS_PER_S, now)

    def adopt(self, group: FailoverGroup) -> None:
        """Count the standbys of `group` from now on, and find out when one has all that came before."""
        if group.version > self.group.version:
            self.group = group
            self.lanes = {node: self.lanes.get(node) or Lane() for node in group.standbys}
            self._tickets += 1
            self._version_ticket = self._tickets
            self._storing_ticket = self._tickets
            self._asking_ticket = self._tickets

    def take_ticket(self, now: float, *, may_journal: bool = False, may_use_lease: bool = False) -> int:
        """Return a ticket for all that has been written so far. Unless it `may_journal`, its snapshot gets stored."""
        self._tickets += 1
        if not may_journal:
            self._storing_ticket = self._tickets
        if not (may_journal and may_use_lease):
            self._asking_ticket = self._tickets
        self._waiting_since = [*self._waiting_since[:1], now]
        return self._tickets

    def is_confirmed(self, ticket: int) -> bool:
        """Return whether the writes from before `ticket` are as safe as the group promises.

        That takes a standby's response to a round that began after the ticket, or its lease. An earlier response alone,
        even for the same snapshot, would let an owner go on confirming after it was replaced. An asynchronous owner
        confirms alone, so its group is not protected, and no standby takes over by itself.
        """
        if self.group.is_asynchronous:
            return self.latest is not None and self.latest.tickets >= ticket and not self.is_outdated
        return any(self.has_reached(ticket, node) for node in self.group.synchronous)

    def has_reached(self, ticket: int, node: NodeId) -> bool:
        """Return whether the standby on `node` has the writes from before `ticket`."""
        lane = self.lanes.get(node)
        return lane is not None and lane.acknowledged is not None and lane.acknowledged.tickets >= ticket

    def progress_at(self, now: float) -> float:
        """Return when data last moved towards a standby that can confirm writes.

        That includes the time which this node's disk or the standby's may need for a large snapshot.
        """
        lanes = [self.lanes[node] for node in self.group.synchronous if node in self.lanes]
        hopeful = [lane for lane in lanes if lane.failures < HOPELESS_AFTER_FAILURES]
        if not hopeful:
            return -math.inf
        if self._pace.is_busy(now) or any(lane.is_delivered and lane.pace.is_busy(now) for lane in hopeful):
            return now
        return max(lane.progress_at for lane in hopeful)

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
        """Return the time between looks for writes that no response waits for."""
        settings = self.group.settings
        if self.lanes:
            return settings.snapshot_every_s
        return max(HISTORY_CHECK_S, settings.snapshot_every_s) if settings.history.keep_s else math.inf

    def _gathered_at(self) -> float:
        match self._waiting_since:
            case [first, last] if self._has_changed:
                return min(first + GATHER_S, last + GATHER_GAP_S)
            case _:
                return -math.inf

    def begin_round(self, now: float) -> int:
        """Return the last ticket that the round covers.

        Call it before looking at the data. A ticket that is taken later may be for a write that the snapshot misses.
        """
        covered = 0 if self.latest is None else self.latest.tickets
        is_only_for_responses = self.has_new_tickets and self._storing_ticket <= covered
        has_journal = any(lane.has_journal for lane in self.lanes.values())
        self.wants_increment = is_only_for_responses and has_journal and not self.needs_snapshot
        self._began_at = now
        self._pace.begin(now)
        self._waiting_since = []
        return self._tickets

    def on_disk_activity(self, moved_bytes: int) -> None:
        """Record how much the pool's disk has read and written in all. Call it regularly."""
        if self._moved_bytes is not None:
            self._pace.on_data(max(0, moved_bytes - self._moved_bytes))
        self._moved_bytes = moved_bytes

    def on_round_failed(self) -> None:
        """Record that the round has ended without a snapshot."""
        self._pace.abandon()

    def end_round(
        self, ended: Round, now: float, increment: Increment | None = None, *, keeps_previous: bool = False
    ) -> None:
        """Record a round whose snapshot is on disk. `keeps_previous` says that the history keeps the one before it."""
        previous = self.latest
        self.latest = ended
        self._has_changed = previous is None or previous.snapshot != ended.snapshot
        self._pace.end(now, has_written=self._has_changed)
        if not self._has_changed:
            if not self.wants_increment:
                self._set_milestone(ended)
            for lane in self.lanes.values():
                if self._is_covered_by_lease(lane, ended):
                    lane.acknowledged = ended
                    lane.needs_renewal = self._began_at >= lane.offered_at + RENEW_AFTER_S
            return

        self._budget.charge(self._began_at)
        for lane in self.lanes.values():
            lane.lacks_since_ms = lane.lacks_since_ms or (previous or ended).data_at_ms

        if increment is None or previous is None or increment.parent != previous.snapshot:
            self.needs_snapshot = False
            self._set_milestone(ended)
            return
        size_bytes = sum(len(earlier.stream) for earlier in self._increments) + len(increment.stream)
        if keeps_previous or size_bytes > JOURNAL_BYTES:
            self._set_milestone(previous)
        self._increments.append(increment)
        self._increments_since = min(self._increments_since, self._began_at)

    def _is_covered_by_lease(self, lane: Lane, ended: Round) -> bool:
        """Return whether a round has new tickets, for which a standby's lease can take the place of its response."""
        acknowledged = lane.acknowledged
        if acknowledged is None or acknowledged.snapshot != ended.snapshot:
            return False
        if not self._asking_ticket <= acknowledged.tickets < ended.tickets:
            return False

        # The tickets were taken before the round began, so it does not matter whether the lease has run out since.
        # The election of a switchover does not wait for leases.
        return self._began_at < lane.lease_until and self.group.phase is FailoverPhase.SERVING

    def next_milestone_at(self) -> float:
        """Return when `make_milestone` is due."""
        return self._increments_since + JOURNAL_S

    def make_milestone(self) -> None:
        """Have the standbys store the latest snapshot."""
        assert self.latest is not None, "there are increments"
        self._set_milestone(self.latest)

    def _set_milestone(self, milestone: Round) -> None:
        self.milestone = milestone
        self._increments = []
        self._increments_since = math.inf

    def is_latest(self, snapshot: SnapshotId) -> bool:
        """Return whether the latest round has ended with `snapshot`."""
        return self.latest is not None and self.latest.snapshot == snapshot

    def is_offered(self, snapshot: SnapshotId) -> bool:
        """Return whether a standby may still be offered `snapshot`."""
        return self.is_latest(snapshot) or (self.milestone is not None and self.milestone.snapshot == snapshot)

    def supersede(self, snapshot: SnapshotId) -> None:
        """Make sure that a later snapshot is offered instead of this one, even if nothing changes."""
        if self.is_offered(snapshot):
            self.needs_snapshot = True

    def next_offer_at(self, node: NodeId) -> float:
        """Return when `node` should get its next offer."""
        lane = self.lanes[node]
        latest = self.latest
        if latest is None or self.milestone is None or self.is_outdated:
            return math.inf
        if lane.acknowledged is None or lane.failures or not lane.has_stored(self.milestone):
            return lane.retry_at
        if lane.acknowledged.snapshot != latest.snapshot or lane.needs_renewal:
            return lane.retry_at

        heartbeat_at = lane.heard_at + HEARTBEAT_S
        if lane.acknowledged.tickets == latest.tickets:
            return heartbeat_at
        if lane.acknowledged.tickets < self._storing_ticket:
            return lane.retry_at  # that caller may be waiting for this very standby

        # Only responses are waiting, and the standby has their data.
        if self.is_confirmed(latest.tickets):
            return heartbeat_at
        return lane.retry_at if node == self._fastest else self._began_at + ASK_OTHERS_AFTER_S

    def begin_offer(self, node: NodeId, record: MemberRecord, now: float) -> Offer:
        """Return the offer of the latest round, or of the milestone if the standby has to store that first."""
        latest = self.latest
        milestone = self.milestone
        assert latest is not None, "there is no round to offer"
        assert milestone is not None, "the first round is a milestone"
        lane = self.lanes[node]
        lane.offered_at = now
        if lane.comparing is None:  # a comparison reads all the data, which keeps any disk busy
            lane.pace.begin(now)
        lane.has_sent_data = False
        lane.is_delivered = False
        lane.needs_renewal = False
        lane.sending = latest
        lane.may_journal = lane.has_journal and lane.has_stored(milestone)

        if not lane.may_journal:
            if lane.has_journal and milestone.snapshot != latest.snapshot:
                lane.sending = milestone
            return self.offer_of(lane.sending, record)

        assert lane.acknowledged is not None, "it has stored the milestone"
        position = lane.acknowledged.snapshot
        increments = tuple(increment for increment in self._increments if increment.snapshot > position)
        for increment in increments:
            lane.on_data_sent(len(increment.stream))
        return replace(self.offer_of(latest, record), may_journal=True, increments=increments)

    def offer_of(self, offered: Round, record: MemberRecord) -> Offer:
        """Return the message that describes a round."""
        entry = record.history.entry_of(offered.snapshot)
        return Offer(
            project=self.group.project,
            group=self.group.id,
            epoch=self.group.epoch,
            mount=self.group.mount,
            snapshot=offered.snapshot,
            data_at_ms=offered.data_at_ms,
            holdings={**self.holdings(), record.node: record.snapshots},
            in_use=self.in_use(),
            taken_at_ms=offered.taken_at_ms if entry is None else entry.at_ms,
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
        lane.is_journal_open = inventory.is_journal_open
        lane.requested = ()
        lane.lease_until = -math.inf

        standing = standing_of(inventory, offered.snapshot, may_journal=lane.may_journal)
        if standing is Standing.BEHIND:
            lane.requested = (offered.snapshot,)
            return True

        if standing is Standing.AHEAD:
            # If this node went on, its snapshots would soon pass the standby's and replace confirmed writes.
            self.is_outdated = True
            self.on_failure(node, "it has later data than the owner", now)
        elif standing is Standing.DAMAGED:
            # The damaged snapshot stays until another is complete, and two must not have the same identity.
            self.supersede(offered.snapshot)
            self.on_failure(node, "its copy is damaged, and is being replaced", now)
        else:
            if node in self.group.synchronous and not self.is_confirmed(offered.tickets):
                self._fastest = node
            lane.acknowledge(offered, inventory.lease_s)
            lane.pace.end(now, has_written=lane.has_sent_data)
            if standing is Standing.STORED:
                lane.stored = offered
            lane.sending = None
            lane.failures = 0
            lane.failure = ""
            lane.lacks_since_ms = None if self.is_latest(offered.snapshot) else offered.data_at_ms
        return False

    def on_failure(self, node: NodeId, reason: str, now: float) -> None:
        """Record that an offer has failed."""
        lane = self.lanes[node]
        lane.retry_at = now + RETRY.delay_s(lane.failures)
        lane.sending = None
        lane.pace.abandon()
        lane.lease_until = -math.inf
        lane.has_applied_increment = False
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
        snapshots = {offered.snapshot for offered in (self.latest, self.milestone) if offered is not None}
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

    def is_stuck(self, now: float) -> bool:
        """Return whether no write could reach a standby in time, because of the rounds or of every lane."""
        return self._pace.is_slow(now) or (bool(self.lanes) and all(lane.is_stuck(now) for lane in self.lanes.values()))

    def report(self, own: CopyReport, now: float, now_ms: WallMs) -> CopyReport:
        """Add what only the owner knows to its report."""
        if self.is_outdated:
            return replace(own, fault=CopyFault.MISSING, problem="a standby has later data than its pool")

        lanes = self.lanes.items()
        has_version_arrived = any(self.has_reached(self._version_ticket, node) for node in self.group.synchronous)
        is_slow = self._pace.is_slow(now)
        # An owner that is slow itself would find every standby slow.
        failures = {node: SLOW for node, lane in lanes if lane.pace.is_slow(now) and not is_slow}
        failures |= {node: lane.failure for node, lane in lanes if lane.failures}
        return replace(
            own,
            is_slow=is_slow,
            is_stuck=self.is_stuck(now),
            following=tuple(node for node, lane in lanes if lane.acknowledged is not None and node not in failures),
            failures=failures,
            behind_since_ms={
                node: lane.lacks_since_ms
                for node, lane in lanes
                if lane.lacks_since_ms is not None and now_ms - lane.lacks_since_ms > BEHIND_MS
            },
            is_confirmed=own.version == self.group.version and has_version_arrived,
        )
