"""Pending requests: the leader's reads, and requests that a follower forwarded."""

from collections import OrderedDict, deque
from typing import NamedTuple

from consensus.raft.request_ids_and_rejections import ProposalId, ReadId
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant


class PendingRead(NamedTuple):
    """Reads that arrived together. `origin` is the forwarding node, or None if they are local."""

    origin: NodeId | None
    session: int
    read_ids: tuple[ReadId, ...]


class _Round(NamedTuple):
    number: int
    commit_index: LogIndex
    reads: list[PendingRead]


class ReadQueue:
    """The leader's ReadIndex queue (§6.4).

    Each read waits for a heartbeat round that starts after it arrives, and gets the commit index as of that start.
    """

    def __init__(self) -> None:
        self._waiting: list[PendingRead] = []
        self._rounds: deque[_Round] = deque()
        self.count = 0

    @property
    def has_waiting(self) -> bool:
        """Whether any reads are waiting for a round to start."""
        return bool(self._waiting)

    def add(self, read: PendingRead) -> None:
        """Enqueue a read."""
        self._waiting.append(read)
        self.count += len(read.read_ids)

    def begin_round(self, number: int, index: LogIndex) -> None:
        """Assign all waiting reads to round `number`."""
        self._rounds.append(_Round(number, index, self._waiting))
        self._waiting = []

    def confirm(self, number: int) -> list[tuple[LogIndex, PendingRead]]:
        """Return the reads, with their read indexes, that a quorum confirmed by acknowledging round `number`."""
        ready = []
        while self._rounds and self._rounds[0].number <= number:
            done = self._rounds.popleft()
            ready += [(done.commit_index, read) for read in done.reads]
        self.count -= sum(len(read.read_ids) for _, read in ready)
        return ready

    def drain(self) -> list[PendingRead]:
        """Remove and return all reads."""
        reads = [read for one in self._rounds for read in one.reads] + self._waiting
        self._rounds.clear()
        self._waiting = []
        self.count = 0
        return reads


class Forwarded:
    """Requests forwarded to the leader that have not yet had a reply or timed out."""

    def __init__(self) -> None:
        self._proposals: dict[ProposalId, Instant] = {}
        self._reads: dict[ReadId, Instant] = {}

    @property
    def count(self) -> int:
        """The number of pending requests."""
        return len(self._proposals) + len(self._reads)

    def add_proposal(self, proposal_id: ProposalId, until: Instant) -> None:
        """Track a forwarded proposal."""
        self._proposals[proposal_id] = until

    def add_read(self, read_id: ReadId, until: Instant) -> None:
        """Track a forwarded read."""
        self._reads[read_id] = until

    def end_proposal(self, proposal_id: ProposalId) -> bool:
        """Stop tracking a proposal; return whether it was pending."""
        return self._proposals.pop(proposal_id, None) is not None

    def end_read(self, read_id: ReadId) -> bool:
        """Stop tracking a read; return whether it was pending."""
        return self._reads.pop(read_id, None) is not None

    def next_deadline(self) -> Instant | None:
        """Return the earliest deadline."""
        ends = [next(iter(table.values())) for table in (self._proposals, self._reads) if table]
        return min(ends) if ends else None

    def pop_expired(self, now: Instant) -> tuple[list[ProposalId], list[ReadId]]:
        """Remove and return the requests that have timed out by `now`."""
        proposals = [proposal for proposal, until in self._proposals.items() if until <= now]
        reads = [read for read, until in self._reads.items() if until <= now]
        for proposal in proposals:
            del self._proposals[proposal]
        for read in reads:
            del self._reads[read]
        return proposals, reads


_SENDERS_MAX = 1024
_WINDOW = 1024


class _Window:
    """Recently seen sequence numbers of one session."""

    def __init__(self) -> None:
        self.highest = 0
        self.recent: dict[int, None] = {}


class SeenForwards:
    """Deduplicates the messages forwarded to a leader during its term.

    Tracks `_SENDERS_MAX` sessions and the last `_WINDOW` messages of each; older messages count as seen.
    """

    def __init__(self) -> None:
        self._by_sender: OrderedDict[tuple[NodeId, int], _Window] = OrderedDict()

    def is_new(self, sender: NodeId, session: int, sequence: int) -> bool:
        """Record the message and return whether it is new."""
        window = self._by_sender.setdefault((sender, session), _Window())
        self._by_sender.move_to_end((sender, session))
        if len(self._by_sender) > _SENDERS_MAX:
            self._by_sender.popitem(last=False)
        if sequence <= window.highest - _WINDOW or sequence in window.recent:
            return False
        window.highest = max(window.highest, sequence)
        window.recent[sequence] = None
        if len(window.recent) > 2 * _WINDOW:
            window.recent = {one: None for one in window.recent if one > window.highest - _WINDOW}
        return True

    def clear(self) -> None:
        """Reset for a new term; messages of earlier terms are no longer accepted."""
        self._by_sender.clear()
