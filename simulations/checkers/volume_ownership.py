"""Check that each volume has one owner, and that the owner has every acknowledged write.

The checker applies the log itself, so it knows the owner from the moment that the first node applies a switch. A
volume's *lineage* is the list of writes that its successive owners have acknowledged.

- The owner's files are complete and equal the lineage at all times. No replica starts on other files.
- Once its files are destroyed, no replica starts there, and no copy of what took their place becomes the volume. That
  ends with a promotion, or when the operator accepts an empty volume, which starts a new lineage.
- Only a promotion shortens the lineage, and only by writes after its stated time. Its volumes are from one instant.
- A standby's complete copy is intact and from one instant, whether or not it is ever promoted.
- Only the owner starts replicas and writes. The exception is a former owner that was cut off during a promotion: its
  containers may go on writing, and its daemon may restart them unless it has itself restarted since.
- A former owner keeps its data: after a move until a replica has started on the new owner, and after a promotion until
  the operator deletes it. That includes what it wrote while it was cut off.
"""

from collections import Counter
from functools import partial

import msgspec

from consensus.log_store_interface import Entry, EntryKind
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import AcceptEmptyVolumes, decode_command
from consensus.state.commands.volume_transfers import CancelMove, FailMove, RemoveVolume, SwitchOwner
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.volume_transfers import Cleanup, MoveRecord
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from orca.model.ids import LogIndex, NodeId, Term
from simulations.checkers.node_base import NodeChecker
from simulations.nodes.container_engine import Container
from simulations.nodes.node import Host
from simulations.nodes.volumes.databases import volumes_written_by
from simulations.nodes.volumes.disk import Contents, Writes
from simulations.nodes.volumes.host import VolumeHost, volume_hosts


class _FormerOwner(msgspec.Struct, kw_only=True):
    """The source of `move` must keep these `writes` to `volume`. `incarnation` is its daemon's at the switch."""

    move: MoveRecord
    volume: str
    writes: Writes
    incarnation: int
    is_only_copy: bool = False


class VolumeOwnership(NodeChecker):
    """`state` is the committed state, and `counts` tells how much has been exercised."""

    name = "ownership"

    def __init__(self) -> None:
        super().__init__()
        self.state = ClusterState()
        self.counts = Counter[str]()
        self._index = LogIndex(1)
        self._hosts: dict[NodeId, VolumeHost] = {}
        self._lineages: dict[str, Writes] = {}
        self._former: list[_FormerOwner] = []
        self._destroyed: set[tuple[NodeId, str]] = set()
        self._accepted_at: dict[str, int] = {}

    def begin(self) -> None:
        """Start watching. Call after the nodes have started, and before they apply an entry."""
        self._hosts = volume_hosts(self.cluster)
        self.state = decode_snapshot(encode_snapshot(next(iter(self._hosts.values())).replica.state))
        for host in self._hosts.values():
            host.volumes.watch = partial(self._check_disk, host)
            host.databases.watch = partial(self._written, host)

    def destroyed(self, node: NodeId, volume: str) -> None:
        """Note that a fault has replaced the owner's files."""
        self._destroyed.add((node, volume))

    def applied(self, node: NodeId, term: Term, entry: Entry, digest: int) -> None:
        """Apply an entry when the first node does."""
        if entry.index <= self._index:
            return
        self._index = entry.index
        if not entry.payload or entry.kind is not EntryKind.NORMAL:
            return
        command = decode_command(entry.payload)
        lost = [(node, name) for name, one in self.state.volumes.items() for node in one.lost]
        outcome = apply(self.state, entry.index, command)
        self.state.check_invariants()
        if outcome.error:
            return
        if isinstance(command, SwitchOwner):
            self._switched(self.state.volume_moves[command.move])
        elif isinstance(command, FailMove | CancelMove):
            self.counts["failed moves"] += 1
        elif isinstance(command, AcceptEmptyVolumes):
            self._accepted([(node, name) for node, name in lost if node not in self.state.volumes[name].lost])
        elif isinstance(command, RemoveVolume):
            self._former = [one for one in self._former if one.volume != command.volume]
        for volume, record in self.state.volumes.items():
            if len(owners(record)) != 1:
                self.fail(f"{volume} is owned by {owners(record)}")
            if any((node, volume) not in self._destroyed for node in record.lost):
                self.fail(f"{volume} is intact, but recorded as lost")

    def _accepted(self, given_up: list[tuple[NodeId, str]]) -> None:
        for node, volume in given_up:
            self.counts["accepted losses"] += 1
            self._destroyed.discard((node, volume))
            self._lineages[volume], self._accepted_at[volume] = (), self._hosts[node].world.moment()
            for one in self._former:
                one.is_only_copy |= (one.volume, one.move.target) == (volume, node)

    def container(self, machine: Host, word: str, container: Container) -> None:
        """Check the node and the files that a replica starts on."""
        host = self._hosts[machine.node]
        for volume in volumes_written_by(container) if word == "started" else ():
            if len(host.databases.users((volume,))) > 1:
                self.fail(f"two replicas use {volume} on {host.node}")
            if (host.node, volume) in self._destroyed and self._owns(host, volume):
                self.fail(f"{container.allocation} starts on {host.node}, where {volume} was recreated empty")
            elif self._owns(host, volume):
                self._check_files(host, volume)
                self._former = [
                    one for one in self._former if one.volume != volume or one.move.standby or one.is_only_copy
                ]
            elif (former := self._cut_off(host, volume)) is None:
                self.fail(f"{container.allocation} starts on {host.node}, which does not own {volume}")
            elif former.incarnation != host.incarnations:
                self.fail(f"{host.node} restarted after it lost {volume}, and starts {container.allocation}")

    def unfinished(self) -> str:
        """Describe a move or a cleanup that has not ended, or data that the state does not account for."""
        state = self.state
        found = [f"move {one.id} is {one.phase.value}" for one in state.volume_moves.values() if not one.phase.is_over]
        found += [f"{key} is pending" for key, one in state.leftovers.items() if one.action is not Cleanup.KEEP]
        for standby in state.standbys.values():
            if standby.failure or standby.data_at_ms is None:
                found.append(f"standby {standby.id} is not refreshed: {standby.failure}")
        for node, host in self._hosts.items():
            disk = host.volumes
            found += [
                f"{node} still has {one}" for one in disk.live if disk.has_data(one) and not self._owns(host, one)
            ]
            transfers = (*(key[0] for key in disk.staged), *disk.manifests)
            found += [f"{node} still has a copy for {one}" for one in transfers if one not in state.standbys]
            kept = {(one.transfer, one.volume.id) for one in state.leftovers.values() if one.node == node}
            found += [f"{node} and the state disagree on set-aside {one}" for one in sorted(kept ^ disk.aside.keys())]
        return found[0] if found else ""

    def _owns(self, host: VolumeHost, volume: str) -> bool:
        return host.node in owners(self.state.volumes.get(volume))

    def _cut_off(self, host: VolumeHost, volume: str) -> _FormerOwner | None:
        """Return the promotion that took the volume from `host`, if its data is still in place there."""
        for one in self._former:
            is_in_place = (one.move.id, volume) not in host.volumes.aside
            if one.move.standby and (one.move.source, one.volume) == (host.node, volume) and is_in_place:
                return one
        return None

    def _written(self, host: VolumeHost, container: Container, write: int) -> None:
        self.counts["writes"] += 1
        for volume in volumes_written_by(container):
            if self._owns(host, volume):
                self._lineages[volume] = (*self._lineages.get(volume, ()), write)
            elif (former := self._cut_off(host, volume)) is not None:
                former.writes += (write,)
                self.counts["cut-off writes"] += 1
            else:
                self.fail(f"{container.allocation} writes to {volume} on {host.node}, which does not own it")

    def _switched(self, move: MoveRecord) -> None:
        source, target = self._hosts[move.source], self._hosts[move.target]
        self.counts["promotions" if move.standby else "moves"] += 1
        for volume in (one.id for one in move.volumes):
            is_destroyed = (move.source, volume) in self._destroyed
            writes = () if is_destroyed else self._lineages.get(volume, ())
            if is_destroyed:
                self.counts["rescued volumes"] += 1
            self._destroyed.discard((move.source, volume))
            self._former.append(_FormerOwner(move=move, volume=volume, writes=writes, incarnation=source.incarnations))
            if move.standby:
                self._shorten(move, volume)
            self._check_files(target, volume)
        if len({self._lineages.get(one.id, ()) for one in move.volumes}) > 1:
            self.fail(f"{move.label} on {move.target} are from different instants")

    def _shorten(self, move: MoveRecord, volume: str) -> None:
        """Drop the writes that the promoted copy lacks, but only those after its stated time."""
        assert move.data_at_ms is not None, "a promotion states the time of its data"
        stated = max(host.stated.get(move.data_at_ms, 0) for host in self._hosts.values())
        lineage, copy = self._lineages.get(volume, ()), self._hosts[move.target].volumes.live.get(volume, Contents())
        if stated < self._accepted_at.get(volume, 0):  # the copy is of the lineage that was given up
            lineage = copy.writes
        self._lineages[volume] = lineage[: max(len(copy.writes), sum(one < stated for one in lineage))]

    def _check_files(self, host: VolumeHost, volume: str) -> None:
        contents, lineage = host.volumes.live.get(volume, Contents()), self._lineages.get(volume, ())
        if contents.is_torn:
            self.fail(f"{host.node} owns {volume}, but its files are incomplete")
        elif contents.writes != lineage:
            self.fail(f"{host.node} owns {volume} with {len(contents.writes)} writes; {len(lineage)} are acknowledged")

    def _check_disk(self, host: VolumeHost) -> None:
        for volume in self._lineages:
            if self._owns(host, volume) and (host.node, volume) not in self._destroyed:
                self._check_files(host, volume)
        for standby, manifest in host.volumes.manifests.items():
            copies = [
                one for key, one in host.volumes.staged.items() if (key[0], key[2]) == (standby, manifest.generation)
            ]
            if any(one.is_torn or one.writes != copies[0].writes for one in copies):
                self.fail(f"the copy that {host.node} declares complete for standby {standby} is inconsistent")
        for one in self._former:
            places = (host.volumes.live.get(one.volume), host.volumes.aside.get((one.move.id, one.volume)))
            if one.move.source == host.node and all((kept or Contents()).writes != one.writes for kept in places):
                self.fail(f"{host.node} has destroyed the data of {one.volume} that it must keep after {one.move.id}")
