"""Compare two logs by a small description of each, which survives compaction. No I/O.

Raft takes entries of the same index and term to be the same, because a term has one leader. A voter that was restored
from an image can elect a second one. But two histories can part only where a term begins, and commands carry their
time. So the first entries of each term, its *landmarks*, tell any two histories apart.

A log that an earlier release has compacted lacks the landmarks before that point. Whatever is unknown counts as equal.
"""

import zlib
from bisect import bisect_right
from typing import Final

import msgspec

from consensus.log_store_interface import Landmark
from consensus.raft.log import RaftLog
from orca.model.ids import LogIndex, Term

LANDMARKS_PER_TERM: Final = 4
"""The first entry is the same no-op under any leader, and the next ones may be the same change of membership."""
LANDMARKS_MAX: Final = 512
"""These cover the last 128 terms or more, in about 6 KiB."""


class LogOutline(msgspec.Struct, frozen=True, kw_only=True):
    """What a peer needs to tell whether this log is of its own history. `landmarks` are in the order of the log."""

    landmarks: tuple[Landmark, ...]
    last_index: LogIndex
    last_term: Term
    commit_index: LogIndex
    voter_count: int

    def contradicts(self, other: LogOutline) -> bool:
        """Return whether the two logs are of different histories. No two logs of a healthy group are, at any time."""
        return self._differs(other, min(self.commit_index, other.commit_index))

    def can_lead(self, follower: LogOutline) -> bool:
        """Return whether this log has all that a leader of `follower` must have.

        That is every entry that the follower has committed (§3.6.3), and every one of the leader's own term.
        """
        if self.last_index < follower.commit_index:
            return False
        if self.last_term == follower.last_term and self.last_index < follower.last_index:
            return False
        return not self._differs(follower, follower.commit_index)

    def _differs(self, other: LogOutline, through: LogIndex) -> bool:
        """Return whether the logs differ up to `through`, or up to an entry of the same index and term (§3.5)."""
        checksums = {landmark.index: landmark.checksum for landmark in self.landmarks}
        other_checksums = {landmark.index: landmark.checksum for landmark in other.landmarks}

        has_differed = False
        for index in sorted(checksums | other_checksums):
            term = self.term_at(index)
            other_term = other.term_at(index)
            if term is None or other_term is None:
                continue

            has_both = index in checksums and index in other_checksums
            if term != other_term or (has_both and checksums[index] != other_checksums[index]):
                has_differed = True
            if has_differed and (index <= through or term == other_term):
                return True
        return False

    def term_at(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`; None if that is before the first landmark, or after the log."""
        count = bisect_right(self.landmarks, index, key=lambda landmark: landmark.index)
        if not count or index > self.last_index:
            return None
        return self.landmarks[count - 1].term


def landmarks_of(log: RaftLog, compacted: tuple[Landmark, ...], upto: LogIndex) -> tuple[Landmark, ...]:
    """Return the landmarks of `log` up to entry `upto`, given those of its snapshot."""
    landmarks = list(compacted)
    index = LogIndex(log.snapshot_index + 1)
    while index <= upto:
        (entry,) = log.slice(index, index)
        has_enough = len(landmarks) >= LANDMARKS_PER_TERM and landmarks[-LANDMARKS_PER_TERM].term == entry.term
        if has_enough:
            index = log.newest_of_term(entry.term, upto)
        else:
            landmarks.append(Landmark(index=index, term=entry.term, checksum=zlib.crc32(entry.payload)))
        index = LogIndex(index + 1)
    return tuple(landmarks[-LANDMARKS_MAX:])
