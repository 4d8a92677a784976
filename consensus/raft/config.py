"""Raft tuning parameters and their rationale."""

import msgspec

from consensus.raft.messages import MESSAGE_BYTES_MAX

_OVERHEAD_BYTES_MAX = 2**20


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Raft timeouts and limits.

    Timing. A follower campaigns after hearing nothing from a leader for a random time between `election_timeout_s` and
    twice that. The leader sends a heartbeat every `heartbeat_s`. The goal is that a write succeeds within 2 s of the
    leader being killed: 95% of the time, the first of the two remaining followers times out within 0.75 s + 0.78 * 0.75
    s = 1.33 s; PreVote and vote take two round trips and a sync each, about 20 ms; so does a new entry; and the client
    retries every 0.1 s. In one election in forty, both followers time out within those 20 ms and split the vote; a
    candidate that a quorum rejected retries after 0.2 to 1 timeouts. A shorter timeout is worse: a busy disk
    occasionally needs 0.75 s to sync, and the leader is silent meanwhile. Heartbeats every 0.3 s cost a leader of three
    7 messages per second plus replies, which is most of an idle group's cost, and let the leader be 0.45 s late. They
    do not affect how fast a dead leader is detected.

    Stalls. A node that has stalled waits `stall_factor` times that long for silent peers, up to `stall_s_max` in all.
    They react to the same events, so they probably stall too, and an election would only add to their work.

    Backoff. On starved hosts a vote can take longer than the timeout, so that every election fails. From the third term
    in a row without a commit, the timeout doubles with each term, up to `election_backoff_max` times. The first two
    cover an ordinary failover with a split vote. Pre-votes begin no term, so a node that is cut off does not back off.

    Restarts. A restarted voter waits up to `restart_wait_s` for voters that do not respond before it trusts its disk
    (`rollback_recovery`). That covers a few attempts to connect, and delays only a group that has lost another voter.

    Flow control. `append_bytes_max` and `append_entries_max` limit one append: 512 KiB takes 4 ms at 1 Gbit/s.
    `inflight_appends_max` and `inflight_bytes_max` limit unacknowledged appends: 8 MiB fills such a link for 64 ms and
    bounds what the transport buffers for a slow follower. Snapshots are sent in acknowledged chunks of
    `snapshot_chunk_bytes`.

    Memory. Proposals above `payload_bytes_max` are rejected; 4 MiB far exceeds any spec and keeps a write under a
    second on a slow disk. Beyond `uncommitted_entries_max` or `uncommitted_bytes_max` the leader reports that it is
    busy. `trailing_entries_max` and `trailing_bytes_max` limit the compacted entries kept in memory for slightly
    lagging followers. Snapshots above `snapshot_bytes_max` are rejected. `reads_max` and `forwards_max` limit pending
    reads and forwarded requests; a forwarded request is abandoned after `forward_timeout_s`. `apply_entries_max` limits
    one `Apply`, so that a driver can yield while it replays a long log after a restart.
    """

    heartbeat_s: float = 0.3
    election_timeout_s: float = 0.75
    election_backoff_max: int = 8
    stall_factor: float = 4.0
    stall_s_max: float = 10.0
    restart_wait_s: float = 5.0
    append_entries_max: int = 1024
    append_bytes_max: int = 512 * 2**10
    inflight_appends_max: int = 64
    inflight_bytes_max: int = 8 * 2**20
    snapshot_chunk_bytes: int = 256 * 2**10
    snapshot_bytes_max: int = 256 * 2**20
    payload_bytes_max: int = 4 * 2**20
    uncommitted_entries_max: int = 16_384
    uncommitted_bytes_max: int = 32 * 2**20
    trailing_entries_max: int = 1000
    trailing_bytes_max: int = 4 * 2**20
    reads_max: int = 4096
    forwards_max: int = 4096
    forward_timeout_s: float = 5.0
    apply_entries_max: int = 256

    def __post_init__(self) -> None:
        if any(getattr(self, field) <= 0 for field in self.__struct_fields__):
            raise ValueError(f"all Raft settings must be positive: {self}")
        if self.heartbeat_s * 2 > self.election_timeout_s:
            raise ValueError(
                "two heartbeats must fit into one election timeout, or followers would disrupt a live leader: "
                f"got {self.heartbeat_s} s and {self.election_timeout_s} s"
            )
        largest = max(self.payload_bytes_max, self.append_bytes_max, self.snapshot_chunk_bytes)
        if largest + _OVERHEAD_BYTES_MAX > MESSAGE_BYTES_MAX:
            raise ValueError(f"{largest} bytes plus overhead do not fit into a message of {MESSAGE_BYTES_MAX} bytes")

    def patience_s(self, stall_s: float) -> float:
        """Return how long a node that has stalled for `stall_s` excuses the silence of its peers."""
        return min(2 * self.election_timeout_s + self.stall_factor * stall_s, self.stall_s_max)
