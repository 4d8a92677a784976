"""The feed: streams committed entries from any node that has them to non-voters.

A reader opens with `Follow`: its epoch and the index and term of its last committed entry. The source then streams what
follows indefinitely: entries if it still has them, otherwise its latest snapshot in chunks and the entries after it.
When idle it sends `Current` once a second to report how fresh it is. Only committed entries are sent, so sources cannot
contradict each other within an epoch. A reader can switch sources at any entry, or in the middle of a snapshot if the
new source has the same one. The exception is a sole voter whose disk was restored (`divergence`): its readers then
archive their logs and start again from its own.

The stream provides backpressure: a source builds the next message only after the previous one was accepted, and keeps
nothing per reader except a `Cursor`.

The feed has no votes or acknowledgements, and a reader promises nothing. If the leader selects a reader as a voter, it
becomes a learner and Raft continues from its log.

Staleness. The leader knows every commit, so its age is 0. A voter is as old as the last message from the leader. A
reader's age is the age that its source last reported, plus the time since.
"""

from consensus.feed.cursor import Cursor, Source
from consensus.feed.log_source import LocalLog, fed_for_s, is_fed
from consensus.feed.messages import (
    Committed,
    Current,
    FeedMessage,
    Follow,
    SnapshotBegun,
    SnapshotPart,
    SnapshotPosition,
    decode_feed,
    encode_feed,
)
from consensus.feed.reader import FeedReader, FeedUpdate, Install, Learn

__all__ = [
    "Committed",
    "Copy",
    "Current",
    "Cursor",
    "FeedMessage",
    "FeedReader",
    "FeedUpdate",
    "Follow",
    "Install",
    "Learn",
    "LocalLog",
    "News",
    "Place",
    "SnapshotBegun",
    "SnapshotPart",
    "SnapshotPosition",
    "Source",
    "decode_feed",
    "encode_feed",
    "fed_for_s",
    "is_fed",
]
