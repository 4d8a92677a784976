"""Linearizable reads on the leader, using ReadIndex (§6.4)."""

from consensus.raft.effects import ReadReady
from consensus.raft.messages import ForwardRead, ForwardReadReply
from consensus.raft.outbox import Outbox
from consensus.raft.peers import Peers
from consensus.raft.pending_requests import PendingRead, ReadQueue
from consensus.raft.quorum import reached_by_quorum
from consensus.raft.request_ids_and_rejections import ReadId, RejectReason
from consensus.raft.state import RaftState
from orca.model.ids import LogIndex, NodeId


class Reads:
    """Determines the read index for local and forwarded reads.

    Owns the queue of reads. Reads the role, the commit index and the peers' progress. Changes nothing else, but has
    `Peers` start heartbeat rounds.
    """

    def __init__(self, state: RaftState, outbox: Outbox, peers: Peers) -> None:
        self._state = state
        self._outbox = outbox
        self._peers = peers
        self._queue = ReadQueue()

    @property
    def has_pending(self) -> bool:
        """Whether any read is waiting for its index."""
        return self._queue.count > 0

    def on_read(self, read_id: ReadId) -> None:
        """Queue a local read."""
        self._add_read(PendingRead(origin=None, session=0, read_ids=(read_id,)))

    def on_forward_read(self, sender: NodeId, message: ForwardRead) -> None:
        """Queue a follower's reads, or reject them if this node is not the leader."""
        read = PendingRead(sender, message.session, message.read_ids)
        if self._state.is_leader:
            self._add_read(read)
        else:
            self._reject_read(read, RejectReason.NOT_LEADER)

    def _add_read(self, read: PendingRead) -> None:
        if self._queue.count + len(read.read_ids) > self._state.config.reads_max:
            self._reject_read(read, RejectReason.BUSY)
        else:
            self._queue.add(read)

    def advance(self) -> None:
        """Start a round for the new reads, and release the confirmed ones."""
        if self._queue.count:
            self._begin_read_round()
            self._release_reads()

    def _begin_read_round(self) -> None:
        """Start a heartbeat round for the waiting reads, with the current commit index as their read index.

        Waits until an entry of this term is committed; before that, the leader may not know all commits (§6.4, step 1).
        """
        if self._queue.has_waiting and self._state.has_committed_own:
            self._peers.send_heartbeats()
            self._queue.begin_round(self._peers.round, self._state.commit_index)

    def _release_reads(self) -> None:
        """Release the reads whose round a quorum acknowledged, proving that no newer leader existed (§6.4, step 3)."""
        for index, read in self._queue.confirm(self._quorum_round()):
            self._release_read(index, read)

    def _quorum_round(self) -> int:
        return reached_by_quorum(
            [
                self._peers.round if voter == self._state.node else self._peers.progress[voter].acked_round
                for voter in self._state.log.membership.voters
            ]
        )

    def _release_read(self, index: LogIndex, read: PendingRead) -> None:
        if read.origin is None:
            self._outbox.read_answers += [ReadReady(read_id=read_id, index=index) for read_id in read.read_ids]
            return
        reply = ForwardReadReply(
            term=self._state.term, epoch=self._state.epoch, session=read.session, read_ids=read.read_ids, index=index
        )
        self._outbox.send_late(read.origin, reply)

    def stop_leading(self) -> None:
        """Reject all pending reads."""
        for read in self._queue.drain():
            self._reject_read(read, RejectReason.NOT_LEADER)

    def _reject_read(self, read: PendingRead, reason: RejectReason) -> None:
        state = self._state
        if read.origin is None:
            for read_id in read.read_ids:
                self._outbox.reject_read(read_id, reason)
            return
        reply = ForwardReadReply(term=state.term, epoch=state.epoch, session=read.session, read_ids=read.read_ids)
        self._outbox.send_late(read.origin, reply)
