"""Log compaction, and snapshot installation on peers that need compacted entries (§5)."""

from msgspec.structs import replace

from consensus.log_store_interface import Landmark, Snapshot
from consensus.raft.events import SnapshotTaken
from consensus.raft.log_outline import landmarks_of
from consensus.raft.machine_base import RaftCore
from consensus.raft.messages import AppendReply, InstallSnapshot, SnapshotReply
from consensus.raft.peer_progress import PeerState, Progress
from consensus.raft.snapshot_transfer import SnapshotTransfer
from orca.model.ids import LogIndex, NodeId


class Snapshots(RaftCore):
    """The machine layer that takes, sends and receives snapshots."""

    def _on_snapshot_taken(self, event: SnapshotTaken) -> None:
        """Compact the log. Each node does so independently (§5.1)."""
        assert event.upto <= self._applied_index, (
            f"snapshot index {event.upto} is after applied index {self._applied_index}"
        )
        if self._snapshot is not None and event.upto <= self._snapshot.meta.last_index:
            return  # a snapshot from the leader arrived first
        landmarks = self._landmarks(event.upto)
        meta = self._log.compact(event.upto, self.config.trailing_entries_max, self.config.trailing_bytes_max)
        self._snapshot = self._compacted = Snapshot(meta=replace(meta, landmarks=landmarks), payload=event.payload)

    def _landmarks(self, upto: LogIndex) -> tuple[Landmark, ...]:
        """Return the landmarks up to entry `upto`, including the compacted ones."""
        compacted = () if self._snapshot is None else self._snapshot.meta.landmarks
        return landmarks_of(self._log, compacted, upto)

    # Leader side.

    def _send_snapshot(self, peer: NodeId, progress: Progress) -> None:
        """Start a transfer if needed, and send the next chunk once the previous one is acknowledged or lost."""
        if progress.transfer is None:
            assert self._snapshot is not None, f"{peer} needs entry {progress.next_index}, which no snapshot covers"
            progress.install(SnapshotTransfer(self._snapshot))
            self._note(f"sending snapshot up to {self._snapshot.meta.last_index} to {peer}")
        transfer = progress.transfer
        assert transfer is not None
        if transfer.is_waiting:
            return
        transfer.sent(self._round)
        message = InstallSnapshot(
            term=self.term,
            epoch=self.epoch,
            meta=transfer.snapshot.meta,
            size=len(transfer.snapshot.payload),
            checksum=transfer.checksum,
            offset=transfer.offset,
            data=transfer.next_chunk(self.config.snapshot_chunk_bytes),
        )
        self._send_early(peer, message)

    def _on_snapshot_reply(self, sender: NodeId, message: SnapshotReply) -> None:
        """Continue at the follower's offset: midway after an interruption, or from 0 after it restarted."""
        progress = self._progress.get(sender)
        if progress is None or progress.state is not PeerState.SNAPSHOT or progress.transfer is None:
            return
        if message.last_index == progress.transfer.snapshot.meta.last_index:
            progress.transfer.seek(message.next_offset)

    # Follower side.

    def _on_install_snapshot(self, sender: NodeId, message: InstallSnapshot) -> None:
        """Accept a chunk. The last one replaces the log and the state (§5.3)."""
        meta = message.meta
        known_term = self._log.term_at(meta.last_index)
        if meta.last_index <= self._commit_index or known_term == meta.last_term:
            # The log already has every entry that the snapshot covers (§5.3), so keep it.
            self._commit_to(max(self._commit_index, meta.last_index))
            self._partial.clear()
            self._acknowledge(sender, self._commit_index)
            return
        if self._partial.is_too_large(message):
            self._note(
                f"snapshot of {message.size} bytes from {sender} exceeds the limit of {self.config.snapshot_bytes_max}"
            )
            return
        if not self._partial.take(message):
            self._request_next_chunk(sender, meta.last_index)
            return
        snapshot = self._partial.finish()
        if snapshot is None:
            self._note(f"snapshot up to {meta.last_index} from {sender} is corrupt; restarting the transfer")
            self._request_next_chunk(sender, meta.last_index)
            return
        self._restore(snapshot)
        self._acknowledge(sender, meta.last_index)

    def _request_next_chunk(self, sender: NodeId, last_index: LogIndex) -> None:
        reply = SnapshotReply(
            term=self.term, epoch=self.epoch, last_index=last_index, next_offset=self._partial.held_bytes
        )
        self._send_late(sender, reply)

    def _restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log and the state with `snapshot` (§5.3)."""
        meta = snapshot.meta
        self._note(f"restored snapshot up to {meta.last_index}; the log ended at {self.last_index}")
        self._log.reset(meta)
        self._snapshot = self._restored = snapshot
        self._commit_index = self._applied_index = meta.last_index

    # Follower helpers, shared with log replication.

    def _commit_to(self, index: LogIndex) -> None:
        """Advance the commit index to `index`, which must be in the local log."""
        self._commit_index = max(self._commit_index, index)

    def _acknowledge(self, leader: NodeId, index: LogIndex) -> None:
        """Acknowledge, once this step is persisted, that the log matches the leader's up to `index` (§3.5).

        Consecutive acknowledgements in one step are merged into the highest.
        """
        last = self._late[-1] if self._late else None
        if (
            last is not None
            and last.to == leader
            and isinstance(last.message, AppendReply)
            and last.message.is_accepted
        ):
            if last.message.index >= index:
                return
            self._late.pop()
        self._send_late(leader, AppendReply(term=self.term, epoch=self.epoch, is_accepted=True, index=index))
