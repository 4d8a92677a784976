"""The standby's side of an offer, and its journal."""

import math
from typing import Final

from node.app_data.replication import record_changes
from node.app_data.replication.journal import Journal
from node.app_data.replication.lease import GrantedLease
from node.app_data.replication.messages import Inventory, Offer
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId
from simulations.failover.ledger import Ledger
from simulations.failover.machine import Machine
from simulations.failover.pool import MemberDirectory, Writes, applied

INTERRUPTED: Final = "the stream was interrupted"


class Receiver:
    """Stores what arrives for `directory`. Only the latest offer goes on after its first step."""

    def __init__(self, machine: Machine, directory: MemberDirectory, ledger: Ledger) -> None:
        self._ledger = ledger
        self._machine = machine
        self._directory = directory
        self._current: Offer | None = None
        self._offered_at = -math.inf
        self._is_appending = False
        self.lease = GrantedLease(machine.plane.world.now)
        self.journal = Journal(directory.journal, is_synced=False)

    def interrupt(self) -> None:
        """Abandon the snapshot that is arriving. A sync cannot be interrupted."""
        self.sync()
        self._current = None

    def on_offer(self, sender: NodeId, offer: Offer) -> None:
        """Write an offer's increments to the journal. `sync` and `respond` follow, unless the host fails before."""
        directory = self._directory
        record = directory.record
        if record_changes.rejection_of(record, sender, offer):
            return
        self.interrupt()
        self._current = offer
        self._offered_at = self._machine.plane.world.now
        record = record_changes.with_offered(record, offer)
        if record is not directory.record:
            directory.store(record)

        if self.journal.is_open(record, has_room=True):
            added = self.journal.continuation(record, offer)
            if added:
                self.journal = Journal((*self.journal.pending(record), *added), is_synced=False)
                directory.journal = self.journal.increments
                self._is_appending = True

    def sync(self) -> None:
        """Write the increments of the last offer to disk."""
        if self._is_appending:
            self._is_appending = False
            self._directory.synced_journal = self._directory.journal
            self.journal = self.journal._replace(is_synced=True)

    def respond(self, sender: NodeId, offer: Offer) -> Inventory | str:
        """Return the response to an offer."""
        record = self._directory.record
        rejection = record_changes.rejection_of(record, sender, offer)
        if rejection or offer is not self._current:
            return rejection or INTERRUPTED
        return self.lease.renew(self.journal.inventory(record, has_room=True), self._machine.plane.world.now)

    def on_data(self, sender: NodeId, offer: Offer, parent: SnapshotId | None, changed: Writes) -> None:
        """Store the snapshot that differs from `parent` in `changed`."""
        directory = self._directory
        if offer is not self._current or record_changes.rejection_of(directory.record, sender, offer):
            return
        if parent is not None and parent not in directory.snapshots:
            self._current = None
            return
        directory.snapshots[offer.snapshot] = changed ^ (0 if parent is None else directory.snapshots[parent])
        base = directory.snapshots.get(offer.equal_patches[0].parent) if offer.equal_patches else None
        if base is not None and applied(offer.equal_patches, base) != directory.snapshots[offer.snapshot]:
            self._ledger.on_wrong_patch(self._machine.node, offer.snapshot)
        directory.store(record_changes.with_received(directory.record, offer, seal=1))

    def tick(self) -> None:
        """Replay one snapshot, if that is due."""
        silence_s = self._machine.plane.world.now - self._offered_at
        if not self._is_appending and self.journal.is_replay_due(self._directory.record, silence_s):
            self._current = None  # the driver replays only between offers
            self._replay_next()

    def _replay_next(self) -> None:
        directory = self._directory
        increments = self.journal.next_replay(directory.record)
        parent = increments[0].parent
        is_next = directory.record.newest is not None and increments[0].follows(directory.record.newest)
        if self._machine.suffers("failing_replay") or not is_next or parent not in directory.snapshots:
            self.journal = self.journal._replace(failure="it cannot be applied")
            return
        directory.snapshots[increments[-1].snapshot] = applied(increments, directory.snapshots[parent])
        directory.store(record_changes.with_replayed(directory.record, increments[-1], seal=1))
