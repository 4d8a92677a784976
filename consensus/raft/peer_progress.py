"""The leader's view of one peer: how far its log matches, and what is in flight to it."""

import enum
from collections import deque
from typing import NamedTuple

import msgspec

from consensus.raft.config import RaftConfig
from consensus.raft.snapshot_transfer import SnapshotTransfer
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant


class PeerState(enum.Enum):
    """The replication mode for a peer (§10.2.1).

    PROBE: the match point is unknown, so one append is sent at a time. REPLICATE: the logs match and appends are
    pipelined. SNAPSHOT: the peer needs entries that have been compacted.
    """

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


class PeerProgress(msgspec.Struct, frozen=True, kw_only=True):
    """One row of `orca quorum`, as seen by the leader.

    `lag` is in entries, and `contact_at` is when the peer was last heard from. `has_caught_up` means that it keeps up
    with new entries and can be promoted.
    """

    node: NodeId
    is_voter: bool
    match_index: LogIndex
    next_index: LogIndex
    state: PeerState
    lag: int
    contact_at: Instant
    has_caught_up: bool


class _Inflight(NamedTuple):
    last_index: LogIndex
    size: int
    sent_round: int


class CatchUp:
    """Catch-up rounds for a peer; each replicates the log as it was when the round started (§4.2.1).

    A peer whose last round took at most an election timeout can be promoted: it would not stall the group for longer
    than an election does.
    """

    def __init__(self, last_index: LogIndex, now: Instant) -> None:
        self.rounds = 0
        self.last_round_s: float | None = None
        self._target: LogIndex | None = last_index
        self._began_at = now

    def observe(self, match_index: LogIndex, last_index: LogIndex, now: Instant) -> None:
        """Finish or start a round according to the peer's progress."""
        if self._target is not None and match_index >= self._target:
            self.rounds += 1
            self.last_round_s = now - self._began_at
            self._target = None
        elif self._target is None and match_index >= last_index:
            self.last_round_s = 0.0  # an empty round; otherwise a peer that was slow once would wait for a write
        if self._target is None and match_index < last_index:
            self._target, self._began_at = last_index, now

    def is_done(self, limit_s: float, now: Instant) -> bool:
        """Return whether a round has finished, and neither it nor the current one exceeds `limit_s`."""
        if self.last_round_s is None or self.last_round_s > limit_s:
            return False
        return self._target is None or now - self._began_at <= limit_s


class Progress:
    """Mutable per-peer replication state, kept while this node is the leader.

    `match_index` is the last entry known to match, and `next_index` the next to send. `sent_commit` is the last commit
    index sent, in round `sent_commit_round`. `acked_round` is the latest acknowledged heartbeat round. A removed member
    is replicated to until `departs_at`.
    """

    def __init__(self, next_index: LogIndex, last_index: LogIndex, now: Instant) -> None:
        self.match_index = LogIndex(0)
        self.next_index = next_index
        self.state = PeerState.PROBE
        self.contact_at = now
        self.sent_commit = LogIndex(0)
        self.sent_commit_round = 0
        self.acked_round = 0
        self.departs_at: Instant | None = None
        self.transfer: SnapshotTransfer | None = None
        self.catch_up = CatchUp(last_index, now)
        self._inflight: deque[_Inflight] = deque()
        self._inflight_bytes = 0

    @property
    def inflight_appends(self) -> int:
        """The number of unacknowledged appends."""
        return len(self._inflight)

    def can_send(self, config: RaftConfig) -> bool:
        """Return whether the in-flight window allows another append."""
        if self.state is PeerState.PROBE:
            return not self._inflight
        return len(self._inflight) < config.inflight_appends_max and self._inflight_bytes < config.inflight_bytes_max

    def sent(self, last_index: LogIndex, size: int, heartbeat_round: int) -> None:
        """Record an append up to `last_index`, sent after `heartbeat_round`."""
        self._inflight.append(_Inflight(last_index, size, heartbeat_round))
        self._inflight_bytes += size
        if self.state is PeerState.REPLICATE:
            self.next_index = LogIndex(last_index + 1)

    def record_commit_sent(self, commit_index: LogIndex, heartbeat_round: int) -> None:
        """Record that `commit_index` was sent to the peer. Every heartbeat repeats it."""
        if commit_index > self.sent_commit:
            self.sent_commit, self.sent_commit_round = commit_index, heartbeat_round

    def knows_commit(self, index: LogIndex) -> bool:
        """Return whether the peer must know that `index` is committed, having acknowledged a later heartbeat."""
        return self.sent_commit >= index and self.acked_round > self.sent_commit_round

    def accepted(self, index: LogIndex) -> bool:
        """Record that the peer has the log up to `index`; return whether that advanced `match_index`."""
        is_news = index > self.match_index
        if is_news:
            self.match_index = index
        while self._inflight and self._inflight[0].last_index <= index:
            self._inflight_bytes -= self._inflight.popleft().size
        if self.transfer is not None:
            agrees = index >= self.transfer.snapshot.meta.last_index
        else:
            agrees = self.state is PeerState.PROBE and (is_news or index == self.next_index - 1)
        if agrees:
            self._replicate()
        self.next_index = max(self.next_index, LogIndex(self.match_index + 1))
        return is_news

    def is_stale_rejection(self, prev_index: LogIndex) -> bool:
        """Return whether a rejection of `prev_index` is a duplicate or out of date."""
        if self.state is PeerState.PROBE:
            return prev_index != self.next_index - 1 or prev_index <= self.match_index
        return self.state is PeerState.SNAPSHOT or prev_index <= self.match_index

    def probe(self, next_index: LogIndex) -> None:
        """Switch to probing, starting at `next_index`."""
        self.state = PeerState.PROBE
        self.next_index = max(next_index, LogIndex(self.match_index + 1))
        self.transfer = None
        self._clear_inflight()

    def install(self, transfer: SnapshotTransfer) -> None:
        """Switch to sending a snapshot."""
        self.state, self.transfer = PeerState.SNAPSHOT, transfer
        self._clear_inflight()

    def on_heartbeat_reply(self, heartbeat_round: int) -> None:
        """Record a heartbeat reply. Anything sent before that round and still unacknowledged is lost and resent."""
        self.acked_round = max(self.acked_round, heartbeat_round)
        if self.transfer is not None:
            self.transfer.on_heartbeat_reply(heartbeat_round)
        elif self._inflight and self._inflight[0].sent_round < heartbeat_round:
            self.probe(self.next_index if self.state is PeerState.PROBE else LogIndex(self.match_index + 1))

    def _replicate(self) -> None:
        self.state = PeerState.REPLICATE
        self.transfer = None
        self.next_index = LogIndex(self.match_index + 1)
        self._clear_inflight()

    def _clear_inflight(self) -> None:
        self._inflight.clear()
        self._inflight_bytes = 0

    def check_invariants(self, last_index: LogIndex, config: RaftConfig) -> None:
        """Assert the invariants that hold between the leader's steps."""
        assert self.match_index < self.next_index <= last_index + 1, (
            f"match index {self.match_index}, next index {self.next_index} and last index {last_index} are out of order"
        )
        assert (self.transfer is not None) == (self.state is PeerState.SNAPSHOT), f"{self.state} with {self.transfer}"
        assert self._inflight_bytes == sum(one.size for one in self._inflight), "in-flight byte count is wrong"
        assert len(self._inflight) <= (1 if self.state is PeerState.PROBE else config.inflight_appends_max), (
            f"{len(self._inflight)} appends in flight while {self.state}"
        )
        if self.state is PeerState.PROBE and self.match_index < last_index:
            assert self.next_index <= last_index, "peer is behind, but the probe has nothing to send"
        indexes = [one.last_index for one in self._inflight]
        assert indexes == sorted(indexes), f"appends in flight are out of order: {indexes}"
        if self.state is PeerState.REPLICATE and indexes:
            assert indexes[-1] == self.next_index - 1, "last in-flight append does not match next_index"
