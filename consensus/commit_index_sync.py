"""Track which commit index the local store and the peers know. No I/O."""

import math
from typing import Final

from consensus.raft import Message, RaftMachine
from consensus.raft.messages import AppendEntries, Heartbeat
from orca.model.ids import LogIndex, NodeId
from orca.model.units import Instant

SAVE_S: Final = 0.25
COMMIT_ANNOUNCE_DELAY_S: Final = 0.001
"""Delay before a follower is sent the commit index, unless another message carries it first."""
LEADERLESS_START_S: Final = 5.0
"""Time that a starting node waits for a leader before it acts on its last known state."""
CATCH_UP_START_S: Final = 30.0
"""Further time that it waits for entries that a peer has reported as committed."""


def is_ready_to_start(raft: RaftMachine, now: Instant, give_up_at: float) -> bool:
    """Return whether a starting node's state is recent enough to act on.

    It must have applied what its peers report as committed. A sole voter must also have committed its own log. Any
    other node must know a leader, or have given up waiting for one, because its workloads have to run.
    """
    if raft.commit_index < raft.reported_commit_index:
        return now >= give_up_at + CATCH_UP_START_S
    if raft.is_leader:
        return True
    if raft.membership.voters == (raft.node,) and not raft.rolled_back():
        return False
    if raft.leader is not None and raft.commit_index and not raft.is_surveying:
        return True
    return now >= give_up_at


class PersistedCommitIndex:
    """Decides when the commit index needs a write of its own.

    Every write includes it, but the last write of a burst precedes its own commit. A node that restarts without a
    leader can rely only on the persisted index.
    """

    def __init__(self, saved: LogIndex, now: Instant) -> None:
        self._saved = saved
        self._saved_at = now

    def save(self, index: LogIndex | None, now: Instant) -> None:
        """Record that a write included `index` (None if it had no commit index)."""
        self._saved, self._saved_at = index or LogIndex(0), now

    def due_at(self, index: LogIndex) -> float:
        """Return when `index` must be written separately, or infinity if it is already persisted."""
        return self._saved_at + SAVE_S if index > self._saved else math.inf


class CommitAnnouncements:
    """Briefly delays messages that only announce the commit index.

    Local proposers get their response first and often propose again. That append carries the commit index too, so under
    load almost none of these messages are sent.
    """

    def __init__(self) -> None:
        self._held: dict[NodeId, Heartbeat] = {}
        self._due_at = math.inf

    @property
    def due_at(self) -> float:
        """The time at which to send the held messages, or infinity if there are none."""
        return self._due_at

    def hold(self, to: NodeId, message: Message, now: Instant) -> bool:
        """Hold `message` if it only announces a commit, and return whether it was held; others may supersede it."""
        if isinstance(message, Heartbeat) and not message.round:
            self._held[to] = message
            self._due_at = min(self._due_at, now + COMMIT_ANNOUNCE_DELAY_S)
            return True
        word = self._held.get(to)
        if word is not None and isinstance(message, AppendEntries | Heartbeat):
            if message.commit_index >= word.commit_index:
                del self._held[to]
            if not self._held:
                self._due_at = math.inf
        return False

    def take(self) -> dict[NodeId, Heartbeat]:
        """Remove and return all held messages."""
        words, self._held, self._due_at = self._held, {}, math.inf
        return words
