"""A feed reader's position in a source."""

import zlib
from typing import Final, Protocol

from consensus.feed.messages import Committed, FeedMessage, Follow, SnapshotBegun, SnapshotPart, SnapshotPosition
from consensus.log_store_interface import Entry, Snapshot
from orca.model.ids import LogIndex, Term

BATCH_BYTES: Final = 256 * 1024
"""Small enough to send in a few milliseconds, and large enough to saturate a link."""
BATCH_ENTRIES: Final = 512


class Source(Protocol):
    """A committed log that readers can follow."""

    @property
    def epoch(self) -> int:
        """The epoch of the log."""
        ...

    @property
    def commit_index(self) -> LogIndex:
        """The last entry that is known to be committed."""
        ...

    def term_at(self, index: LogIndex) -> Term | None:
        """Return the term of entry `index`, or None if it is compacted or not yet received.

        Index 0 has term 0 until the first compaction.
        """
        ...

    def committed(self, first: LogIndex, last: LogIndex) -> tuple[Entry, ...]:
        """Return entries `first` to `last` inclusive, all of which must be present."""
        ...

    def snapshot(self) -> Snapshot | None:
        """Return the latest snapshot."""
        ...


class Cursor:
    """Produces the messages for one reader."""

    def __init__(self, follow: Follow) -> None:
        self._follow: Follow | None = follow
        self._index = follow.after
        self._term = follow.term
        self._epoch = follow.epoch
        self._sending: Snapshot | None = None
        self._offset = 0

    @property
    def index(self) -> LogIndex:
        """The last entry that the reader has or has been sent."""
        return self._index

    def next(self, source: Source) -> FeedMessage | None:
        """Return the next message, or None if the reader is up to date."""
        if self._sending is not None:
            return self._next_part()
        is_same_life = self._epoch == source.epoch or (not self._index and self._epoch < source.epoch)
        if self._epoch > source.epoch or (is_same_life and self._index > source.commit_index):
            return None  # the reader is ahead of this source and must wait or switch
        is_known = is_same_life and source.term_at(self._index) == self._term
        if not is_known:
            return self._begin(source)
        self._epoch = source.epoch
        return self._next_entries(source)

    def _begin(self, source: Source) -> SnapshotBegun | None:
        snapshot = source.snapshot()
        if snapshot is None or (snapshot.meta.last_index <= self._index and self._epoch == source.epoch):
            return None
        self._epoch = source.epoch
        whole = SnapshotPosition(
            meta=snapshot.meta, size=len(snapshot.payload), checksum=zlib.crc32(snapshot.payload), offset=0
        )
        partial = None if self._follow is None else self._follow.partial
        self._follow = None
        is_same = partial is not None and (partial.meta, partial.size, partial.checksum) == (
            whole.meta,
            whole.size,
            whole.checksum,
        )
        self._offset = min(partial.offset, whole.size) if partial is not None and is_same else 0
        self._sending = snapshot
        place = SnapshotPosition(meta=whole.meta, size=whole.size, checksum=whole.checksum, offset=self._offset)
        return SnapshotBegun(epoch=source.epoch, place=place)

    def _next_part(self) -> SnapshotPart:
        assert self._sending is not None, "no snapshot transfer in progress"
        payload = self._sending.payload
        part = SnapshotPart(offset=self._offset, data=payload[self._offset : self._offset + BATCH_BYTES])
        self._offset += len(part.data)
        if self._offset >= len(payload):
            meta = self._sending.meta
            self._index, self._term, self._sending = meta.last_index, meta.last_term, None
        return part

    def _next_entries(self, source: Source) -> Committed | None:
        last = min(source.commit_index, LogIndex(self._index + BATCH_ENTRIES))
        if last <= self._index:
            return None
        chosen: list[Entry] = []
        size = 0
        for entry in source.committed(LogIndex(self._index + 1), LogIndex(last)):
            chosen.append(entry)
            size += len(entry.payload)
            if size >= BATCH_BYTES:
                break
        self._index, self._term = chosen[-1].index, chosen[-1].term
        return Committed(epoch=source.epoch, entries=tuple(chosen))
