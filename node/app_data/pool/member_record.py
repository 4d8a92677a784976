"""The record that a member stores about its data, and what that allows it to do. No I/O; shared with the simulator."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.records.failover import FailoverGroup, FailoverPhase
from node.app_data.pool.history_record import History
from orca.model.failover.reports import NO_SNAPSHOT, CopyFault, CopyReport, SnapshotId
from orca.model.ids import NodeId
from orca.model.units import WallMs
from orca.version import VERSION

Holdings = Mapping[NodeId, tuple[SnapshotId, ...]]
"""The snapshots that each member has."""


class Restored(NamedTuple):
    """The live data was last made from the earlier snapshot `source`, when `after` was the newest."""

    source: SnapshotId
    after: SnapshotId


class MemberRecord(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The stored state of the member on `node`. Every change is on disk before anything that depends on it is done.

    The exception is a new snapshot of the owner's, which it can find again after a crash (`with_found`).
    """

    node: NodeId
    group: FailoverGroup
    """The version of the group that the member follows."""
    snapshots: tuple[SnapshotId, ...] = ()
    """The snapshots that are complete and synced, oldest first."""
    data_at_ms: WallMs | None = None
    """The newest snapshot has all that was written before this time."""
    seal: int = 0
    """The last btrfs transaction of the newest snapshot, if that was received. Any other means that it was modified."""
    has_live: bool = False
    """Whether the writable subvolume has the group's current data."""
    holdings: dict[NodeId, tuple[SnapshotId, ...]] = {}
    """The other members' snapshots, as far as is known."""
    damage: str = ""
    """Why none of its own snapshots can be trusted."""
    verified_at_ms: WallMs | None = None
    switched_change: str = ""
    """The last change of volumes whose files are in their new place."""
    originals: tuple[str, ...] = ()
    """The volumes whose usual places still have the files that were copied into the pool."""
    history: History = History()
    restored: Restored | None = None
    wrong_patch_in: str = ""
    """The release of Orca in which a member has found that patches differed from a snapshot."""

    @property
    def trusts_patches(self) -> bool:
        """Whether patches may confirm writes. After a wrong one, only another release gets a new chance."""
        return self.wrong_patch_in != VERSION

    @property
    def is_owner(self) -> bool:
        """Whether the group names this node as its owner."""
        return self.group.owner == self.node

    @property
    def newest(self) -> SnapshotId | None:
        """The latest snapshot."""
        return self.snapshots[-1] if self.snapshots else None

    @property
    def intact_snapshots(self) -> tuple[SnapshotId, ...]:
        """The snapshots that can be trusted."""
        return () if self.damage else self.snapshots

    @property
    def position(self) -> SnapshotId | None:
        """The snapshot that this member could take over from; None if it has nothing intact."""
        if self.has_live:
            return self.newest or NO_SNAPSHOT
        return None if self.damage else self.newest

    def may_have_diverged(self, group: FailoverGroup) -> bool:
        """Return whether this member's data may be of another history than `group`, which is a later version.

        A forced quorum recovery may have discarded a history that gave the same epoch to another ownership. Its
        snapshots have the same names as the group's, but other data. Only the mount tells two ownerships apart.
        """
        if not group.recovered_at or group.members == (self.node,):
            return False
        if group.epoch == self.group.epoch:
            return self.group.mount not in {"", group.mount}

        # Other data stays during the recovery's election, which may have no better. The verdict comes after it.
        is_after_election = self.group.epoch < group.recovered_at <= group.epoch
        if not is_after_election or group.owner == self.node or self.newest is None:
            return False
        has_compared_mounts = self.group.recovered_at == group.recovered_at and self.newest.epoch == self.group.epoch
        return not has_compared_mounts

    def is_included_in(self, group: FailoverGroup) -> bool:
        """Return whether the data of `group`, a later version, is known to have all that the newest snapshot has."""
        return self.newest is not None and group.descends_from(self.newest) and not self.may_have_diverged(group)

    def adopted(self, group: FailoverGroup) -> MemberRecord:
        """Return the record under a later version of the group, without the data that the group has left behind."""
        # A restarted node replays old versions. Going back to one would let a replaced owner confirm writes again.
        if group.version <= self.group.version:
            return self

        may_have_diverged = self.may_have_diverged(group)
        snapshots = () if may_have_diverged else tuple(filter(group.descends_from, self.snapshots))
        return replace(
            self,
            group=group,
            snapshots=snapshots,
            history=self.history.only(set(snapshots)),
            seal=self.seal if self.is_included_in(group) else 0,
            has_live=self.has_live and group.owner == self.node and not may_have_diverged,
            holdings={node: held for node, held in self.holdings.items() if node in group.members},
        )

    def live_source(self, mount: str) -> SnapshotId | None:
        """Return what a new owner makes its live data from: a snapshot or `NO_SNAPSHOT`. None if it cannot."""
        group = self.group
        if not self.is_owner or self.has_live or group.mount not in {"", mount}:
            return None

        # Only the snapshot that won the election is known to have every confirmed write.
        if group.ancestors:
            return self.newest if self.position == group.ancestors[-1] else None

        # Only a new group starts empty. Otherwise an owner that has lost its pool would send nothing as the new data.
        return None if group.volumes or self.snapshots else NO_SNAPSHOT

    def may_serve(self, mount: str) -> bool:
        """Return whether replicas may use the live data while the pool is mounted as `mount`."""
        if not self.has_live:
            return False
        if self.group.mount == mount:
            return True

        # Another node can take over only with a snapshot that this one has sent under a stored version that names it.
        # So an owner that is alone starts after a reboot without an election, which would need a quorum.
        return self.group.is_alone and bool(self.group.volumes)

    def may_send(self, mount: str) -> bool:
        """Return whether this node may take snapshots and confirm writes.

        A pool that was mounted again may have lost unsynced writes, which a snapshot would confirm without having them.
        In an election, the newest snapshot must remain the one that the member has reported.
        """
        return self.has_live and self.group.mount == mount and self.group.phase is not FailoverPhase.ELECTING

    def next_snapshot(self) -> SnapshotId:
        """Return the name of the owner's next snapshot."""
        newest = self.newest or NO_SNAPSHOT
        number = newest.number + 1 if newest.epoch == self.group.epoch else 1
        return SnapshotId(self.group.epoch, number)

    def with_found(self, snapshot: SnapshotId | None) -> MemberRecord:
        """Return the record after a restart, given the newest complete snapshot in the member's directory.

        A standby may have a snapshot that the owner had yet to record. If the owner forgot it, it would give the same
        name to other data, and take that standby for a sign that its own disk was restored.
        """
        if snapshot is None or snapshot.epoch != self.group.epoch or snapshot <= (self.newest or NO_SNAPSHOT):
            return self

        # The record that began an election has every snapshot that was offered, and its newest one is final.
        if not self.has_live or self.group.phase is FailoverPhase.ELECTING:
            return self
        return replace(self, snapshots=(*self.snapshots, snapshot), seal=0)

    def with_wrong_patch(self, release: str) -> MemberRecord:
        """Return the record with what another member says about a wrong patch."""
        return replace(self, wrong_patch_in=release) if release == VERSION and self.trusts_patches else self

    def live_position(self, changed_in: int) -> SnapshotId | None:
        """Return the patch that equals the owner's live data, which last changed in the transaction `changed_in`.

        Every patch is committed before it is sent, so a reboot keeps it. This position shows that in an election. An
        owner whose disk was restored has an earlier transaction or snapshot than its standbys, and loses as it must.
        """
        if not self.has_live or self.newest is None or self.newest.epoch != self.group.epoch:
            return None
        return replace(self.newest, patch=changed_in)

    def patch_included_in(self, group: FailoverGroup) -> int:
        """Return the owner's last patch after its newest snapshot that `group`, a later version, has; 0 if none."""
        for ancestor in group.ancestors:
            if ancestor.epoch == self.group.epoch and ancestor.base == self.newest:
                return ancestor.patch
        return 0

    def with_current(self, snapshot: SnapshotId | None, until_ms: WallMs | None) -> MemberRecord:
        """Return the record with the knowledge that `snapshot` still had everything at `until_ms`."""
        return replace(self, history=self.history.with_current(snapshot, until_ms))

    def with_history(self, history: History, in_use: Collection[SnapshotId]) -> MemberRecord:
        """Return the record with a part of its history. The snapshots of the rest go, unless something needs them."""
        dropped = set(self.history.snapshots).difference(history.snapshots, in_use)
        remaining = (snapshot for snapshot in self.snapshots if snapshot not in dropped)
        return replace(self, history=history).thinned(self.holdings, remaining)

    def thinned(self, holdings: Holdings, in_use: Iterable[SnapshotId]) -> MemberRecord:
        """Keep only the newest snapshot, the history, those in use, and the parents of the next increments."""
        others = {node: held for node, held in holdings.items() if node != self.node and node in self.group.members}
        kept = {self.newest, *in_use, *self.history.snapshots}
        if self.newest is not None:  # the owner's next increment builds on its own snapshot, not on a patch
            kept.add(self.newest.base)
        for held in map(set, others.values()):
            common = [snapshot for snapshot in self.snapshots if snapshot in held]
            # The last may never have arrived there, or be left behind by a takeover. Without a second parent, that
            # member would need all of the data again.
            kept.update(common[-2:])

        snapshots = tuple(snapshot for snapshot in self.snapshots if snapshot in kept)
        return replace(self, snapshots=snapshots, holdings=others)

    def report(self, mount: str, live_position: SnapshotId | None = None) -> CopyReport:
        """Return the part of the member's report that follows from the record, and from its `live_position`."""
        fault = CopyFault.DAMAGED if self.damage else CopyFault.NONE
        problem = self.damage
        if self.is_owner and not self.has_live and self.live_source(mount) is None:
            fault = CopyFault.MISSING
            problem = "its pool does not have the current data"

        final = self.position if self.group.phase is FailoverPhase.ELECTING else None
        # In a switchover the successor has everything, and must not lose to a later change that no replica has made.
        if final is not None and live_position is not None and self.has_live and not self.group.is_switching_over:
            final = max(final, live_position)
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


def is_current_epoch(state: ClusterState, group: FailoverGroup) -> bool:
    """Return whether `state` has the same ownership as `group`, which is a member's stored version."""
    current = state.failover.get(group.project)
    return current is not None and current.id == group.id and current.epoch == group.epoch
