"""The receiving end of the feed: reassembles snapshots and validates the stream."""

import zlib
from typing import Final

import msgspec

from consensus.feed.messages import (
    Committed,
    Current,
    FeedMessage,
    Follow,
    SnapshotBegun,
    SnapshotPart,
    SnapshotPosition,
)
from consensus.log_store_interface import Entry, Snapshot
from orca.errors import PeerProtocolError
from orca.model.ids import LogIndex, Term

SNAPSHOT_BYTES_MAX: Final = 512 * 2**20


class Learn(msgspec.Struct, frozen=True, kw_only=True):
    """Committed entries that directly follow the local log."""

    entries: tuple[Entry, ...]


class Install(msgspec.Struct, frozen=True, kw_only=True):
    """A snapshot of `epoch` that replaces the log and the state."""

    epoch: int
    snapshot: Snapshot


type FeedUpdate = Learn | Install | Current


class FeedReader:
    """Reader state that persists across sources.

    Send `follow()` to each new source and pass its messages to `read`.
    """

    def __init__(self, epoch: int, index: LogIndex, term: Term) -> None:
        self.epoch = epoch
        self.index = index
        self.term = term
        self._place: SnapshotPosition | None = None
        self._pending_epoch = epoch
        self._parts: list[bytes] = []

    def follow(self) -> Follow:
        """Return the first message to send to a source."""
        return Follow(epoch=self.epoch, after=self.index, term=self.term, partial=self._place)

    def read(self, message: FeedMessage) -> FeedUpdate | None:
        """Process `message` and return the resulting update, or None if a snapshot is still incomplete.

        Raises PeerProtocolError on a gap, an epoch mismatch or a corrupt snapshot. The reader is then unchanged, except
        that it may have to restart a snapshot.
        """
        match message:
            case Committed():
                return self._on_entries(message)
            case SnapshotBegun():
                return self._on_begun(message)
            case SnapshotPart():
                return self._on_part(message)
            case Current():
                if message.epoch < self.epoch:
                    raise PeerProtocolError(
                        f"feed source is in epoch {message.epoch}, which epoch {self.epoch} supersedes"
                    )
                return message
            case _:
                raise PeerProtocolError("feed source sent an unexpected follow request")

    def _on_entries(self, message: Committed) -> Learn | None:
        if message.epoch != self.epoch and self.index:
            raise PeerProtocolError(
                f"received entries of epoch {message.epoch} for a log of epoch {self.epoch} without a snapshot"
            )
        index, term = self.index, self.term
        for entry in message.entries:
            if entry.index != index + 1 or entry.term < term:
                raise PeerProtocolError(
                    f"entry {entry.index} of term {entry.term} does not follow entry {index} of term {term}"
                )
            index, term = entry.index, entry.term
        if not message.entries:
            return None
        self.epoch, self.index, self.term = message.epoch, index, term
        self._place, self._parts = None, []
        return Learn(entries=message.entries)

    def _on_begun(self, message: SnapshotBegun) -> Install | None:
        place = message.place
        if message.epoch < self.epoch:
            raise PeerProtocolError(f"received a snapshot of epoch {message.epoch} for a log of epoch {self.epoch}")
        if message.epoch == self.epoch and place.meta.last_index <= self.index:
            raise PeerProtocolError(
                f"received a snapshot up to {place.meta.last_index} for a log that reaches {self.index}"
            )
        if not 0 <= place.offset <= place.size <= SNAPSHOT_BYTES_MAX:
            raise PeerProtocolError(f"invalid snapshot of {place.size} bytes; the limit is {SNAPSHOT_BYTES_MAX}")
        held = self._place
        is_same = held is not None and (held.meta, held.size, held.checksum) == (
            place.meta,
            place.size,
            place.checksum,
        )
        if place.offset and not (is_same and held is not None and held.offset == place.offset):
            raise PeerProtocolError(f"snapshot resumes at unexpected offset {place.offset}")
        if not place.offset:
            self._parts = []
        self._place = place
        self._pending_epoch = message.epoch
        return self._finish() if place.offset == place.size else None

    def _on_part(self, message: SnapshotPart) -> Install | None:
        place = self._place
        if place is None or message.offset != place.offset or place.offset + len(message.data) > place.size:
            raise PeerProtocolError(f"unexpected snapshot chunk at offset {message.offset}")
        self._parts.append(message.data)
        self._place = msgspec.structs.replace(place, offset=place.offset + len(message.data))
        return self._finish() if self._place.offset == place.size else None

    def _finish(self) -> Install:
        place, payload = self._place, b"".join(self._parts)
        self._place, self._parts = None, []
        assert place is not None, "no snapshot transfer in progress"
        if zlib.crc32(payload) != place.checksum:
            raise PeerProtocolError("received a corrupt snapshot: checksum mismatch")
        self.epoch, self.index, self.term = self._pending_epoch, place.meta.last_index, place.meta.last_term
        return Install(epoch=self.epoch, snapshot=Snapshot(meta=place.meta, payload=payload))
