"""Linearizable reads using ReadIndex (§6.4), on the leader or forwarded to it."""

from consensus.raft.effects import ReadReady, ReadRejected
from consensus.raft.messages import ForwardRead, ForwardReadReply
from consensus.raft.pending_requests import PendingRead
from consensus.raft.quorum import reached_by_quorum
from consensus.raft.replication import Replication
from consensus.raft.request_ids_and_rejections import ReadId, RejectReason
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant


class Reads(Replication):
    """The machine layer that determines read indexes."""

    def _on_read(self, read_id: ReadId) -> None:
        if self.is_leader:
            self._add_read(PendingRead(None, self._session, (read_id,)))
        elif self._leader is None:
            self._reject_local_read(read_id, RejectReason.NOT_LEADER)
        elif self._forwarded.count >= self.config.forwards_max:
            self._reject_local_read(read_id, RejectReason.BUSY)
        else:
            self._forwarded.add_read(read_id, Instant(self._now + self.config.forward_timeout_s))
            message = ForwardRead(term=self.term, epoch=self.epoch, session=self._session, read_ids=(read_id,))
            self._send_early(self._leader, message)

    def _reject_local_read(self, read_id: ReadId, reason: RejectReason) -> None:
        self._read_answers.append(ReadRejected(read_id=read_id, reason=reason, leader=self._leader))

    def _on_forward_read(self, sender: NodeId, message: ForwardRead) -> None:
        read = PendingRead(sender, message.session, message.read_ids)
        if self.is_leader:
            self._add_read(read)
        else:
            self._reject_read(read, RejectReason.NOT_LEADER)

    def _add_read(self, read: PendingRead) -> None:
        if self._reads.count + len(read.read_ids) > self.config.reads_max:
            self._reject_read(read, RejectReason.BUSY)
        else:
            self._reads.add(read)

    def _on_forward_read_reply(self, message: ForwardReadReply) -> None:
        if message.session != self._session:
            return  # a reply to an earlier incarnation of this node, whose read IDs were different
        for read_id in message.read_ids:
            if not self._forwarded.end_read(read_id):
                continue
            if message.index is None:
                self._reject_local_read(read_id, RejectReason.NOT_LEADER)
            else:
                self._read_answers.append(ReadReady(read_id=read_id, index=message.index))

    def _begin_read_round(self) -> None:
        """Start a heartbeat round for the waiting reads, with the current commit index as their read index.

        Waits until an entry of this term is committed; before that, the leader may not know all commits (§6.4, step 1).
        """
        if self._reads.has_waiting and self._has_committed_own:
            self._send_heartbeats()
            self._reads.begin_round(self._round, self._commit_index)

    def _release_reads(self) -> None:
        """Release the reads whose round a quorum acknowledged, proving that no newer leader existed (§6.4, step 3)."""
        if not self._reads.count:
            return
        for index, read in self._reads.confirm(self._quorum_round()):
            self._release_read(index, read)

    def _quorum_round(self) -> int:
        return reached_by_quorum(
            [
                self._round if voter == self.node else self._progress[voter].acked_round
                for voter in self._log.membership.voters
            ]
        )

    def _release_read(self, index: LogIndex, read: PendingRead) -> None:
        if read.origin is None:
            self._read_answers += [ReadReady(read_id=read_id, index=index) for read_id in read.read_ids]
            return
        reply = ForwardReadReply(
            term=self.term, epoch=self.epoch, session=read.session, read_ids=read.read_ids, index=index
        )
        self._send_late(read.origin, reply)

    def _lead(self) -> None:
        super()._lead()
        self._begin_read_round()
        self._release_reads()
