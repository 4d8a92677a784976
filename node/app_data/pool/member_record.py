"""What a member stores about its copy, and the rules by which that changes. No I/O; shared with the simulator."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from consensus.state.failover_records import FailoverGroup, FailoverPhase
from node.app_data.history.retention import History, Pin
from node.app_data.replication.messages import Inventory, Offer
from orca.model.failover import NO_SNAPSHOT, CopyFault, CopyReport, SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs

Holdings = Mapping[NodeId, tuple[SnapshotId, ...]]


class Restored(NamedTuple):
    """The live data was last made from the earlier snapshot `source`, when `after` was the newest."""

    source: SnapshotId
    after: SnapshotId


class CopyRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The copy on `node`. Every change is on disk before anything that depends on it is said or done.

    `snapshots` are complete and synced, oldest first. The newest has all that was written before `data_at_ms`, and has
    been tampered with if its last transaction is no longer `seal`. `has_live` means that the writable subvolume has the
    group's current data. `holdings` are the other members' snapshots, as far as is known. `damage` says why none of its
    own can be trusted. `switched_change` is the last change of volumes whose files are in their new place.
    `originals` are the volumes whose usual places still have the files that were copied into the pool.
    `history` has the snapshots that are kept for a restore.
    """

    node: NodeId
    group: FailoverGroup
    snapshots: tuple[SnapshotId, ...] = ()
    data_at_ms: WallMs | None = None
    seal: int = 0
    has_live: bool = False
    holdings: dict[NodeId, tuple[SnapshotId, ...]] = {}
    damage: str = ""
    verified_at_ms: WallMs | None = None
    switched_change: str = ""
    originals: tuple[str, ...] = ()
    history: History = History()
    restored: Restored | None = None

    @property
    def is_owner(self) -> bool:
        """Whether the group names this node as its owner."""
        return self.group.owner == self.node

    @property
    def newest(self) -> SnapshotId | None:
        """The latest snapshot."""
        return self.snapshots[-1] if self.snapshots else None

    @property
    def position(self) -> SnapshotId | None:
        """What this copy could take over from; None if it has nothing intact."""
        if self.has_live:
            return self.newest or NO_SNAPSHOT
        return None if self.damage else self.newest

    def adopted(self, group: FailoverGroup) -> "CopyRecord":
        """Return the record under a later version of the group. What the group's data has left behind drops out."""
        if group.version <= self.group.version:
            return self
        snapshots = tuple(filter(group.descends_from, self.snapshots))
        return replace(
            self,
            group=group,
            snapshots=snapshots,
            history=self.history.only(set(snapshots)),
            seal=self.seal if self.newest is not None and group.descends_from(self.newest) else 0,
            has_live=self.has_live and group.owner == self.node,
            holdings={node: held for node, held in self.holdings.items() if node in group.members},
        )

    def live_source(self, mount: str) -> SnapshotId | None:
        """Return what a new owner makes its live data from: a snapshot or `NO_SNAPSHOT`. None if it cannot."""
        group = self.group
        if not self.is_owner or self.has_live or group.mount not in {"", mount}:
            return None
        if group.ancestors:
            return self.newest if self.position == group.ancestors[-1] else None
        return None if group.volumes or self.snapshots else NO_SNAPSHOT

    def may_serve(self, mount: str) -> bool:
        """Return whether replicas may use the live data while the pool is mounted as `mount`.

        A node can take over only with a snapshot that this one has sent under a stored version that names it. So an
        owner that is alone starts after a reboot without an election, which would need a quorum.
        """
        return self.has_live and (self.group.mount == mount or (self.group.is_alone and bool(self.group.volumes)))

    def may_send(self, mount: str) -> bool:
        """Return whether this node may take snapshots and confirm writes."""
        return self.has_live and self.group.mount == mount and self.group.phase is not FailoverPhase.ELECTING

    def next_snapshot(self) -> SnapshotId:
        """Return the name of the owner's next snapshot."""
        newest = self.newest or NO_SNAPSHOT
        return SnapshotId(self.group.epoch, newest.number + 1 if newest.epoch == self.group.epoch else 1)

    def parent_for(self, holdings: tuple[SnapshotId, ...]) -> SnapshotId | None:
        """Return what to send a standby the changes against. After a restore, its source is closer than later ones."""
        parent = common_parent(self.snapshots, holdings)
        if self.restored is not None and parent is not None and parent <= self.restored.after:
            source = self.restored.source
            return source if source in holdings and source in self.snapshots else parent
        return parent

    def refusal(self, sender: NodeId, offer: Offer) -> str:
        """Return why a standby does not accept `offer`; empty if it does."""
        group = self.group
        if (offer.group, offer.epoch, sender) != (group.id, group.epoch, group.owner) or self.is_owner:
            return "it follows another owner"
        return "it is electing an owner" if group.phase is FailoverPhase.ELECTING else ""

    def inventory(self) -> Inventory:
        """Return the response to an offer that is accepted."""
        snapshots = () if self.damage else self.snapshots
        return Inventory(snapshots=snapshots, newest=self.newest, verified_at_ms=self.verified_at_ms)

    def with_taken(
        self,
        snapshot: SnapshotId,
        data_at_ms: WallMs,
        holdings: Holdings,
        in_use: Iterable[SnapshotId],
        taken_at_ms: WallMs | None = None,
    ) -> "CopyRecord":
        """Return the owner's record with a new snapshot, which has nothing from after `taken_at_ms`."""
        added = replace(self, snapshots=(*self.snapshots, snapshot), data_at_ms=data_at_ms, seal=0)
        return replace(added, history=self._extended(self.history, snapshot, taken_at_ms)).thinned(holdings, in_use)

    def with_received(self, offer: Offer, seal: int) -> "CopyRecord":
        """Return a standby's record with a new snapshot. That replaces a damaged copy, because it was sent whole.

        It keeps whatever the owner has too. If the response is lost, the owner does not keep the new one as a parent.
        """
        intact = self.inventory().snapshots
        added = replace(
            self,
            snapshots=(*intact, offer.snapshot),
            data_at_ms=offer.data_at_ms,
            seal=seal,
            damage="",
            history=self._extended(self.history.only(set(intact)), offer.snapshot, offer.taken_at_ms, offer.pins),
            verified_at_ms=(self.verified_at_ms if intact else None) or offer.data_at_ms,
        )
        return added.thinned(offer.holdings, (*offer.in_use, *offer.holdings.get(self.group.owner, ())))

    def _extended(
        self, history: History, snapshot: SnapshotId, taken_at_ms: WallMs | None, pins: Iterable[Pin] = ()
    ) -> History:
        if taken_at_ms is None:
            return history
        history = history.with_entry(snapshot, taken_at_ms).with_pins(pins)
        # Nothing expires by a snapshot's time. One wrong clock on the owner would erase the history of every member.
        return history.compacted(self.group.settings.history.keep_s)

    def with_current(self, snapshot: SnapshotId | None, until_ms: WallMs | None) -> "CopyRecord":
        """Return the record with the knowledge that `snapshot` still had everything at `until_ms`."""
        return replace(self, history=self.history.with_current(snapshot, until_ms))

    def with_history(self, history: History, in_use: Collection[SnapshotId]) -> "CopyRecord":
        """Return the record with a part of its history. What that has lost is deleted, unless something needs it."""
        dropped = set(self.history.snapshots).difference(history.snapshots, in_use)
        others = (snapshot for snapshot in self.snapshots if snapshot not in dropped)
        return replace(self, history=history).thinned(self.holdings, others)

    def thinned(self, holdings: Holdings, in_use: Iterable[SnapshotId]) -> "CopyRecord":
        """Keep the newest snapshot, the history, those in use, and the latest two that each other member has too.

        The later of the two may never have arrived there, or be left behind by a takeover.
        """
        others = {node: held for node, held in holdings.items() if node != self.node and node in self.group.members}
        kept = {self.newest, *in_use, *self.history.snapshots}
        for held in map(set, others.values()):
            kept.update([one for one in self.snapshots if one in held][-2:])
        return replace(self, snapshots=tuple(one for one in self.snapshots if one in kept), holdings=others)

    def report(self, mount: str) -> CopyReport:
        """Return what follows from the record alone."""
        fault, problem = (CopyFault.DAMAGED, self.damage) if self.damage else (CopyFault.NONE, "")
        if self.is_owner and not self.has_live and self.live_source(mount) is None:
            fault, problem = CopyFault.MISSING, "its pool does not have the current data"
        final = self.position if self.group.phase is FailoverPhase.ELECTING else None
        return CopyReport(
            group=self.group.id,
            version=self.group.version,
            mount=mount,
            has_data=self.position is not None,
            fault=fault,
            problem=problem,
            final=final,
            final_at_ms=None if final is None else self.data_at_ms,
        )


def common_parent(own: Iterable[SnapshotId], others: tuple[SnapshotId, ...]) -> SnapshotId | None:
    """Return the latest snapshot that two members both have."""
    return max(set(own).intersection(others), default=None)
