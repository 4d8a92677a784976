"""Log compaction, and snapshot installation on peers that need compacted entries (§5)."""

from msgspec.structs import replace

from consensus.log_store_interface import Snapshot
from consensus.raft.events import SnapshotTaken
from consensus.raft.messages import InstallSnapshot, SnapshotReply
from consensus.raft.outbox import Outbox
from consensus.raft.peer_progress import PeerState, Progress
from consensus.raft.peers import Peers
from consensus.raft.snapshot_transfer import PartialSnapshot, SnapshotTransfer
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId


class Snapshots:
    """Takes, sends and receives snapshots.

    Owns the snapshot that is being received. Reads the term and the heartbeat round. Changes the log, the snapshot,
    the commit and applied indexes, and the transfers in the peers' progress.
    """

    def __init__(self, state: RaftState, outbox: Outbox, peers: Peers) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self._partial = PartialSnapshot(state.config.snapshot_bytes_max)

    def on_snapshot_taken(self, event: SnapshotTaken) -> None:
        """Compact the log. Each node does so independently (§5.1)."""
        state = self._state
        assert event.upto <= state.applied_index, (
            f"snapshot index {event.upto} is after applied index {state.applied_index}"
        )
        if state.snapshot is not None and event.upto <= state.snapshot.meta.last_index:
            return  # a snapshot from the leader arrived first
        landmarks = state.landmarks(event.upto)
        meta = state.log.compact(event.upto, state.config.trailing_entries_max, state.config.trailing_bytes_max)
        state.snapshot = self._outbox.compacted = Snapshot(
            meta=replace(meta, landmarks=landmarks), payload=event.payload
        )

    # Leader side.

    def send_snapshot(self, peer: NodeId, progress: Progress) -> None:
        """Start a transfer if needed, and send the next chunk once the previous one is acknowledged or lost."""
        state = self._state
        if progress.transfer is None:
            assert state.snapshot is not None, f"{peer} needs entry {progress.next_index}, which no snapshot covers"
            progress.install(SnapshotTransfer(state.snapshot))
            self._outbox.note(f"sending snapshot up to {state.snapshot.meta.last_index} to {peer}")
        transfer = progress.transfer
        assert transfer is not None
        if transfer.is_waiting:
            return
        transfer.sent(self._peers.round)
        message = InstallSnapshot(
            term=state.term,
            epoch=state.epoch,
            meta=transfer.snapshot.meta,
            size=len(transfer.snapshot.payload),
            checksum=transfer.checksum,
            offset=transfer.offset,
            data=transfer.next_chunk(state.config.snapshot_chunk_bytes),
        )
        self._peers.send(peer, message)

    def on_snapshot_reply(self, sender: NodeId, message: SnapshotReply) -> None:
        """Continue at the follower's offset: midway after an interruption, or from 0 after it restarted."""
        progress = self._peers.progress.get(sender)
        if progress is None or progress.state is not PeerState.SNAPSHOT or progress.transfer is None:
            return
        if message.last_index == progress.transfer.snapshot.meta.last_index:
            progress.transfer.seek(message.next_offset)

    # Follower side.

    def on_install_snapshot(self, sender: NodeId, message: InstallSnapshot) -> None:
        """Accept a chunk. The last one replaces the log and the state (§5.3)."""
        state = self._state
        meta = message.meta
        known_term = state.log.term_at(meta.last_index)
        if meta.last_index <= state.commit_index or known_term == meta.last_term:
            # The log already has every entry that the snapshot covers (§5.3), so keep it.
            state.commit_to(max(state.commit_index, meta.last_index))
            self._partial.clear()
            self._outbox.acknowledge(sender, state.commit_index)
            return
        if self._partial.is_too_large(message):
            self._outbox.note(
                f"snapshot of {message.size} bytes from {sender} exceeds the limit of {state.config.snapshot_bytes_max}"
            )
            return
        if not self._partial.take(message):
            self._request_next_chunk(sender, meta.last_index)
            return
        snapshot = self._partial.finish()
        if snapshot is None:
            self._outbox.note(f"snapshot up to {meta.last_index} from {sender} is corrupt; restarting the transfer")
            self._request_next_chunk(sender, meta.last_index)
            return
        self.restore(snapshot)
        self._outbox.acknowledge(sender, meta.last_index)

    def _request_next_chunk(self, sender: NodeId, last_index: LogIndex) -> None:
        reply = SnapshotReply(
            term=self._state.term, epoch=self._state.epoch, last_index=last_index, next_offset=self._partial.held_bytes
        )
        self._outbox.send_late(sender, reply)

    def restore(self, snapshot: Snapshot) -> None:
        """Replace the whole log and the state with `snapshot` (§5.3)."""
        state = self._state
        meta = snapshot.meta
        self._outbox.note(f"restored snapshot up to {meta.last_index}; the log ended at {state.log.last_index}")
        state.log.reset(meta)
        state.snapshot = self._outbox.restored = snapshot
        state.commit_index = state.applied_index = meta.last_index

    def drop_partial(self) -> None:
        """Discard the chunks received so far."""
        self._partial.clear()

    def check_invariants(self) -> None:
        """Assert that the chunks received fit their limits."""
        self._partial.check_invariants()
