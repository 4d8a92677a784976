"""Remember which writes were acknowledged, and check every promise about the data."""

from collections.abc import Callable, Mapping
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.updates.status import is_shut
from consensus.state.queries.witnesses import witnesses
from consensus.state.records.failover import FailoverGroup
from orca.model.failover.reports import SnapshotId
from orca.model.ids import NodeId
from simulations.failover.machine import PROJECT, VOLUME, Machine
from simulations.failover.pool import PRESENT, MemberDirectory, Volume, Writes

SNAPSHOTS_PER_MEMBER_MAX: Final = 3
OWNER_SNAPSHOTS_MAX: Final = 2
"""What an owner may have beyond that: its milestone, and a snapshot that it has found after a crash."""


class Ledger:
    """`fail` takes the name of a check and what went wrong.

    `weakened` are the writes of which a fault has destroyed a copy. One may be lost, but only in an election in which
    no member that has it takes part. `whole_copies` lists the standbys that were sent more than an increment.
    """

    def __init__(self, machines: Mapping[NodeId, Machine], fail: Callable[[str, str], None]) -> None:
        self._machines, self._fail = machines, fail
        self.acknowledged: Writes = 0
        self.weakened: Writes = 0
        self.replaced: Writes = 0
        """The writes that a restore is asked to take out of the data. Whoever asks checks that an undo has them."""
        self.is_rebuilding = False
        """Whether a guarantor may lack writes because its copy was destroyed, although none may be lost."""
        self.whole_copies: list[NodeId] = []
        self._last: Writes = PRESENT
        self._historic: set[SnapshotId] = set()

    def write(self, machine: Machine, volume: Volume) -> Writes:
        """Add a new write to a volume, and return it."""
        if volume.is_retired:
            self._fail("handover", f"a replica on {machine.node} writes to data that has been handed over")
        write = self.next_write()
        volume.writes |= write
        return write

    def next_write(self) -> Writes:
        """Return a write that no volume has yet. It is greater than all earlier ones together."""
        self._last <<= 1
        return self._last

    def on_confirmed(self, write: Writes, owner: NodeId, group: FailoverGroup) -> None:
        """Record that a client has seen a success, which `owner` confirmed under `group`."""
        self.acknowledged |= write
        keepers = (owner,) if group.is_asynchronous else group.standbys
        is_stored = any(write & self._stored(node, group) for node in keepers)
        if not group.volumes:
            # Failover was turned off while the response waited, and a standby may have deleted its copy as ordered.
            plain = self._machines[owner].places[PROJECT].plain
            is_stored |= plain is not None and bool(write & plain.synced)
        if not (is_stored or write & self.weakened or self.is_rebuilding):
            self._fail("durability", f"{owner} has confirmed a write that is not on the disk of {', '.join(keepers)}")

    def on_outdated_read(self, epoch: int) -> None:
        """Report that a client got the response to a read that began after the end of `epoch`."""
        self._fail("lease", f"the owner of epoch {epoch} has confirmed a read that began after it was replaced")

    def on_start(self, machine: Machine, volume: Volume) -> None:
        """Check the data on which a database starts, against what its host knows."""
        group = machine.state.failover.get(PROJECT)
        if group is not None and group.volumes:
            directory = machine.directories.get(group.id)
            is_mounted = (
                directory is not None and directory.live is volume and directory.record.group.mount == machine.mount
            )
            if directory is None or not is_mounted or directory.record.group.epoch != group.epoch:
                self._fail("start", f"a replica starts on {machine.node} without the data of epoch {group.epoch}")

    def on_wrong_patch(self, node: NodeId, snapshot: SnapshotId) -> None:
        """Report that the patches which a standby was to check do not lead to their snapshot."""
        self._fail("patches", f"on {node}, the patches before {snapshot} differ from it")

    def on_whole_copy(self, node: NodeId) -> None:
        """Record that a standby is sent a whole snapshot."""
        self.whole_copies.append(node)

    def on_commit(self, before: FailoverGroup | None, after: FailoverGroup | None) -> None:
        """Check an entry that makes another copy of the volume the current one."""
        if before is None or after is None:
            return
        source = self._machines[before.owner].places[PROJECT]
        directory = self._directory(before.owner, before)
        live = None if directory is None else directory.live
        if before.epoch != after.epoch:
            base = after.ancestors[-1]
            self._excuse(before, after)
            if before.is_switching_over and before.owner != after.owner and not self.weakened:
                target = self._directory(after.owner, after)
                self._hand_over(live, 0 if target is None else target.snapshots.get(base, 0), "a switchover")
        elif after.volumes and not before.volumes and live is not None and not self.weakened:
            self._hand_over(source.plain, live.synced, "turning failover on")
        elif before.volumes and not after.volumes and source.plain is not None:
            self._hand_over(live, source.plain.synced, "turning failover off")

    def check(self, state: ClusterState) -> None:
        """Check what must hold at any moment."""
        group = state.failover.get(PROJECT)
        for node in witnesses(state):
            if self._machines[node].directories or state.allocation_table.of_node(node):
                self._fail("witness", f"the witness {node} has a replica or a copy")

        # Behind the gate, a release may damage the data. All of it must be back in the entry that opens the gate.
        promised = 0 if is_shut(state, PROJECT) else self.acknowledged & ~self.replaced
        if (served := self._current_data(state, group)) is not None:
            self._require(promised, served.writes, "the data that is served")
        if group is not None and group.volumes and group.is_protected and not self.is_rebuilding:
            held = 0
            for node in group.guarantors:
                held |= self._stored(node, group)
            self._require(promised & ~self.weakened, held, f"every guarantor of version {group.version}")
        for machine in self._machines.values():
            for directory in machine.directories.values():
                self._historic.update(directory.record.history.snapshots[:-1])
                # Until the owner stores its record again, it also keeps what that listed when it passed this check.
                others = len(set(directory.record.snapshots) - self._historic)
                if others > SNAPSHOTS_PER_MEMBER_MAX * len(self._machines) + OWNER_SNAPSHOTS_MAX:
                    self._fail("space", f"{machine.node} keeps {others} snapshots that are in no history")
                if (
                    not directory.snapshots.keys()
                    >= {*directory.record.history.snapshots}
                    <= {*directory.record.snapshots}
                ):
                    self._fail("history", f"{machine.node} has deleted a snapshot of its history")

    def _current_data(self, state: ClusterState, group: FailoverGroup | None) -> Volume | None:
        if group is None or not group.volumes:
            homes = state.volumes[VOLUME].homes if VOLUME in state.volumes else ()
            return self._machines[homes[0].node].places[PROJECT].plain if homes else None
        directory = self._directory(group.owner, group)
        is_served = directory is not None and directory.record.may_serve(self._machines[group.owner].mount)
        return (
            directory.live
            if directory is not None and is_served and directory.record.group.epoch == group.epoch
            else None
        )

    def _excuse(self, before: FailoverGroup, after: FailoverGroup) -> None:
        """Give up the writes that this election is allowed to lose."""
        if before.accepts_loss:
            directory = self._directory(after.owner, after)
            self.acknowledged &= 0 if directory is None else directory.contents_at(after.ancestors[-1])
            return
        offered = 0
        for node in (after.owner, *after.guarantors):
            offered |= self._stored(node, after)
        self.acknowledged &= offered | ~self.weakened

    def _hand_over(self, source: Volume | None, writes: Writes, what: str) -> None:
        if source is not None:
            source.is_retired = True
            if lost := source.writes & ~writes:
                self._fail("handover", f"{what} loses {lost.bit_count()} writes")

    def _require(self, wanted: Writes, found: Writes, where: str) -> None:
        if lost := wanted & ~found:
            self._fail("durability", f"{lost.bit_count()} acknowledged writes are missing from {where}")

    def _directory(self, node: NodeId, group: FailoverGroup) -> MemberDirectory | None:
        return self._machines[node].directories.get(group.id)

    def _stored(self, node: NodeId, group: FailoverGroup) -> Writes:
        directory = self._directory(node, group)
        return 0 if directory is None else directory.durable
