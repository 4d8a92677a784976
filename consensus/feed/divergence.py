"""Notice that a reader and its source have committed different entries.

That happens if the only voter is restored from a snapshot and goes on while its readers are away. The source
first compares outlines (`consensus.raft.divergence`). These checks are for a voter that resumes from a memory snapshot
in the middle of a term.
"""

import zlib

from consensus.feed.messages import Follow
from consensus.raft import RaftMachine
from orca.model.ids import LogIndex


def entry_checksum(raft: RaftMachine, index: LogIndex) -> int | None:
    """Return the CRC-32 of a committed entry; None if it is not committed or may have been compacted."""
    compacted = 0 if raft.snapshot is None else raft.snapshot.meta.last_index
    if not compacted < index <= raft.commit_index:
        return None
    (entry,) = raft.committed(index, index)
    return zlib.crc32(entry.payload)


def contradicts(raft: RaftMachine, follow: Follow) -> bool:
    """Return whether the log of `raft` cannot contain the reader's last entry."""
    if follow.epoch != raft.epoch:
        return False
    if follow.after > raft.commit_index:
        return raft.is_leader and follow.after > raft.last_index
    if raft.term_of(follow.after) not in {None, follow.term}:
        return True
    # A restored voter can reach a term again in which it has already committed entries.
    return follow.checksum is not None and entry_checksum(raft, follow.after) not in {None, follow.checksum}
