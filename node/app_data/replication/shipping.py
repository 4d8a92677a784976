"""Decide when the owner takes and sends snapshots, and which writes they confirm. No I/O; shared with the simulator.

A caller that needs its writes confirmed takes a *ticket*. A *round* begins later, and ends with a snapshot that has all
writes from before it: a new one, or the last if nothing has changed. The round's tickets are confirmed when a
synchronous standby responds to an offer of that snapshot. Even an unchanged one is offered again, because the response
also proves that no other owner has been elected. One response is enough for that, so the standby that last responded
first is asked at once, and the others only if it is late. None is asked if one's `lease` proves the same.

Where only responses wait, a round tries to end with one of the `patches` instead. That counts as a snapshot here, but
reaches a standby only through its `journal`. A standby that cannot use its journal waits for the next real snapshot.

A standby need not store every snapshot: a small one reaches only its journal too. The others are *milestones*. A
standby stores the last milestone before it gets later increments. So the members that keep up have the same snapshots,
as parents and in their history. A snapshot is a milestone if it is large, if no response waits for it, if a caller
needs it stored, if the owner's history keeps it, or if the journals have become old or long.
"""

import math
from typing import Final, NamedTuple

from msgspec.structs import replace

from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.pool.member_record import MemberRecord
from node.app_data.replication.gathering import Gathering
from node.app_data.replication.increments import Increments, PatchAttempts, following
from node.app_data.replication.lane import Lane, Round
from node.app_data.replication.messages import Increment, Inventory, Offer, Standing, standing_of
from node.app_data.replication.pace import Pace
from node.app_data.replication.wear_limit import WearLimit
from orca.model.failover.reports import CopyFault, CopyReport, SnapshotId
from orca.model.failover.settings import WriteHold
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.timing.backoff import Backoff

HISTORY_CHECK_S: Final = 10.0
"""The least time between looks for writes without a standby, when snapshots only serve the history."""
HEARTBEAT_S: Final = 15.0
"""The time between offers while nothing changes."""
PROOF_EVERY_S: Final = 60.0
"""The least time between two snapshots with which the standbys check the patches before them."""
PROOF_WAIT_S: Final = 0.05
"""How long such a snapshot waits for a ticket. The client that holds it is not writing, so a patch can equal it."""
OVERLAP_AFTER_S: Final = 1.0
"""How long new tickets wait for the previous round to be confirmed."""
ASK_OTHERS_AFTER_S: Final = 0.05
"""How long one standby has to confirm an unchanged snapshot, before the others are asked too.

The others also get increments only this often. Under many small writes, they then take a dozen with one sync.
"""
RENEW_AFTER_S: Final = 0.5
"""The age at which a lease that is in use is renewed, so that no response has to wait for that."""
RETRY: Final = Backoff(first_s=0.1, max_s=2.0)
HOPELESS_AFTER_FAILURES: Final = 3
"""After so many failures in a row, data that reaches a standby no longer counts as progress."""
BEHIND_MS: Final = 5_000
ROUND_LATE_S: Final = 2.0
"""With little data, a round is late after this time (`pace`). Clients wait for it."""
DISK_BYTES_PER_S: Final = 512 * 2**10
"""A round may take longer while the disk moves this much. Then it is busy with the project's own data.

That may be gigabytes, as for a dump or a backup. A takeover would not help, because the work would move too.
"""
SLOW: Final = "it takes seconds to confirm each write"


class RoundPlan(NamedTuple):
    """How a round describes a change: as a patch if that is wanted and possible, or else as a snapshot.

    If it `wants_proof`, it makes a last patch and then a snapshot. `equal_patches` are set if those had the same data.
    """

    wants_patch: bool = False
    wants_increment: bool = False
    wants_proof: bool = False
    equal_patches: tuple[Increment, ...] = ()


class Shipping:
    """The owner's tickets, rounds and lanes, for as long as it may send. Pass it each stored version of the group."""

    def __init__(self, record: MemberRecord, now: float) -> None:
        self.group = record.group
        # Holdings are stored only with a new snapshot, so the record may not show that a standby has its first one.
        assumed = record.snapshots[-1:]
        self.lanes = {node: Lane(holdings=record.holdings.get(node) or assumed) for node in record.group.standbys}
        self.latest: Round | None = None
        self.milestone: Round | None = None
        self._increments = Increments()
        self._equal_patches: tuple[Increment, ...] = ()
        """The patches that the standbys are to check against the milestone."""
        self._proof_due_at = -math.inf
        self._patch_attempts = PatchAttempts()
        self.may_patch = False
        """Whether the cluster and the member's record allow patches. The driver sets it before each round."""
        # The history lacks a snapshot that was found after a crash.
        is_in_history = not record.history.entries or record.history.entry_of(record.newest) is not None
        self.needs_snapshot = record.newest is None or record.newest.epoch != record.group.epoch or not is_in_history
        """Whether the next round takes a snapshot even if nothing has changed."""
        self.plan = RoundPlan()
        """What the round that has begun should do."""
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
        """Whether the last round made a patch or took a snapshot."""
        self._fastest: NodeId | None = None
        """The standby whose response last confirmed tickets."""
        self._began_at = -math.inf
        self._pace = Pace(ROUND_LATE_S, DISK_BYTES_PER_S)
        """That of the rounds."""
        self._moved_bytes: int | None = None
        self._created_at = now
        self._gathering = Gathering()
        self._wear_limit = WearLimit(now)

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
        self._gathering.on_ticket(now)
        return self._tickets

    def is_confirmed(self, ticket: int) -> bool:
        """Return whether the writes from before `ticket` are as safe as the group promises.

        That takes a standby's response to a round that began after the ticket, or its lease. An earlier response alone,
        even for the same snapshot, would let an owner go on confirming after it was replaced. An asynchronous owner
        confirms alone, so its group is not protected, and no standby takes over by itself.
        """
        if self.group.is_asynchronous:
            has_snapshot = self.latest is not None and self.latest.tickets >= ticket and not self.has_patches
            return has_snapshot and not self.is_outdated
        return any(self.has_reached(ticket, node) for node in self.group.synchronous)

    def lets_pass(self, hold: WriteHold) -> bool:
        """Return whether output under `hold` needs no ticket: it is a read's, and no standby is left.

        No standby can take over until it has the ticket of a later version, and with that all that such a read showed.
        """
        group = self.group
        is_of_this_epoch = hold.group == group.id and hold.epoch == group.epoch
        return hold.is_read and is_of_this_epoch and group.has_no_standby and not self.is_outdated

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
            proof_wait_s = PROOF_WAIT_S if self._is_proof_due(now) else 0.0
            return min(self._began_at + self._check_interval_s(), self._patches_end_at() + proof_wait_s)

        free_at = -math.inf
        is_unconfirmed = self.latest is not None and not self.is_confirmed(self.latest.tickets)
        if is_unconfirmed and not (self.has_patches and not self._can_use_patches()):
            free_at = self._began_at + OVERLAP_AFTER_S
        return max(self._wear_limit.next_round_at, free_at, self._gathering.ends_at())

    def _check_interval_s(self) -> float:
        """Return the time between looks for writes that no response waits for."""
        settings = self.group.settings
        if self.lanes:
            return settings.snapshot_every_s
        return max(HISTORY_CHECK_S, settings.snapshot_every_s) if settings.history.keep_s else math.inf

    def begin_round(self, now: float) -> int:
        """Choose the `plan`, and return the last ticket that the round covers.

        Call it before looking at the data. A ticket that is taken later may be for a write that the snapshot misses.
        """
        self.plan = self._plan(now)
        self._began_at = now
        self._pace.begin(now)
        self._gathering.on_round_begun(now)
        return self._tickets

    def _plan(self, now: float) -> RoundPlan:
        if now >= self._patches_end_at():
            return RoundPlan(wants_proof=self._is_proof_due(now))

        covered = 0 if self.latest is None else self.latest.tickets
        is_only_for_responses = self.has_new_tickets and self._storing_ticket <= covered
        has_journal = any(lane.has_journal for lane in self.lanes.values())
        if not is_only_for_responses or not has_journal or self.needs_snapshot:
            return RoundPlan(wants_proof=self._is_proof_due(now))
        return RoundPlan(wants_patch=self._can_use_patches() and self._patch_attempts.is_due(), wants_increment=True)

    def _can_use_patches(self) -> bool:
        """Return whether a patch could confirm writes."""
        if not self.may_patch or self.group.phase is not FailoverPhase.SERVING:
            return False
        return any(lane.has_journal for node, lane in self.lanes.items() if node in self.group.synchronous)

    def _patches_end_at(self) -> float:
        """Return when a snapshot has to replace the patches; never unless the latest round has ended with one."""
        if not self.has_patches:
            return math.inf
        return self._increments.due_at if self._can_use_patches() else -math.inf

    def _is_proof_due(self, now: float) -> bool:
        """Return whether to check the present patches. A standby can only if it has stored their snapshot."""
        is_provable = self.has_patches and self._increments.kept[0].snapshot.is_patch
        return is_provable and self._can_use_patches() and now >= self._proof_due_at

    @property
    def has_patches(self) -> bool:
        """Whether the latest round has ended with a patch."""
        return self.latest is not None and self.latest.snapshot.is_patch

    @property
    def awaits_standby(self) -> bool:
        """Whether the latest round is a patch whose tickets only a standby's response can confirm."""
        return self.latest is not None and self.has_patches and not self.is_confirmed(self.latest.tickets)

    def on_patches_equalled(self, closing: Increment | None, now: float) -> None:
        """Record that the round's snapshot has the very data of its patches, the last of which may be `closing`."""
        self.plan = self.plan._replace(equal_patches=(*self._increments.kept, *filter(None, [closing])))
        self._proof_due_at = now + PROOF_EVERY_S

    def on_written(self, size_bytes: int, now: float) -> None:
        """Record what the round has written to the disk."""
        self._wear_limit.on_round(size_bytes, self._began_at, now)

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
        if previous is not None and not self._has_changed:
            if not self.plan.wants_increment:
                self._set_milestone(ended)
            for lane in self.lanes.values():
                if self._is_covered_by_lease(lane, ended):
                    lane.acknowledged = ended
                    lane.needs_renewal = self._began_at >= lane.offered_at + RENEW_AFTER_S
            return

        self._patch_attempts.on_change_found(was_tried=self.plan.wants_patch, is_patch=ended.snapshot.is_patch)
        if self.group.is_asynchronous:
            self._gathering.on_writes_confirmed(now)
        for lane in self.lanes.values():
            lane.lacks_since_ms = lane.lacks_since_ms or (previous or ended).data_at_ms

        if increment is None or previous is None or not increment.follows(previous.snapshot):
            assert not ended.snapshot.is_patch, "a patch continues the latest round"
            self.needs_snapshot = False
            self._set_milestone(ended)
        else:
            self._add_increment(increment, previous, ended, keeps_previous=keeps_previous)

    def _add_increment(self, increment: Increment, previous: Round, ended: Round, *, keeps_previous: bool) -> None:
        assert self.milestone is not None, "the first round is a milestone"
        must_store_parent = keeps_previous and increment.parent != self.milestone.snapshot
        if not increment.snapshot.is_patch and (must_store_parent or not self._increments.has_room_for(increment)):
            if previous.snapshot.is_patch:  # the journals have passed the parent, so no standby would store that
                self._set_milestone(ended)
                return
            self._set_milestone(previous)
        self._increments.add(increment, self._began_at)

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

    def lease_ends_at(self) -> float:
        """Return until when a lease would confirm responses, if the live data is still that of the latest round."""
        latest = self.latest
        if latest is None or self.is_outdated or self.group.phase is not FailoverPhase.SERVING:
            return -math.inf

        ends_at = -math.inf
        for node, lane in self.lanes.items():
            acknowledged = lane.acknowledged
            has_latest = acknowledged is not None and acknowledged.snapshot == latest.snapshot
            if has_latest and node in self.group.synchronous and self.has_reached(self._version_ticket, node):
                ends_at = max(ends_at, lane.lease_until)
        return ends_at

    def next_milestone_at(self) -> float:
        """Return when `make_milestone` is due. After a patch it takes a new snapshot, and so a round."""
        return math.inf if self.has_patches else self._increments.due_at

    def make_milestone(self) -> None:
        """Have the standbys store the latest snapshot."""
        assert self.latest is not None, "there are increments"
        self._set_milestone(self.latest)

    def _set_milestone(self, milestone: Round) -> None:
        assert not milestone.snapshot.is_patch, "the owner has no snapshot of a patch to send"
        if self.milestone is None or self.milestone.snapshot != milestone.snapshot:
            self._equal_patches = self.plan.equal_patches
        self.milestone = milestone
        self._increments = Increments()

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
        # Its journal may have passed the last snapshot, and it would take an offer of that for a restored owner's.
        if self.has_patches and not lane.has_journal:
            return math.inf
        acknowledged = lane.acknowledged
        if acknowledged is None or lane.failures or not lane.has_stored(self.milestone) or lane.needs_renewal:
            return lane.retry_at
        if acknowledged.tickets < min(self._storing_ticket, latest.tickets):
            return lane.retry_at  # that caller may be waiting for this very standby

        # At most responses are waiting, for which one standby is enough.
        if acknowledged.snapshot != latest.snapshot:
            return lane.retry_at if self._fastest in {None, node} else lane.offered_at + ASK_OTHERS_AFTER_S
        if acknowledged.tickets == latest.tickets or self.is_confirmed(latest.tickets):
            return lane.heard_at + HEARTBEAT_S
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
            equal_patches = self._equal_patches if lane.sending.snapshot == milestone.snapshot else ()
            return replace(self.offer_of(lane.sending, record), equal_patches=equal_patches)

        assert lane.acknowledged is not None, "it has stored the milestone"
        increments = following(self._increments.kept, lane.acknowledged.snapshot)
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
            wrong_patch_in=record.wrong_patch_in,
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

        if standing is Standing.NEEDS_SNAPSHOT:
            lane.has_applied_increment = False
            lane.sending = None
            lane.pace.abandon()
        elif standing is Standing.AHEAD:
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
                if self._has_changed:
                    self._gathering.on_writes_confirmed(now)
            lane.acknowledge(offered, inventory.lease_s)
            lane.pace.end(now, has_written=lane.has_sent_data)
            if standing is Standing.STORED and not offered.snapshot.is_patch:
                lane.stored = offered
            lane.sending = None
            lane.failures = 0
            lane.failure = ""
            lane.lacks_since_ms = None if self.is_latest(offered.snapshot) else offered.data_at_ms
        return False

    def on_failure(self, node: NodeId, reason: str, now: float) -> None:
        """Record that an offer has failed."""
        lane = self.lanes[node]
        if node == self._fastest:
            self._fastest = None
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
            is_wear_limited=self._wear_limit.has_slowed(now),
            is_stuck=self.is_stuck(now),
            following=tuple(node for node, lane in lanes if lane.acknowledged is not None and node not in failures),
            failures=failures,
            failing=tuple(node for node, lane in lanes if lane.failures),
            behind_since_ms={
                node: lane.lacks_since_ms
                for node, lane in lanes
                if lane.lacks_since_ms is not None and now_ms - lane.lacks_since_ms > BEHIND_MS
            },
            is_confirmed=own.version == self.group.version and has_version_arrived,
        )
